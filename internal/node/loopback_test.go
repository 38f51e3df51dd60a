package node

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/config"
)

func TestHasLoopbackServer(t *testing.T) {
	t.Parallel()
	const network, loopback = "10.0.0.1:9001", "127.0.0.1:9080"
	for name, tc := range map[string]struct {
		raftAddr, bound string
		services        map[string]string
		forwardOnly     bool
		want            bool
	}{
		"the examples' default":     {raftAddr: network, bound: loopback, want: true},
		"IPv6":                      {raftAddr: "[fd00::1]:9001", bound: "[::1]:9080", want: true},
		"a published one":           {raftAddr: network, services: map[string]string{"http": loopback}, want: true},
		"all interfaces":            {raftAddr: network, bound: "[::]:9080"},
		"no server":                 {raftAddr: network},
		"a cluster on loopback":     {raftAddr: "127.0.0.1:9001", bound: loopback},
		"a proxy in the pod":        {raftAddr: network, bound: loopback, services: map[string]string{"http": "a:80"}},
		"a store on loopback":       {raftAddr: network, services: map[string]string{"redis": "127.0.0.1:6379"}},
		"a node that only forwards": {raftAddr: network, bound: loopback, forwardOnly: true},
	} {
		var c config.Config
		c.RaftAddr, c.Services, c.ForwardOnly = tc.raftAddr, tc.services, tc.forwardOnly
		if got := hasLoopbackServer(&c, tc.bound); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}
