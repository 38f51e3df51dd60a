package replication

import (
	"math"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/catchup"
)

// CatchUpLog returns the node's catch-up log. The driver gives it its budget.
func (n *Node) CatchUpLog() *catchup.Log { return n.catchUpLog }

// HasCatchUpTasks reports whether the next Effects have CatchUpTasks. AppendMessages can start one.
func (n *Node) HasCatchUpTasks() bool { return len(n.effects.CatchUpTasks) > 0 }

// neededAfter returns the index after which another replica or a reader may lack committed entries, or math.MaxUint64.
func (p *Partition) neededAfter() uint64 {
	n := p.node
	needed := uint64(math.MaxUint64)
	if n.topology == nil || p.index >= len(n.topology.Partitions) || p.state != partitionActive {
		return needed
	}
	needed = n.readers.neededAfter(p.index)
	for _, r := range n.topology.Partitions[p.index].Replicas {
		if r.State == topology.ReplicaInSync || r.Node == n.config.NodeID {
			continue
		}
		if p.primary == nil || p.primary.follower(r.Node) == nil {
			return 0 // This node does not know where the replica's log ends.
		}
		f := p.primary.follower(r.Node)
		needed = min(needed, f.copy.NeededAfter())
	}
	return needed
}

// learners yields the followers of the local primaries that are not in-sync.
func (n *Node) learners(yield func(*Partition, *follower) bool) {
	for _, p := range n.partitions {
		if p == nil || p.primary == nil {
			continue
		}
		for _, f := range p.primary.followers {
			if !f.progress.InSync && !yield(p, f) {
				return
			}
		}
	}
}

// measureCopies reports the learners that have started or stopped to fall behind.
func (n *Node) measureCopies() {
	copies := func(yield func(*catchup.Copy) bool) {
		n.learners(func(_ *Partition, f *follower) bool { return yield(f.copy) })
	}
	if !n.copies.Measure(copies) {
		return
	}
	for p, f := range n.learners {
		r := n.topology.Partitions[p.index].Replica(f.peer.id)
		if behind := f.copy.IsFallingBehind(); r.FallingBehind != behind {
			n.request(fsm.MarkFallingBehind{
				Partition: p.index, Epoch: p.primary.epoch, Session: r.Session, Node: r.Node, FallingBehind: behind,
			})
		}
	}
}

// appendCatchUpMessage appends at most one piece of the catch-up log to a packet.
func (n *Node) appendCatchUpMessage(b []byte, peer *peer) []byte {
	index, message, ok := peer.link.NextAppend(peer.copyBytes)
	if !ok {
		return b
	}
	p := n.partitions[index]
	f := p.primary.follower(peer.id)
	peer.sentCopyLast = peer.sentCopyLast || !f.progress.InSync
	p.scheduleAppend(f)
	return message.AppendTo(appendMessageHeader(b, p, messageAppend))
}

// delaysAck reports whether a learner applies its entries before it acknowledges them. A backlog can arrive faster
// than storage takes it. Without this backpressure, the node would drop entries and receive them again.
func (p *Partition) delaysAck() bool {
	n := p.node
	if n.usage.unapplied < n.config.maxProposedBytes() || p.following.ackDue || p.applied.Index >= p.Applicable() {
		return false
	}
	return n.isCatchingUp(n.topology.Partitions[p.index])
}
