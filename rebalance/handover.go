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
		left = unreachedFor - in.age(fact{Kind: factUnreached, Incarnation: n.Run()})
		as.Unreached = left <= 0
	}
	return as, left
}

// handOvers takes primary roles off nodes that are to lead nothing: drained
// ones, those about to restart, those that come and go, those to which others cannot
// deliver. A role goes to the in-sync replica that leads the fewest partitions for its
// weight. It copies nothing, so no limit applies.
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
	next := successors{t: t}
	for _, p := range t.Partitions {
		if going[p.Primary] && p.Move == nil {
			cmds = append(cmds, next.handOver(p, topology.ReasonDrain)...)
		}
	}
	return cmds
}

// successors chooses who takes primary roles over, so that those of one plan are spread.
type successors struct {
	t   *topology.Topology
	led map[string]int // how many partitions each node will lead; nil until asked for
}

// handOver returns the move of the partition's primary role to an in-sync replica; none if
// no other one may lead.
func (s *successors) handOver(p *topology.Partition, reason topology.MoveReason) []topology.Command {
	if s.led == nil {
		s.led = s.t.Leads()
	}
	to := s.t.Candidate(p, s.led, func(r *topology.Replica, n *topology.Node) bool {
		return r.State == topology.ReplicaInSync && r.Node != p.Primary && n.MayLead()
	})
	if to == nil {
		return nil
	}
	s.led[p.Primary]--
	s.led[to.ID]++
	return []topology.Command{moveRole(p, to.ID, reason)}
}
