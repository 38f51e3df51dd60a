package lease

import "time"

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
