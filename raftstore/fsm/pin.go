package fsm

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Pins
//
// A pin keeps the planner from undoing a manual move. Suppose that an operator moves the primary role of a partition
// from node-1 to node-2:
//
//	what happens                         primary  pin of node-2
//	the move starts                      node-1   none, so an aborted move leaves nothing behind
//	node-1 has finished its writes       node-2   primary
//	node-2 stops for a deployment        node-3   primary
//	node-2 is back, and has caught up    node-2   primary; the planner has returned the role
//	node-2 crashes                       node-1   none
//
// This file only records pins. No command is refused because of one, so failovers, handovers and healing work as they
// do without it. Package rebalance reads the pins when it balances.

// Unpin releases all pins of a partition, so that the planner may move it again.
type Unpin struct {
	Partition int
}

func (c Unpin) apply(d *draft) Outcome {
	p, ok := d.lookupPartition(c.Partition)
	switch {
	case !ok:
		return notFound("partition")
	case p.Move != nil && p.Move.Reason == topology.ReasonManual && p.Move.Stage != topology.StageSettle:
		return conflict("a manual move of " + p.ID + " is in progress, and will pin it: wait until that move finishes")
	case !slices.ContainsFunc(p.Replicas, isPinned):
		return unchanged("the partition has no pin")
	}
	p = d.mutablePartition(c.Partition)
	for i := range p.Replicas {
		p.Replicas[i].Pin = topology.PinNone
	}
	return changed()
}

func isPinned(r topology.Replica) bool { return r.Pin != topology.PinNone }

// pinTarget pins the target of the manual move of the mutable partition p, which has just taken effect. The new pin
// replaces those of the replica and the role that have moved.
func (d *draft) pinTarget(p *topology.Partition, movedRole bool) {
	move, pin := p.Move, topology.PinReplica
	if source := p.Replica(move.From); source != nil && !move.RoleOnly {
		source.Pin = topology.PinNone
	}
	if movedRole {
		pin = topology.PinPrimary
		if previous := p.PinnedPrimary(); previous != nil {
			previous.Pin = topology.PinNone
		}
	}
	if target := p.Replica(move.To); target != nil && !d.next.Node(move.To).Draining() {
		target.Pin = pin
	}
}

// unpinNode releases the pins of all replicas on a node.
func (d *draft) unpinNode(nodeID string) {
	for i, p := range d.next.Partitions {
		if r := p.Replica(nodeID); r != nil && isPinned(*r) {
			d.mutablePartition(i).Replica(nodeID).Pin = topology.PinNone
		}
	}
}

// keepsPins reports whether a node that has just gone down keeps its pins. It loses them only if the cluster has seen
// it crash or hang, and no restart was announced.
//
// Suppose that three nodes stop in turn. The last one has no quorum to which it could report its stop. In the morning
// the cluster finds only that the node has a new process, or is still missing, and neither shows a failure.
func keepsPins(n *topology.Node, failure FailNode) bool {
	mayHaveStopped := failure.Unseen || n.Reason == topology.DownStopped || n.Reason == topology.DownRestarted
	return mayHaveStopped || n.RestartTTL != 0
}

// checkPins verifies that p has at most one pinned primary, and no pin on a draining node.
func checkPins(t *topology.Topology, p *topology.Partition, report reportFunc) {
	for _, r := range p.Replicas {
		if !isPinned(r) {
			continue
		}
		if n := t.Node(r.Node); n != nil && n.Draining() {
			report("%s is draining, but has a pin", r.Node)
		}
		if first := p.PinnedPrimary(); r.Pin == topology.PinPrimary && first.Node != r.Node {
			report("the primary role is pinned on both %s and %s", first.Node, r.Node)
		}
	}
}
