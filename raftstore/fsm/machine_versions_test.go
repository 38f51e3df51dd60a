package fsm

import (
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestCheckUpgrade(t *testing.T) {
	older, newer := map[string]int{"ledger": 1}, map[string]int{"ledger": 3}
	for name, tc := range map[string]struct {
		node    topology.Node
		refusal string
	}{
		"newer build":            {topology.Node{MachineVersions: newer}, ""},
		"older build":            {topology.Node{MachineVersions: older}, "not supported by a"},
		"no machine":             {topology.Node{}, "not supported by a"},
		"gateway":                {topology.Node{ForwardOnly: true}, ""},
		"gateway of older build": {topology.Node{ForwardOnly: true, MachineVersions: older}, "not supported by a"},
		"room for a copy":        {topology.Node{MachineVersions: newer, CapacityBytes: 200}, ""},
		"no room for a copy":     {topology.Node{MachineVersions: newer, CapacityBytes: 199}, "no room"},
		"full": {
			topology.Node{MachineVersions: newer, Impairment: topology.ImpairmentDiskFull}, "no room",
		},
	} {
		tc.node.ID = "a"
		cluster := &topology.Topology{
			Nodes: []*topology.Node{&tc.node}, PartitionBytes: []int64{100},
			Partitions: []*topology.Partition{{Replicas: []topology.Replica{{Node: "a"}}}},
		}
		err := checkUpgrade(cluster, &topology.Table{Name: "ledger", Version: 1}, 2)
		if (err == nil) != (tc.refusal == "") || (err != nil && !strings.Contains(err.Error(), tc.refusal)) {
			t.Errorf("%s: got %v; want %q", name, err, tc.refusal)
		}
	}
}
