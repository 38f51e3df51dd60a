package rpc

import (
	"fmt"
	"sync"
	"time"
)

const (
	segmentsPerWindow = 8
	minSegmentBytes   = 1 << 10
	maxSegmentBytes   = 512 << 10
)

// Pacer keeps the bulk traffic to one node from filling the queues of the network, where it would delay heartbeats.
// Its flows share one window. The zero value is ready for use. A Pacer and its flows may be used concurrently.
type Pacer struct {
	mu     sync.Mutex
	window window
	// busyFlows counts the flows with segments in flight, and inFlightBytes is their total.
	busyFlows, inFlightBytes int
	// sentAt is the time of the last segment, and drainAt is the start of the last drain.
	sentAt, drainAt time.Time
	// draining limits each flow to one segment, until a segment of the drain has arrived.
	draining bool
}

// Flow is the paced traffic on one connection. The receiver must acknowledge each segment, in order.
// A flow may always have one segment in flight, so a stuck connection cannot block another one.
type Flow struct {
	pacer *Pacer
	// The mutex of the pacer protects the other fields.
	changed       sync.Cond
	inFlight      []segment
	inFlightBytes int
	// limitedAt is when the flow last had to wait.
	limitedAt time.Time
	closed    bool
}

type segment struct {
	bytes  int
	sentAt time.Time
}

// WindowBytes returns how many bytes may be in flight now. The link delivers that many in about one round trip.
func (p *Pacer) WindowBytes() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.sentAt) > pathTimeout {
		return initialWindowBytes
	}
	return int(p.window.bytes)
}

// NewFlow returns a flow, which the caller must close.
func (p *Pacer) NewFlow() *Flow {
	return &Flow{pacer: p, changed: sync.Cond{L: &p.mu}}
}

// Reserve waits for room in the window, and returns the size of the segment that the caller must send now.
// The size is at most wanted, which must be positive. After Close, the error is ErrClosed.
func (f *Flow) Reserve(wanted int) (int, error) {
	p := f.pacer
	p.mu.Lock()
	defer p.mu.Unlock()
	for f.mustWait() {
		f.limitedAt = time.Now()
		f.changed.Wait()
	}
	if f.closed {
		return 0, ErrClosed
	}
	now := time.Now()
	if now.Sub(p.sentAt) > pathTimeout {
		p.window = window{bytes: initialWindowBytes}
		p.drainAt = now
	}
	p.sentAt = now
	if now.Sub(p.drainAt) > drainInterval {
		p.draining = true
		p.drainAt = now
	}
	if len(f.inFlight) == 0 {
		p.busyFlows++
	}
	size := min(max(p.share()/segmentsPerWindow, minSegmentBytes), maxSegmentBytes, wanted)
	f.inFlight = append(f.inFlight, segment{bytes: size, sentAt: now})
	f.inFlightBytes += size
	p.inFlightBytes += size
	return size, nil
}

// share returns the bytes that each busy flow may have in flight.
func (p *Pacer) share() int { return int(p.window.bytes) / p.busyFlows }

func (f *Flow) mustWait() bool {
	if len(f.inFlight) == 0 {
		return false
	}
	p := f.pacer
	return p.draining || f.inFlightBytes >= p.share() || p.inFlightBytes >= int(p.window.bytes)
}

// Acknowledge records that the oldest segment has arrived. The error is ErrProtocol if none is in flight.
func (f *Flow) Acknowledge() error {
	p := f.pacer
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(f.inFlight) == 0 {
		return fmt.Errorf("%w: it acknowledged a segment that is not in flight", ErrProtocol)
	}
	oldest := f.inFlight[0]
	f.inFlight = f.inFlight[1:]
	f.inFlightBytes -= oldest.bytes
	p.inFlightBytes -= oldest.bytes
	if len(f.inFlight) == 0 {
		p.busyFlows--
	}
	if oldest.sentAt.After(p.drainAt) {
		p.draining = false
	}
	now := time.Now()
	p.window = p.window.after(ackSample{
		at: now, rtt: now.Sub(oldest.sentAt), bytes: oldest.bytes, limited: !f.limitedAt.Before(oldest.sentAt),
	})
	f.changed.Broadcast()
	return nil
}

// Close releases the flow's share of the window, and ends Reserve. It may be called more than once.
func (f *Flow) Close() {
	f.pacer.mu.Lock()
	defer f.pacer.mu.Unlock()
	if len(f.inFlight) > 0 {
		f.pacer.busyFlows--
		f.pacer.inFlightBytes -= f.inFlightBytes
	}
	f.inFlight = nil
	f.closed = true
	f.changed.Broadcast()
}
