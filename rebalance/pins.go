package rebalance

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/placement"
)

// Pins
//
// A manual move pins its target, and balancing then works around it. Suppose that four nodes hold 12 replicas each,
// and that an operator moves partition-5 from node-1 to node-2. The solver evens out the 11 and 13 replicas by moving
// another partition from node-2 to node-1.
//
// Only balancing reads the pins. Failovers, handovers and healing protect data and availability, so they ignore them.
// A disk that fills up gives up its pinned replicas last.

// pinReplicas keeps the solver from moving the pinned replicas among those that the model has for p. If an operator has
// lowered the replication factor below the number of pins, the factor wins, and the pinned primary stays.
func (m *placementModel) pinReplicas(p *topology.Partition) {
	var pinned []int32
	for _, r := range p.Replicas {
		if r.Pin == topology.PinNone {
			continue
		}
		switch k, ok := m.index[r.Node]; {
		case !ok || !slices.Contains(m.problem.Replicas[p.Index], k): // The replica is being replaced.
		case r.Pin == topology.PinPrimary:
			pinned = slices.Insert(pinned, 0, k)
		default:
			pinned = append(pinned, k)
		}
	}
	if len(pinned) == 0 {
		return
	}
	if m.problem.Pinned == nil {
		m.problem.Pinned = make([][]int32, len(m.problem.Replicas))
	}
	pinned = pinned[:min(len(pinned), m.problem.ReplicationFactor)]
	m.problem.Pinned[p.Index] = pinned
	m.manualPins = append(m.manualPins, pinned)
}

// manualPinsCause reports whether an operator has pinned more replicas than the violated rule allows: on the node of
// the conflict, or for one partition in its zone.
func (m *placementModel) manualPinsCause(c placement.Conflict) bool {
	onNode, mostInZone := 0, 0
	for _, pinned := range m.manualPins {
		inZone := 0
		for _, k := range pinned {
			if m.nodes[k].ID == c.Node {
				onNode++
			}
			if m.nodes[k].Zone == c.Zone {
				inZone++
			}
		}
		mostInZone = max(mostInZone, inZone)
	}
	if c.Kind == placement.PinsShareZone {
		return mostInZone > c.Want
	}
	return onNode > c.Want
}

// hasPinnedPrimary reports whether the primary role of p is where an operator has pinned it.
func hasPinnedPrimary(p *topology.Partition) bool {
	r := p.PinnedPrimary()
	return r != nil && r.Node == p.Primary
}

// planPinReturns gives each pinned primary role back to its node, if a restart or a fault has taken it away and the
// node can serve again. The caller ensures that no move is in flight.
func planPinReturns(in *Input) []fsm.Command {
	var cmds []fsm.Command
	for _, p := range in.Topology.Partitions {
		r := p.PinnedPrimary()
		if r == nil || p.Primary == "" || r.Node == p.Primary || !r.Intact() || in.keepsRole(p) {
			continue
		}
		if n := in.Topology.Node(r.Node); n.CanBecomePrimary() && !n.Suspension.Covers(p.Index) {
			cmds = append(cmds, primaryMove(p, n.ID, topology.ReasonPin))
		}
	}
	return cmds[:min(len(cmds), in.limits.roleMoves)]
}
