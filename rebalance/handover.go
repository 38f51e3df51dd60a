package rebalance

import (
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// unreachedFor is how long others cannot deliver to a node before its roles go elsewhere:
// while a firewall is reloaded nothing moves.
const unreachedFor = 3 * time.Second

// lasting returns a node as it is for those who plan roles: it counts as unreached when that
// lasts. Left is when it will.
func (in *Input) lasting(n *topology.Node) (as topology.Node, left time.Duration) {
	as = *n
	if n.Unreached {
		left = unreachedFor - in.age(Fact{Kind: FactUnreached, Incarnation: n.Run()})
		as.Unreached = left <= 0
	}
	return as, left
}

// handOvers takes primary roles off nodes that are to lead nothing: drained
// ones, those about to restart, those that come and go, those to which others cannot
// deliver. A role goes to the
// in-sync replica that leads the fewest partitions for its weight. It copies
// nothing, so no limit applies.
func handOvers(in *Input, out *Output) []topology.Command {
	t := in.Topology
	going := make(map[string]bool)
	for _, n := range t.Nodes {
		as, left := in.lasting(n)
		out.deadline(left)
		if n.State == topology.NodeActive && !as.KeepsLeading() {
			going[n.ID] = true
		}
	}
	if len(going) == 0 {
		return nil
	}
	var cmds []topology.Command
	led := t.Leads()
	for _, p := range t.Partitions {
		if !going[p.Primary] || p.Move != nil {
			continue
		}
		best := successor(t, p, led)
		if best == nil {
			continue
		}
		led[best.ID]++
		led[p.Primary]--
		cmds = append(cmds, topology.MoveStart{
			Partition: p.Index, Version: p.Version, From: p.Primary, To: best.ID, Role: true,
			Reason: topology.ReasonDrain,
		})
	}
	return cmds
}

// successor returns the node that may lead the partition in the primary's
// place, already in-sync; or nil.
func successor(t *topology.Topology, p *topology.Partition, led map[string]int) *topology.Node {
	return t.Candidate(p, led, func(r *topology.Replica, n *topology.Node) bool {
		return r.State == topology.ReplicaInSync && r.Node != p.Primary && n.MayLead()
	})
}
