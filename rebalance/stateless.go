package rebalance

import (
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// planStatelessRestarts starts each offline partition that has nothing to lose on the best node.
// It does not wait for the nodes that had the partition, because they have no advantage.
func planStatelessRestarts(in *Input) []fsm.Command {
	t := in.Topology
	var cmds []fsm.Command
	var roles map[string]int
	var candidates []*topology.Node
	for _, p := range t.Partitions {
		if !fsm.CanStartAnywhere(t, p) {
			continue
		}
		if roles == nil {
			roles = fsm.PrimaryCounts(t)
			candidates = restartCandidates(in)
		}
		var best *topology.Node
		for _, n := range candidates {
			if best == nil || fsm.IsBetterPrimary(t, p, roles, n, best) {
				best = n
			}
		}
		if best == nil {
			break
		}
		roles[best.ID]++
		cmds = append(cmds, fsm.ReassignStateless{Partition: p.Index, Version: p.Version, Node: best.ID})
	}
	return cmds
}

// restartCandidates returns the nodes on which a stateless partition may start. A silent node without replicas is the
// last resort, because planFailover has not waited to learn whether it has failed too.
func restartCandidates(in *Input) []*topology.Node {
	var preferred, silent []*topology.Node
	for _, n := range in.Topology.Nodes {
		switch {
		case !n.CanTakeReplicas() || !n.Stays():
		case in.Leases[n.Process()].Renewing || in.Topology.HasReplicas(n.ID):
			preferred = append(preferred, n)
		default:
			silent = append(silent, n)
		}
	}
	if len(preferred) == 0 {
		return silent
	}
	return preferred
}
