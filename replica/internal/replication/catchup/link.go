package catchup

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/replica/internal/worklist"
)

const (
	// maxDeliveries limits the pieces in flight to one node. Config.WindowBytes limits their size.
	maxDeliveries = 64
	// readTimeout is how long a delivery waits for the disk. The follower then gets a snapshot.
	readTimeout = 10 * time.Second
	// slowDeliveryTime is the duration above which a delivery shows that its link is congested.
	slowDeliveryTime = 500 * time.Millisecond
)

// Link has the copies to one node. All partitions share one window per node. That bounds the primary's memory, and the
// follower does not have to drop entries for lack of room.
type Link struct {
	tracker *Tracker
	node    string
	// copies has the follower of each local primary on this node, by partition.
	copies map[int]*Copy
	// catchingUp counts those that are learners or lagging.
	catchingUp int

	// deliveries are the pieces in flight. waiting are the partitions that need another.
	deliveries     []*delivery
	waiting        worklist.Queue
	congestedUntil uptime.Time

	totals copyTotals
	trend  copyTrend
}

type deliveryState uint8

const (
	deliveryReading deliveryState = iota // waits for the disk
	deliveryReady                        // waits for a packet
	deliverySent                         // waits for the acknowledgement
	deliveryEnded                        // has failed or is obsolete
)

// delivery is a piece on its way to a follower.
type delivery struct {
	state   deliveryState
	copy    *Copy
	piece   *piece
	started uptime.Time
	// entries is set in deliveryReady, and round in deliverySent.
	entries []replog.Entry
	round   uint64
}

func (d *delivery) markReady(entries []replog.Entry) {
	d.state = deliveryReady
	d.entries = entries
	d.copy.tail.log.env.PieceReady(d.copy.link.node)
}

func (d *delivery) end() {
	d.state = deliveryEnded
	d.entries = nil
	d.copy.isLoading = false
}

// isComplete reports whether the delivery no longer occupies the window.
func (d *delivery) isComplete() bool {
	if d.state == deliveryReading {
		return false
	}
	if d.state == deliveryEnded || d.copy.isRemoved {
		return true
	}
	f := d.copy.follower
	return d.state == deliverySent && (f.Match >= d.piece.last.Index || f.Round() != d.round || !f.IsStreaming())
}

// removeCompleteDeliveries frees the window. A slow delivery marks the link as congested for as long as it took.
// Only acknowledged ones count, so a learner that is stuck cannot delay the promotion of the others.
func (l *Link) removeCompleteDeliveries() {
	now := l.tracker.now()
	for _, d := range l.deliveries {
		if elapsed := now - d.started; elapsed > slowDeliveryTime && d.copy.follower.Match >= d.piece.last.Index {
			l.congestedUntil = max(l.congestedUntil, now+elapsed)
		}
	}
	l.deliveries = slices.DeleteFunc(l.deliveries, (*delivery).isComplete)
}

// IsCongested reports whether new entries for the node would wait behind pieces. A learner that joined the in-sync set
// now would block commits until its removal.
func (l *Link) IsCongested() bool { return len(l.deliveries) > 0 && l.tracker.now() < l.congestedUntil }

// startDeliveries fills the window.
func (l *Link) startDeliveries() {
	l.removeCompleteDeliveries()
	room := int64(l.tracker.log.config.WindowBytes)
	for _, d := range l.deliveries {
		room -= d.piece.bytes
	}
	for room > 0 && len(l.deliveries) < maxDeliveries && l.waiting.Len() > 0 {
		c := l.copies[l.waiting.Pop()]
		if c == nil || c.isLoading || c.pace.IsOutOfSpace() {
			continue
		}
		if index, ok := c.tail.replica.NeedsCatchUpLog(c.follower); ok {
			d := &delivery{copy: c, piece: c.tail.pieceWith(index), started: l.tracker.now()}
			l.deliveries = append(l.deliveries, d)
			room -= d.piece.bytes
			d.load()
		}
	}
}

func (d *delivery) load() {
	d.copy.isLoading = true
	if d.piece.entries != nil {
		d.markReady(d.piece.entries)
		return
	}
	d.piece.file.tasks++
	d.copy.tail.log.env.StartTask(&readTask{delivery: d})
}

// Tick abandons blocked reads. It also removes the complete deliveries of a node that is no longer a follower, because
// a delivery keeps its partition and its file in memory. Call it every uptime.TickInterval.
func (l *Link) Tick() {
	for _, d := range l.deliveries {
		if d.state == deliveryReading && l.tracker.now()-d.started >= readTimeout {
			discard(d.piece)
			d.end()
		}
	}
	l.removeCompleteDeliveries()
}

// readyDelivery returns the oldest delivery that waits for a packet, or nil.
func (l *Link) readyDelivery() *delivery {
	for _, d := range l.deliveries {
		if d.state == deliveryReady {
			return d
		}
	}
	return nil
}

// HasPiece reports whether NextAppend may have a message.
func (l *Link) HasPiece() bool { return l.readyDelivery() != nil }

// NextAppend returns a message with about maxBytes of one piece, or false if none is ready. The caller must send the
// message, and then call Copy.Schedule for that partition's follower on the node.
func (l *Link) NextAppend(maxBytes int) (partition int, message replog.Append, ok bool) {
	for d := l.readyDelivery(); d != nil; d = l.readyDelivery() {
		c := d.copy
		if !c.isRemoved {
			message, ok = c.tail.replica.NextCatchUpAppend(c.follower, d.entries, maxBytes)
		}
		if !ok {
			d.end()
			continue
		}
		if message.Entries[len(message.Entries)-1].Index == d.piece.last.Index {
			d.end()
			d.state = deliverySent
			d.round = message.Round
		}
		return c.tail.partition, message, true
	}
	return 0, replog.Append{}, false
}
