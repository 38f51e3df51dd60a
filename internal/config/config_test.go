package config

import (
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestNew_FillsInDefaults(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		in   Options
		want Options
	}{
		{Options{NodeID: "node-1", HTTPAddr: ":8080"},
			Options{NodeName: "Server-1", RaftAddr: "127.0.0.1:9001", GossipAddr: "127.0.0.1:10001", Bootstrap: true}},
		{Options{NodeID: "node-2", HTTPAddr: ":8081", JoinAddr: "localhost:8080"},
			Options{NodeName: "Server-2", RaftAddr: "127.0.0.1:9002", GossipAddr: "127.0.0.1:10002"}},
		{Options{NodeID: "node-1", HTTPAddr: ":8080", JoinAddr: "localhost:8081"},
			Options{NodeName: "Server-1", RaftAddr: "127.0.0.1:9001", GossipAddr: "127.0.0.1:10001"}},
		{Options{NodeID: "alpha", HTTPAddr: "10.0.0.1:80", RaftAddr: "10.0.0.1:7000", Bootstrap: true, Insecure: true},
			Options{NodeName: "alpha", RaftAddr: "10.0.0.1:7000", GossipAddr: "10.0.0.1:8000", Bootstrap: true}},
	} {
		got, err := New(tc.in)
		if err != nil {
			t.Fatalf("%+v: %v", tc.in, err)
		}
		if got.NodeName != tc.want.NodeName || got.RaftAddr != tc.want.RaftAddr ||
			got.GossipAddr != tc.want.GossipAddr || got.Bootstrap != tc.want.Bootstrap {
			t.Errorf("%s: got %+v, want the name, addresses and Bootstrap of %+v", tc.in.NodeID, got.Options, tc.want)
		}
		if got.DataDir != "./clusterkit-data" || got.Weight != 1 || got.Logger == nil || got.Clock == nil {
			t.Errorf("%s: got %+v, want the default DataDir, Weight, Logger and Clock", tc.in.NodeID, got.Options)
		}
		if got.Cluster.ClusterName != "clusterkit-cluster" || got.Cluster.PartitionCount != 16 ||
			got.Cluster.ReplicationFactor != 3 {
			t.Errorf("%s: got %+v, want the default cluster parameters", tc.in.NodeID, got.Cluster)
		}
	}
}

func TestNew_ErrorNamesInvalidField(t *testing.T) {
	t.Parallel()
	valid := Options{NodeID: "node-1", HTTPAddr: ":8080"}
	for _, tc := range []struct {
		change func(*Options)
		want   string
	}{
		{func(o *Options) { o.NodeID = "" }, "Options.NodeID"},
		{func(o *Options) { o.NodeID = "../x" }, "Options.NodeID"},
		{func(o *Options) { o.HTTPAddr = "" }, "Options.HTTPAddr is required"},
		{func(o *Options) { o.HTTPAddr = "8080" }, "Options.HTTPAddr"},
		{func(o *Options) { o.HTTPAddr = ":99999" }, "Options.HTTPAddr"},
		{func(o *Options) { o.HTTPAddr = ":65000" }, "Options.RaftAddr is required"},
		{func(o *Options) { o.RaftAddr = ":9001" }, "Options.RaftAddr"},
		{func(o *Options) { o.RaftAddr = "0.0.0.0:9001" }, "Options.RaftAddr"},
		{func(o *Options) { o.GossipAddr = "x" }, "Options.GossipAddr"},
		{func(o *Options) { o.JoinAddr = "nowhere" }, "Options.JoinAddr"},
		{func(o *Options) { o.JoinAddr = "a:1,b" }, `Options.JoinAddr "b"`},
		{func(o *Options) { o.Bootstrap, o.JoinAddr = true, "a:1" }, "exclude each other"},
		{func(o *Options) { o.Storage = 3 }, "Options.Storage"},
		{func(o *Options) { o.Weight = -1 }, "Weight"},
		{func(o *Options) { o.ForwardOnly, o.Weight = true, 2 }, "ForwardOnly and Weight exclude each other"},
		{func(o *Options) { o.Services = map[string]string{"a b": "x"} }, "Services"},
		{func(o *Options) { o.Zone = strings.Repeat("z", 100) }, "Zone"},
		{func(o *Options) { o.Hash = "crc" }, "Options.Config.Hash"},
		{func(o *Options) { o.Config = &topology.Config{PartitionCount: -1} }, "Options.Config.PartitionCount"},
		{func(o *Options) { o.Config = &topology.Config{ReplicationFactor: 99} }, "Options.Config.ReplicationFactor"},
		{func(o *Options) { o.SlowStoreThreshold = -time.Second }, "Options.SlowStoreThreshold"},
		{func(o *Options) { o.Withdraw = -time.Second }, "Options.Withdraw"},
		{func(o *Options) { o.RideThrough = time.Hour }, "Options.Failover.RideThrough"},
		{func(o *Options) { o.MinLease = time.Millisecond }, "Options.Failover.MinLease"},
		{func(o *Options) { o.ShutdownTimeout = -time.Second }, "Options.ShutdownTimeout"},
		{func(o *Options) { o.MaxVoters = 4 }, "Options.Config.MaxVoters"},
		{func(o *Options) { o.AuthToken = "secret" }, "Options.Security.AuthToken has 6 characters"},
		{func(o *Options) { o.AuthToken = strings.Repeat("x", 513) }, "Options.Security.AuthToken has 513 characters"},
		{func(o *Options) { o.AuthToken = "0123456789abcdef\n" }, "Options.Security.AuthToken has a character"},
		{func(o *Options) { o.AuthToken = "0123456789 abcdef" }, "Options.Security.AuthToken has a character"},
		{func(o *Options) { o.AuthReads = true }, "Options.Security.AuthReads needs AuthToken"},
		{func(o *Options) { o.Profile = "moon" }, "Options.Failover.Profile"},
		{func(o *Options) { o.InitialMembers = []string{"node-1"} }, "Options.InitialMembers"},
		{func(o *Options) { o.BootstrapExpect, o.JoinAddr = -1, "a:1" }, "Options.BootstrapExpect -1"},
		{func(o *Options) { o.BootstrapExpect, o.JoinAddr, o.Bootstrap = 3, "a:1", true }, "exclude each other"},
		{func(o *Options) { o.BootstrapExpect = 3 }, "Options.BootstrapExpect"},
		{func(o *Options) {
			o.InitialMembers, o.BootstrapExpect = []string{"node-1=a:1", "node-2=b:1", "node-3=c:1"}, 1
		}, "two clusters"},
	} {
		o := valid
		tc.change(&o)
		if _, err := New(o); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("got %v, want an error with %q", err, tc.want)
		}
	}
	_, err := New(Options{Weight: -1, MaxVoters: 2})
	for _, field := range []string{"NodeID", "HTTPAddr", "MaxVoters"} {
		if err == nil || !strings.Contains(err.Error(), field) {
			t.Errorf("got %v, want an error that also names %s", err, field)
		}
	}
}
