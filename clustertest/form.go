package clustertest

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// form starts the first nodes, and gives them a placement that does not depend on timing.
//
// A leader normally plans after each join and each copy. If node 2 finishes a copy just before node 1, it gets the
// primary role that node 1 would have got, and a test of that partition takes another path. So the leader here waits
// for all nodes, and then plans in rounds: it starts moves only when all earlier ones have ended.
func (c *Cluster[A]) form(nodes int) {
	c.t.Helper()
	c.Restart(0) // It starts alone, because a node that finds no cluster to join backs off.
	leader := attach.Of(c.Node(0))
	leader.GateMoves(func(t *topology.Topology) bool { return len(t.Nodes) >= nodes && isAtRest(t) })
	defer leader.GateMoves(nil)

	var others []int
	for i := 1; i < nodes; i++ {
		others = append(others, i)
	}
	c.Restart(others...)
	c.WaitHealthy()
}

// isAtRest reports whether no move or copy is in progress.
func isAtRest(t *topology.Topology) bool {
	isMoving := func(p *topology.Partition) bool { return p.Move != nil }
	return !slices.ContainsFunc(t.Partitions, isMoving) && len(t.CopyingNodes()) == 0
}
