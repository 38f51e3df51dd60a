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

// busy has callers stay away the longer, the longer the oldest change has waited. The caller holds
// the lock.
func (p *partition) busy() error {
	return BusyError{min(time.Since(p.since)/2, look).Round(time.Millisecond)}
}

// wait takes note of how much waits now. The caller holds the lock.
func (p *partition) wait(weight int) {
	if weight = max(0, weight); weight != p.waits {
		p.h.waits.Add(int64(weight - p.waits))
		p.waits = weight
	}
}
