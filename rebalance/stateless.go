package rebalance

import (
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// planStatelessRestarts starts each offline partition that has nothing to lose on the node that fsm.Ranking prefers.
// It does not wait for the nodes that had the partition, because they have no advantage.
func planStatelessRestarts(t *topology.Topology) []fsm.Command {
	var cmds []fsm.Command
	var ranking fsm.Ranking
	for _, p := range t.Partitions {
		if !fsm.CanStartAnywhere(t, p) {
			continue
		}
		if ranking.Primaries == nil {
			ranking = fsm.NewRanking(t)
		}
		var best *topology.Node
		for _, n := range t.Nodes {
			if fsm.AcceptsReplicas(n) && (best == nil || ranking.IsBetterPrimary(p, n, best)) {
				best = n
			}
		}
		if best == nil {
			break
		}
		ranking.Primaries[best.ID]++
		cmds = append(cmds, fsm.ReassignStateless{Partition: p.Index, Version: p.Version, Node: best.ID})
	}
	return cmds
}
