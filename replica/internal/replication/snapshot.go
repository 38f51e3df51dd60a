package replication

import (
	"bytes"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// Snapshots
//
// Suppose node-4 gets a new replica of a partition whose log is at entry 5,000,000. Writes must continue while it
// copies, so it starts as a learner, which commits do not wait for:
//
//  1. The primary probes node-4, and finds its log empty. Neither memory nor the catch-up log reaches back to entry 1.
//  2. startSnapshot has the driver send the partition's span of storage. The span includes the applied state, so the
//     snapshot carries its own position, say 5,000,200, and the primary need not pause.
//  3. Node-4 replaces its span atomically, and restarts its log at that position. Whether or not the transfer has
//     succeeded, the primary returns to step 1. This time the catch-up log has the missing entries, and it sends them.
//  4. When node-4 keeps up, package lag makes commits wait for it, and then has it added to the in-sync set.
//
// A lagging replica takes the same steps, and usually needs only the last one.
//
// Invariants:
//
//   - Commits wait for a learner before the topology calls it in-sync. In the other order, a failover could
//     promote a replica that lacks an acknowledged write.
//   - An install starts after the partition's storage batch in flight. Until it ends, the replica applies no
//     entries and ignores messages, so nothing older overwrites the snapshot.
//
// After a failover, the new primary starts at step 1. The old one aborts its transfer (SnapshotWanted), and a learner
// that has seen the new epoch refuses it. The cluster refuses a request from the old epoch.

// snapshotRetryInterval is the minimum time between two snapshots of one replica.
const snapshotRetryInterval = 250 * time.Millisecond

// SnapshotHeader precedes the keys of a snapshot.
type SnapshotHeader struct {
	Partition int
	// Session is the session of the receiving replica.
	Session uint64
	Span    kv.Span
	// Missing are the parts of Span that the sender cannot read, in ascending order. The snapshot may lack any of
	// their keys, so the receiver's storage must report them as damaged. See package repair.
	Missing []kv.Span
}

// AppendTo appends the encoded header to b.
func (h *SnapshotHeader) AppendTo(b []byte) []byte {
	b = wire.AppendInt(append(b, format.Version), h.Partition)
	b = wire.AppendUint(b, h.Session)
	b = format.AppendSpan(b, h.Span)
	if len(h.Missing) > 0 {
		b = format.SpanSet(h.Missing).AppendTo(b)
	}
	return b
}

func (p *Partition) snapshotHeader(session uint64) SnapshotHeader {
	span := p.node.layout.Span(p.index)
	return SnapshotHeader{Partition: p.index, Session: session, Span: span, Missing: p.repair.DamagedSpans()}
}

// OutgoingSnapshot asks the driver to send the header and all keys in its span to a node. The driver
// must read them with one iterator, which it opens at any later time. Whatever the outcome, it calls
// SnapshotSent after the receiver has installed or refused the snapshot, or after the transfer has failed.
type OutgoingSnapshot struct {
	SnapshotHeader
	Node string

	follower *follower
}

func (p *Partition) startSnapshot(f *follower) {
	n := p.node
	if f.snapshot != nil || !p.primary.open || n.clock.Now() < f.nextSnapshot || !p.repair.PrepareSnapshot() {
		return
	}
	f.snapshot = &OutgoingSnapshot{
		SnapshotHeader: p.snapshotHeader(f.progress.Session),
		Node:           f.peer.id,
		follower:       f,
	}
	f.copy.SnapshotQueued(p.applied.Index)
	n.effects.Snapshots = append(n.effects.Snapshots, f.snapshot)
}

// SnapshotWanted reports whether the transfer is still useful. The driver should abort it otherwise.
func (n *Node) SnapshotWanted(s *OutgoingSnapshot) bool {
	p := n.partition(s.Partition)
	return p != nil && p.primary != nil && p.primary.follower(s.Node) == s.follower
}

// SnapshotStarting reports that the driver has taken a snapshot from its queue, and has not opened its iterator yet.
func (n *Node) SnapshotStarting(s *OutgoingSnapshot) {
	if n.SnapshotWanted(s) {
		s.follower.copy.SnapshotStarting(n.partitions[s.Partition].applied.Index)
	}
}

// SnapshotProgress reports that the driver has sent more bytes of a snapshot. The argument next is the first key
// that it has not sent, or nil at the end.
func (n *Node) SnapshotProgress(s *OutgoingSnapshot, bytes int, next []byte) {
	s.follower.copy.SnapshotProgress(s.Span, bytes, next)
}

// SnapshotSent reports that the transfer has ended, successfully or not.
func (n *Node) SnapshotSent(s *OutgoingSnapshot) {
	if !n.SnapshotWanted(s) {
		return
	}
	p := n.partition(s.Partition)
	s.follower.snapshot = nil
	s.follower.copy.SnapshotEnded()
	s.follower.nextSnapshot = n.clock.Now() + snapshotRetryInterval
	p.replica.Probe(s.follower.progress)
	n.listener.SnapshotSent(p)
	p.ScheduleWork()
}

// IncomingSnapshot is a snapshot that the driver receives. The driver stores its keys in a temporary
// place and passes each to Observe. It then calls OfferSnapshot.
type IncomingSnapshot struct {
	SnapshotHeader
	// Context is for the driver's own use.
	Context any

	state format.AppliedState
}

// NewIncomingSnapshot decodes a SnapshotHeader. The error is version.ErrIncompatible or wire.ErrMalformed.
func NewIncomingSnapshot(header []byte) (*IncomingSnapshot, error) {
	d := wire.NewDecoder(bytes.Clone(header))
	if err := format.CheckVersion(&d); err != nil {
		return nil, err
	}
	h := SnapshotHeader{Partition: d.Int(), Session: d.Uint(), Span: kv.Span{Start: d.Bytes(), End: d.Bytes()}}
	if d.More() {
		h.Missing = format.DecodeSpanSet(&d).Within(h.Span)
	}
	return &IncomingSnapshot{SnapshotHeader: h}, d.Finish()
}

// Observe looks at one key of the snapshot. The error is wire.ErrMalformed.
func (s *IncomingSnapshot) Observe(key, value []byte) (err error) {
	isState := len(key) == format.KeyPrefixBytes && key[format.OrdinalBytes] == format.KindState
	if isState && bytes.HasPrefix(s.Span.Start, key[:format.OrdinalBytes]) {
		s.state, err = format.DecodeAppliedState(value)
	}
	return err
}

// OfferSnapshot reports whether the node accepts a completely received snapshot. If so, the snapshot
// appears in Effects.Installs, now or later. The driver then replaces the span atomically and durably,
// and calls SnapshotInstalled.
func (n *Node) OfferSnapshot(s *IncomingSnapshot) bool {
	p := n.partition(s.Partition)
	if p == nil || p.state != partitionActive || s.Session == 0 {
		return false
	}
	if !p.replica.AcceptsSnapshot(s.Session, s.state.Position) {
		return false
	}
	if span := n.layout.Span(p.index); !bytes.Equal(span.Start, s.Span.Start) || !bytes.Equal(span.End, s.Span.End) {
		return false
	}
	p.state = partitionInstalling
	n.listener.DataReplaced(p)
	p.incoming = s.state
	p.tail.Release(p.LastIndex())
	p.whenNotApplying(func() { n.effects.Installs = append(n.effects.Installs, s) })
	return true
}

// SnapshotInstalled reports that an element of Effects.Installs is durable.
func (n *Node) SnapshotInstalled(s *IncomingSnapshot) {
	p := n.partitions[s.Partition]
	p.state = partitionActive
	p.installs++
	p.applied = s.state
	p.loggedCommit = s.state.Index
	p.recoveredCommit = 0
	p.replica.Restore(s.state.Position)
	n.listener.LogRestarted(p)
	n.repairs.Replaced(s.Span)
	n.repairs.ReportDamage(s.Missing...)
	p.requestProbe(p.following.primary)
	p.ScheduleWork()
	n.applyAssignment(p.index)
	n.resumeWaitingWork()
}
