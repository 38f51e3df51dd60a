package engine

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// maxDeliveries limits the pieces in flight to one node. Config.maxBatchBytes limits their size.
const maxDeliveries = 64

// archiveReadTimeout is how long a delivery waits for the disk. The follower then gets a snapshot.
const archiveReadTimeout = 10 * time.Second

type deliveryState uint8

const (
	deliveryReading deliveryState = iota // waits for the disk
	deliveryReady                        // waits for a packet
	deliverySent                         // waits for the acknowledgement
	deliveryEnded                        // has failed or is obsolete
)

// delivery is a piece of the archive on its way to a follower. All partitions share one window per node. That bounds
// the primary's memory, and the follower does not have to drop entries for lack of room.
type delivery struct {
	state     deliveryState
	partition *partition
	member    *member
	piece     *archivePiece
	started   uptime.Time
	// entries is set in deliveryReady, and round in deliverySent.
	entries []replog.Entry
	round   uint64
}

func (d *delivery) end() {
	d.state = deliveryEnded
	d.entries = nil
	d.member.copy.loading = false
}

// hasMember reports whether this node is still the primary, and the follower still has the same session.
func (p *partition) hasMember(m *member) bool {
	return p.primary != nil && p.primary.member(m.peer.id) == m
}

// isComplete reports whether the delivery no longer occupies the window.
func (d *delivery) isComplete() bool {
	if d.state == deliveryReading {
		return false
	}
	if d.state == deliveryEnded || !d.partition.hasMember(d.member) {
		return true
	}
	f := d.member.follower
	return d.state == deliverySent && (f.Match >= d.piece.last.Index || f.Round() != d.round || !f.IsStreaming())
}

// slowDeliveryTime is the duration above which a delivery shows that its link is congested.
const slowDeliveryTime = 500 * time.Millisecond

// removeCompleteDeliveries frees the window. A slow delivery marks the link as congested for as long as it took.
// Only acknowledged ones count, so a learner that is stuck cannot delay the promotion of the others.
func (peer *peer) removeCompleteDeliveries(now uptime.Time) {
	for _, d := range peer.deliveries {
		if elapsed := now - d.started; elapsed > slowDeliveryTime && d.member.follower.Match >= d.piece.last.Index {
			peer.congestedUntil = max(peer.congestedUntil, now+elapsed)
		}
	}
	peer.deliveries = slices.DeleteFunc(peer.deliveries, (*delivery).isComplete)
}

// isCongested reports whether new entries for the node would wait behind pieces of the archive. A learner that joined
// the in-sync set now would block commits until its eviction.
func (peer *peer) isCongested(now uptime.Time) bool {
	return len(peer.deliveries) > 0 && now < peer.congestedUntil
}

// scheduleDeliveries queues a follower that needs the archive, and fills the window of its node.
func (e *Engine) scheduleDeliveries(p *partition, m *member) {
	peer := m.peer
	if _, ok := p.replica.NeedsArchive(m.follower); ok {
		peer.awaitingArchive.Push(p.index)
	}
	if len(peer.deliveries) > 0 || peer.awaitingArchive.Len() > 0 {
		e.startDeliveries(peer)
	}
}

func (e *Engine) startDeliveries(peer *peer) {
	peer.removeCompleteDeliveries(e.clock.Now())
	room := int64(e.config.maxBatchBytes())
	for _, d := range peer.deliveries {
		room -= d.piece.bytes
	}
	for room > 0 && len(peer.deliveries) < maxDeliveries && peer.awaitingArchive.Len() > 0 {
		p := e.partition(peer.awaitingArchive.Pop())
		if p == nil || p.primary == nil {
			continue
		}
		m := p.primary.member(peer.id)
		if m == nil || m.copy.loading || m.lag.IsPaused() {
			continue
		}
		if index, ok := p.replica.NeedsArchive(m.follower); ok {
			d := &delivery{partition: p, member: m, piece: p.pieceWith(index), started: e.clock.Now()}
			peer.deliveries = append(peer.deliveries, d)
			room -= d.piece.bytes
			e.loadPiece(d)
		}
	}
}

// expireDeliveries abandons blocked reads. It also removes the complete deliveries of nodes that are no longer
// followers, because a delivery keeps its partition and its file in memory.
func (e *Engine) expireDeliveries() {
	for _, id := range e.peerOrder {
		peer := e.peers[id]
		for _, d := range peer.deliveries {
			if d.state == deliveryReading && e.clock.Since(d.started) >= archiveReadTimeout {
				e.discardPieces(d.piece)
				d.end()
			}
		}
		peer.removeCompleteDeliveries(e.clock.Now())
	}
}

func (e *Engine) loadPiece(d *delivery) {
	d.member.copy.loading = true
	if d.piece.entries != nil {
		e.markReady(d, d.piece.entries)
		return
	}
	d.piece.file.tasks++
	e.startTask(&archiveRead{delivery: d})
}

func (e *Engine) markReady(d *delivery, entries []replog.Entry) {
	d.state = deliveryReady
	d.entries = entries
	e.wakePeer(d.member.peer)
}

// readyDelivery returns the oldest delivery that waits for a packet, or nil.
func (peer *peer) readyDelivery() *delivery {
	for _, d := range peer.deliveries {
		if d.state == deliveryReady {
			return d
		}
	}
	return nil
}

// appendArchivedMessage appends at most one piece to a packet.
func (e *Engine) appendArchivedMessage(b []byte, peer *peer) []byte {
	for d := peer.readyDelivery(); d != nil; d = peer.readyDelivery() {
		p, m, entries := d.partition, d.member, d.entries
		d.end()
		if !p.hasMember(m) {
			continue
		}
		if message, ok := p.replica.NextArchivedAppend(m.follower, entries); ok {
			d.state = deliverySent
			d.round = message.Round
			peer.sentCopyLast = peer.sentCopyLast || !m.follower.InSync
			e.scheduleAppend(p, m)
			return message.AppendTo(appendMessageHeader(b, p, messageAppend))
		}
	}
	return b
}

// sendWindow returns how many bytes from the log in memory may be in flight to a follower.
// The learners on one node share a window, as they do for the archive.
func (e *Engine) sendWindow(m *member) int {
	window := e.config.maxBatchBytes()
	if m.follower.Required {
		return window
	}
	return max(window/max(m.peer.learners, 1), window/maxDeliveries)
}

// delaysAck reports whether a learner applies its entries before it acknowledges them. A backlog can arrive faster
// than storage takes it. Without this backpressure, the node would drop entries and receive them again.
func (e *Engine) delaysAck(p *partition) bool {
	if e.usage.unapplied < e.config.maxProposedBytes() || p.follower.ackDue || p.applied.Index >= p.applicableIndex() {
		return false
	}
	return e.isCatchingUp(e.topology.Partitions[p.index])
}
