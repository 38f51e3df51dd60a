package rebalance

import (
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// planStatelessRestarts starts each offline partition that has nothing to lose on the node with the fewest primaries
// for its weight. It does not wait for the nodes that had the partition, because they have no advantage.
func planStatelessRestarts(t *topology.Topology) []fsm.Command {
	var cmds []fsm.Command
	var primaries map[string]int
	for _, p := range t.Partitions {
		if !fsm.CanStartAnywhere(t, p) {
			continue
		}
		if primaries == nil {
			primaries = fsm.PrimaryCounts(t)
		}
		var best *topology.Node
		for _, n := range t.Nodes {
			if fsm.AcceptsReplicas(n) && (best == nil || fsm.IsBetterPrimary(n, best, primaries)) {
				best = n
			}
		}
		if best == nil {
			break
		}
		primaries[best.ID]++
		cmds = append(cmds, fsm.ReassignStateless{Partition: p.Index, Version: p.Version, Node: best.ID})
	}
	return cmds
}
