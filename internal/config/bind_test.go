package config

import (
	"strings"
	"testing"
)

func TestBindAddresses_DefaultsAndErrors(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		options    Options
		wantGossip string
		wantErr    string
	}{
		"no bind address": {},
		"gossip follows both cluster ports": {
			options: Options{RaftAddr: "192.0.2.7:7001", RaftBindAddr: ":9001", Insecure: true}, wantGossip: ":10001",
		},
		"an explicit gossip port stays": {
			options: Options{
				RaftAddr: "192.0.2.7:7001", RaftBindAddr: "10.0.0.1:9001", GossipAddr: "192.0.2.7:7946", Insecure: true,
			},
			wantGossip: "10.0.0.1:7946",
		},
		"no port":     {options: Options{HTTPBindAddr: "10.0.0.1"}, wantErr: `Bind.HTTPAddr "10.0.0.1": use host:port`},
		"random port": {options: Options{HTTPBindAddr: ":0"}, wantErr: "random port"},
		"exposed cluster port": {
			options: Options{RaftBindAddr: ":9001"}, wantErr: "Secret is required: Bind.RaftAddr :9001",
		},
		"exposed gossip port": {
			options: Options{GossipBindAddr: "0.0.0.0:10001"}, wantErr: "GossipKeys are required: Bind.GossipAddr",
		},
		"wildcard RaftAddr": {options: Options{RaftAddr: "0.0.0.0:9001"}, wantErr: "set Bind.RaftAddr"},
	} {
		tc.options.NodeID, tc.options.HTTPAddr = "node-1", "127.0.0.1:8080"
		c, err := New(tc.options)
		switch {
		case tc.wantErr != "":
			if err == nil || !strings.Contains(err.Error(), tc.wantErr) {
				t.Errorf("%s: got %v, want an error with %q", name, err, tc.wantErr)
			}
		case err != nil || c.GossipBindAddr != tc.wantGossip:
			t.Errorf("%s: got Bind.GossipAddr %q, %v, want %q", name, c.GossipBindAddr, err, tc.wantGossip)
		}
	}
}
