package fsm

import "github.com/skshohagmiah/clusterkit/internal/topology"

// Lagging replicas
//
// Suppose that node c is 80 ms away from the primary, so every write to a table waits for it. The primary evicts c with
// MarkLagging, and continues without it. Node c has lost nothing: it still receives the log of the tables, only later,
// and the primary still sends it every write to the application's own storage. It therefore copies nothing again. When
// it keeps up, the primary returns it to the in-sync set with MarkReplica.
//
//	          copy complete, but slow              MarkLagging
//	learner ──────────────────────────▶ lagging ◀────────────── in-sync
//	        ◀──────────────────────────         ──────────────▶
//	          its data may be incomplete           MarkReplica
//
// A lagging replica becomes a learner again in the same cases as an in-sync one: its node fails, it misses a write to
// the application's storage, or its offline partition elects a primary.
//
// Invariants:
//
//   - A lagging replica is on an active node.
//   - The target of a move is never lagging. A source may leave only when its replacement is in-sync, so the target
//     remains a learner until then, and CopyTimeout applies to it.

// MarkLagging reports that the primary's tables no longer wait for a replica that has a complete copy. The replica
// keeps its Session, so its node runs no copy hook again.
type MarkLagging struct {
	Partition int
	Epoch     uint64 // must be the partition's current epoch, which fences a former primary
	Node      string
	// LogSession must be the replica's current Replica.LogSession. A delayed command then cannot affect a replica that
	// has started to copy again, and whose copy is not complete.
	LogSession uint64
	// Transient keeps the command from counting toward a suspension of the node.
	Transient bool `json:",omitempty"`
}

func (c MarkLagging) apply(d *draft) Outcome {
	p, ok := d.lookupPartition(c.Partition)
	if !ok {
		return notFound("partition")
	}
	r := p.Replica(c.Node)
	switch {
	case p.Primary == "" || p.Epoch != c.Epoch:
		return notPrimary("the epoch is not current")
	case r == nil || r.LogSession() != c.LogSession:
		return conflict("the node has no replica with this session")
	case c.Node == p.Primary:
		return invalid("the primary is in-sync by definition")
	case !r.Allows(topology.EventEvicted):
		return conflict("the replica is " + r.State.String())
	case !d.next.Active(c.Node):
		return conflict("the replica's node is down")
	}
	p = d.mutablePartition(c.Partition)
	r = p.Replica(c.Node)
	if isCopyTarget(p, c.Node) {
		d.advanceReplica(r, topology.EventTargetEvicted)
	} else {
		d.advanceReplica(r, topology.EventEvicted)
	}
	r.Missed = r.Missed || (!c.Transient && !r.Damaged())
	d.cancelMoveIfInvalid(p)
	return changed()
}
