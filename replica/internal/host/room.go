package host

import (
	"fmt"
	"time"
)

// waitUpTo is the part of LogSize that changes may have which wait for replicas, before each
// partition is held to its share of that.
const waitUpTo = 16

// BusyError is ErrBusy, and when to come again.
type BusyError struct{ After time.Duration }

func (b BusyError) Error() string { return fmt.Sprintf("%v: try again in %v", ErrBusy, b.After) }

func (b BusyError) Unwrap() error { return ErrBusy }

// crowded reports whether too much of a partition waits for replicas. The caller holds the lock.
func (p *partition) crowded() bool {
	room := p.h.c.LogSize / waitUpTo
	return p.log.Last().Index-p.applied > maxUnderWay || p.h.waits.Load() > int64(room) && p.waits > p.h.share(room)
}

// busySince has callers stay away the longer, the longer the oldest of them has waited.
func busySince(oldest time.Time) error {
	return BusyError{min(time.Since(oldest)/2, look).Round(time.Millisecond)}
}

// takes reports whether this copy can follow its primary by entries of that weight, and counts
// them if its worker has others to apply first. The caller holds the lock.
func (p *partition) takes(weight int) bool {
	if p.h.store != nil && (p.unsaved != nil || !p.h.store.takes()) {
		return false
	}
	if p.worker.state == idle {
		return true
	}
	if room := p.h.c.LogSize / waitUpTo; p.h.backlog.Load() > int64(room) && p.worker.backlog > p.h.share(room) {
		p.overrun = true
		return false
	}
	p.worker.backlog += weight
	p.h.backlog.Add(int64(weight))
	return true
}

// wait takes note of how much waits now. The caller holds the lock.
func (p *partition) wait(weight int) {
	if weight = max(0, weight); weight != p.waits {
		p.h.waits.Add(int64(weight - p.waits))
		p.waits = weight
	}
}
