package membership

import (
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// HandoverStallTimeout is how long a stopping node waits for something that does not depend on the
// application: a lost lease, or the transfer of the Raft leadership and its vote.
const HandoverStallTimeout = 3 * time.Second

// HandoverAction is the result of Handover.Next.
type HandoverAction uint8

const (
	// HandoverWait means that the node pauses and then calls Next again.
	HandoverWait HandoverAction = iota
	// HandoverEnd means that waiting longer is pointless.
	HandoverEnd
)

// HandoverObservation is the input of the methods of Handover.
type HandoverObservation struct {
	// Now is the time since the node announced its stop.
	Now      time.Duration
	Topology *topology.Topology
	Peers    Peers
	// Releases has the latest Release of each partition, by index. Read it after Topology, because a node releases a
	// partition before the topology shows the new primary.
	Releases map[int]Release
	// HasLease is true if a quorum has recently confirmed the node.
	HasLease bool
	// NeedsHandover is the result of the function NeedsHandover.
	NeedsHandover bool
}

// Release records that a primary's hooks and writes have finished for a move of its role.
type Release struct {
	// Epoch is the epoch of the primary, and Session that of the move.
	Epoch, Session uint64
}

// Handover decides how long a stopping node waits. Afterwards it finds the primary roles that the node lost without
// releasing them, and the partitions that stop with it. It sets no limit on the time that the application needs for
// its hooks and copies. Create it with NewHandover.
type Handover struct {
	self *topology.Node
	// epochs has the epoch of each partition whose primary role the node has had to hand over.
	epochs map[int]uint64
	// complete is true if Next has found nothing left to wait for.
	complete bool

	lastPartitionWork, lastLease time.Duration
}

// NewHandover returns the Handover of the node with the record self, which begins to stop at topology t.
func NewHandover(t *topology.Topology, self *topology.Node) *Handover {
	h := &Handover{self: self, epochs: make(map[int]uint64)}
	h.recordPending(t)
	return h
}

// Next returns the action to take now.
func (h *Handover) Next(o HandoverObservation) HandoverAction {
	pending := h.recordPending(o.Topology) + h.countPendingCopies(o.Topology)
	if _, beingCopied := CountSoleReplicas(o.Topology, h.self.ID); pending+beingCopied > 0 {
		h.lastPartitionWork = o.Now
	}
	if o.HasLease {
		h.lastLease = o.Now
	}
	switch {
	case pending == 0 && !o.NeedsHandover:
		h.complete = true
		return HandoverEnd
	case o.Peers.QuorumIsGone && len(h.Unreleased(o)) == 0:
		return HandoverEnd // No move can finish without a commit.
	case o.Now-min(h.lastPartitionWork, h.lastLease) >= HandoverStallTimeout:
		return HandoverEnd
	}
	return HandoverWait
}

// recordPending records and counts the primary roles that the node has yet to hand over.
func (h *Handover) recordPending(t *topology.Topology) (pending int) {
	if !IsRegistered(t, h.self) {
		return 0 // The roles in t belong to an earlier process.
	}
	for _, p := range t.Partitions {
		if h.isPending(t, p) {
			h.epochs[p.Index] = p.Epoch
			pending++
		}
	}
	return pending
}

// countPendingCopies counts the partitions whose copies the node has to wait for.
//
// That includes the copies of other stopping nodes, which may need this node's vote or its replica to finish. It also
// includes a move to this node, until the leader has aborted it or the node has the replica and can pass it on.
func (h *Handover) countPendingCopies(t *topology.Topology) int {
	return topology.CountFunc(t.Partitions, func(p *topology.Partition) bool {
		m := p.Move
		isArriving := m != nil && m.To == h.self.ID && !m.RoleOnly && m.Stage != topology.StageSettle
		return isArriving || fsm.HandoverSource(t, p) != nil
	})
}

// Uncopied returns the IDs of the partitions with data that the node had to copy to a remaining node, but has not.
// They go offline with the node, and a volatile node loses their data.
//
// It returns nil after a complete handover. A node that begins to stop later has to hand over its own replicas.
func (h *Handover) Uncopied(o HandoverObservation) []string {
	t := o.Peers.applyTo(o.Topology, h.self.ID)
	if h.complete || !WasRegistered(t, h.self) || t.Node(h.self.ID).Storage == topology.StorageNone {
		return nil
	}
	var ids []string
	for _, p := range t.Partitions {
		if fsm.MustCopyBeforeStop(t, p, h.self.ID) && !isNeededForWrites(t, p, h.self.ID) {
			ids = append(ids, p.ID)
		}
	}
	return ids
}

// Unwritable returns the IDs of the partitions that outlive the node, but refuse writes without it, because the
// handover has ended before their copies. Without a quorum it returns nil, because a copy would not have helped.
func (h *Handover) Unwritable(o HandoverObservation) (ids []string) {
	if h.complete || !o.HasLease || o.Peers.QuorumIsGone {
		return nil
	}
	for _, p := range o.Topology.Partitions {
		if fsm.MustCopyBeforeStop(o.Topology, p, h.self.ID) && isNeededForWrites(o.Topology, p, h.self.ID) {
			ids = append(ids, p.ID)
		}
	}
	return ids
}

func isNeededForWrites(t *topology.Topology, p *topology.Partition, nodeID string) bool {
	return t.Needs(p, nodeID, topology.AbsenceStop) == topology.NeedWrites
}

// isPending reports whether the node is the primary of p, and the role is moving or could move.
func (h *Handover) isPending(t *topology.Topology, p *topology.Partition) bool {
	return p.Primary == h.self.ID && (p.Move.IsHandingOver() || isTransferable(t, p))
}

// Unreleased returns the IDs of the partitions that have failed over, or are about to, although the node
// has not released them. If the quorum is gone, no node can take a role over, as if none remained. A role then counts
// only if its move has revoked it, because the hooks of any other cannot begin without a commit.
func (h *Handover) Unreleased(o HandoverObservation) []string {
	t := o.Topology
	var ids []string
	for _, index := range slices.Sorted(maps.Keys(h.epochs)) {
		p, release := t.Partitions[index], o.Releases[index]
		// The node may have released the role in a later epoch than the last one that Next has seen.
		failedOver := p.Primary != h.self.ID && release.Epoch < h.epochs[index]
		mustRelease := h.isPending(t, p) && (p.Move.HasRevoked() || !o.Peers.QuorumIsGone)
		willFailOver := mustRelease && (p.Move == nil || p.Move.Session != release.Session)
		if failedOver || willFailOver {
			ids = append(ids, p.ID)
		}
	}
	return ids
}
