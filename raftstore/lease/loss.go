package lease

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Under packet loss, TCP can stall the stream of a healthy node for longer than its lease. The node then stops serving
// until its next grant, but a failover would only move its roles to nodes on the same network. While the pongs of
// several nodes look retransmitted, the leader therefore waits lossGrace longer before it reports a lease as ended.
// A longer wait is always safe.
//
// lossMemory and lossGrace shrink with the lease, although TCP's retransmission timeout of 200 ms does not. They still
// cover it: a pong that is retransmissionDelay late makes the lease last at least 135 ms, and the grace is then 337 ms.
// The grace falls with the lease once the pongs are punctual again.
const (
	// retransmissionDelay is how much longer than usual a pong takes to look retransmitted. The earliest retransmission
	// follows the next ping, which is 50 ms later with the default lease. The delay does not shrink with the lease,
	// because a busy machine delays many pongs by a few milliseconds. The lease duration adapts to those.
	retransmissionDelay = 45 * time.Millisecond
	// lossMemory is how long a delayed pong counts.
	lossMemory = 5 * time.Second
	lossGrace  = time.Second
)

// lossDetector recognizes packet loss that affects more than one node. It does no I/O and reads no clock.
type lossDetector struct {
	node       string        // UUID of the node with the last delayed pong, or ""
	delayedAt  time.Duration // when that pong arrived
	lossyUntil time.Duration
}

// recordDelay records a delayed pong. Pongs that arrive together show a pause of the leader, and count only once.
func (d *lossDetector) recordDelay(node string, lease, now time.Duration) {
	if d.node != "" && d.node != node && now-d.delayedAt >= retransmissionDelay {
		d.lossyUntil = d.delayedAt + fsm.ScaleToLease(lossMemory, lease)
	}
	d.node = node
	d.delayedAt = now
}

// DetectLoss examines the pong that HandlePong has just recorded.
func (g *granter) DetectLoss(from Incarnation, now time.Duration) {
	h := g.holders[from]
	if h == nil || h.ended || h.lastRequest.arrived != now {
		return // The pong has requested no lease, so it has no round-trip time.
	}
	if h.rtts[0]-slices.Min(h.rtts[:]) >= retransmissionDelay {
		g.loss.recordDelay(from.UUID, g.announced, now)
	}
}

// grace returns how much longer the leader waits for a node that has sent nothing since the given request.
func (d *lossDetector) grace(last request, lease time.Duration) time.Duration {
	if last.number != 0 && last.arrived < d.lossyUntil {
		return fsm.ScaleToLease(lossGrace, lease)
	}
	return 0
}
