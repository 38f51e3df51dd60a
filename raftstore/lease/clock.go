package lease

import (
	"runtime"
	"time"
)

// Clock measures lease time. Now may be called concurrently.
type Clock interface {
	// Now returns the time since an arbitrary fixed point. It never decreases, and it keeps advancing
	// while the machine is suspended.
	Now() time.Duration
}

// BootClock returns the system clock for leases. On Linux, macOS and Windows it includes time
// spent suspended. Elsewhere it is Go's monotonic clock, which on most systems stops during a suspend.
func BootClock() Clock { return bootClock{} }

type bootClock struct{}

func (bootClock) Now() time.Duration { return bootTime() }

// windowsTick is the default interval of Windows' timer interrupt, which advances its clocks.
const windowsTick = time.Second / 64

// tickOf returns how far a reading of the clock may lag. It is 0 for a clock that is precise to microseconds.
func tickOf(clock Clock) time.Duration {
	if _, ok := clock.(bootClock); ok && runtime.GOOS == "windows" {
		return windowsTick
	}
	return 0
}

// shortestLease returns the shortest lease that is safe with clocks that advance in ticks. The holder may notice the
// end of its lease one tick late, and the leader may underestimate the delay of the request by another. The expiry
// bound allows a quarter of the lease, so five ticks of each clock leave some of that for drift.
func shortestLease(tick time.Duration) time.Duration { return 2 * 5 * tick }

// maxClockGap is how far the wall clock and the monotonic clock may diverge during a lease.
// A larger gap means that the machine was suspended or that its wall clock was set.
const maxClockGap = time.Millisecond

// window lets Valid check a lease with time.Now, because reading the boot clock takes a system
// call. Go's monotonic clock stops while the machine is suspended, but the wall clock keeps
// running. A window therefore trusts time.Now only while the two agree. It is immutable.
type window struct {
	lease     Lease
	start     time.Time     // when the window was created; only its monotonic reading counts
	startWall int64         // the wall clock at start, in Unix nanoseconds
	remaining time.Duration // length of the window; 0 if the lease does not use the boot clock
}

// newWindow returns the window of a lease that is measured by clock.
func newWindow(lease Lease, clock Clock) *window {
	if _, ok := clock.(bootClock); !ok {
		return &window{lease: lease}
	}
	// Read time.Now before the boot clock. A delay between the two reads then only shortens the window.
	start := time.Now()
	// The window also ends maxClockGap early, because covers overlooks a suspend that is shorter than that.
	remaining := lease.Until - clock.Now() - maxClockGap
	return &window{lease: lease, start: start, startWall: start.UnixNano(), remaining: remaining}
}

// holds reports whether the lease is valid now for the registration. A nil window holds no lease.
// Whenever time.Now cannot prove that the lease is valid, clock decides.
func (w *window) holds(registration uint64, clock Clock) bool {
	if w == nil || registration != w.lease.Registration || registration == 0 {
		return false
	}
	if w.remaining > 0 {
		now := time.Now()
		if w.covers(now.Sub(w.start), time.Duration(now.UnixNano()-w.startWall)) {
			return true
		}
	}
	return w.lease.Holds(registration, clock.Now())
}

// covers reports whether the lease is certainly valid, given the time since start on the
// monotonic clock and on the wall clock.
func (w *window) covers(monotonic, wall time.Duration) bool {
	return monotonic >= 0 && monotonic < w.remaining && (wall-monotonic).Abs() < maxClockGap
}
