package fsm

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// RebuildTables asks for permission to replace a table store that cannot be opened by an empty one. A node proposes
// it before it registers. On success, the node's replicas are learners in IntegrityRebuilding.
//
// Each partition of the node needs an intact in-sync replica whose store is known to be open. The topology
// alone cannot show that: after a power failure it lists every node as active, although all their stores may be
// broken. A process registers only after it has opened its store, so the proof is a registered incarnation that still
// responds. Nodes with broken stores therefore never vouch for each other.
//
// The node must be down. If it is in-sync, its partition is offline, and the election stops waiting for a replica that
// could never report. A node that crashes after the commit can open the old store or ask again.
//
// The outcome is OutcomeConflict if waiting for other nodes may help, and OutcomeInvalid if it cannot.
type RebuildTables struct {
	// Node, UUID and Incarnation identify the process that asks.
	Node        string
	UUID        string
	Incarnation uint64
	// Responders has the incarnation of each node that responded to the leader after it received this command, by
	// node ID. The leader sets it.
	Responders map[string]uint64 `json:",omitzero"`
}

func (c RebuildTables) apply(d *draft) Outcome {
	n := d.next.Node(c.Node)
	isMember := n != nil && n.UUID == c.UUID
	switch {
	case !d.next.Bootstrapped():
		return conflict(reasonNotBootstrapped)
	case isMember && n.Incarnation >= c.Incarnation:
		return invalid("this or a later incarnation of the node has registered")
	case isMember && n.State != topology.NodeDown:
		return conflict("the previous process of the node is not known to be down")
	}
	if rejection := c.checkSources(&d.next, isMember); rejection.Err() != nil {
		return rejection
	}
	outcome := unchanged("no replica is left to mark")
	if d.markFormerReplicasAsRebuilding(c.UUID) {
		outcome = changed()
	}
	for i, p := range d.next.Partitions {
		if r := p.Replica(c.Node); !isMember || r == nil || !r.Allows(topology.EventStoreReplaced) {
			continue
		}
		p = d.mutablePartition(i)
		d.advanceReplica(p.Replica(c.Node), topology.EventStoreReplaced)
		if p.Primary == "" {
			d.tryBringOnline(p, onlineOptions{})
		}
		d.cancelMoveIfInvalid(p)
		outcome = changed()
	}
	return outcome
}

// checkSources rejects the command unless other nodes have everything that the store may hold. That includes the
// partitions of learners and former replicas, which may have the last intact copy of a key. The store of a node that is
// not a member may hold any partition.
func (c RebuildTables) checkSources(t *topology.Topology, isMember bool) Outcome {
	responds := func(r topology.Replica) bool { return c.Responders[r.Node] == t.Node(r.Node).Incarnation }
	isSource := func(r topology.Replica) bool { return CanServeAllKeys(t, &r) && responds(r) }
	isSilent := func(r topology.Replica) bool { return t.Active(r.Node) && !responds(r) }
	outcome := changed()
	for _, p := range t.Partitions {
		own := p.Replica(c.Node)
		switch {
		case isMember && own == nil && !t.HasFormerReplica(c.UUID, p.Index):
		case isMember && own != nil && own.State == topology.ReplicaInSync && p.InSync() == 1:
			return invalid("no other node has an in-sync replica of " + p.ID)
		case !slices.ContainsFunc(p.Replicas, isSource):
			outcome = conflict("no running node has an undamaged in-sync replica of " + p.ID)
		case own != nil && p.Primary == "" && slices.ContainsFunc(p.Replicas, isSilent):
			// The command may end the election, and a winner that has failed would be the only in-sync replica.
			outcome = conflict("a node in the election of " + p.ID + " does not respond")
		case own != nil && t.HasOnlyCopy(p, own):
			outcome = conflict("the running replicas of " + p.ID + " lack writes that this node has reported")
		}
	}
	return outcome
}
