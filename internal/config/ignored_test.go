package config

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestIgnoredOptions(t *testing.T) {
	t.Parallel()
	topo := &topology.Topology{
		ClusterID: "c", Hash: "xxhash64", Buckets: 1024, InitialPartitions: 16,
		Config:   topology.Config{ClusterName: "c", PartitionCount: 64, ReplicationFactor: 3},
		Settings: topology.Settings{HealAfter: time.Hour},
		Nodes:    []*topology.Node{{ID: "weighted", Weight: 7, WeightSet: true}},
	}
	for _, tc := range []struct {
		name    string
		options Options
		leader  Leader
		want    []string
	}{
		{name: "nothing set", leader: Leader{MinLease: time.Second}},
		{name: "equal values", options: Options{
			Hash: "xxhash64", HealAfter: time.Hour, MaxVoters: 5, MinLease: time.Second, Weight: 2,
			Config: &topo.Config,
		}, leader: Leader{MinLease: time.Second}},
		{name: "bootstrap parameters", options: Options{Hash: "md5", Config: &topology.Config{
			PartitionCount: 128, ReplicationFactor: 5, Buckets: 256,
		}}, want: []string{
			"Config.PartitionCount 128 64", "Config.ReplicationFactor 5 3",
			"Config.Buckets 256 1024", "Config.Hash md5 xxhash64",
		}},
		{name: "after a split", options: Options{Config: &topology.Config{PartitionCount: 16}},
			want: []string{"Config.PartitionCount 16 64"}},
		{name: "settings on a follower", options: Options{HealAfter: time.Minute, MaxVoters: 3},
			want: []string{"Config.HealAfter 1m0s 1h0m0s", "Config.MaxVoters 3 5"}},
		{name: "settings on the leader", options: Options{HealAfter: time.Minute, MaxVoters: 3},
			leader: Leader{IsSelf: true}, want: []string{"Config.HealAfter 1m0s 1h0m0s"}},
		{name: "lease", options: Options{MinLease: 100 * time.Millisecond}, leader: Leader{MinLease: time.Second},
			want: []string{"Failover.MinLease 100ms 1s"}},
		{name: "weight", options: Options{NodeID: "weighted", Weight: 2}, want: []string{"Weight 2 7"}},
		{name: "default weight", options: Options{NodeID: "weighted"}},
	} {
		tc.options.NodeID = cmp.Or(tc.options.NodeID, "node-1")
		tc.options.HTTPAddr = ":1"
		c, err := New(tc.options)
		if err != nil {
			t.Fatalf("%s: %v", tc.name, err)
		}
		var got []string
		for _, ignored := range c.IgnoredOptions(topo, tc.leader) {
			got = append(got, fmt.Sprint(ignored.Name, " ", ignored.Requested, " ", ignored.Effective))
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}
