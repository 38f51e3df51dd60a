package lease

import (
	"time"

	"golang.org/x/sys/unix"
)

// bootTime reads CLOCK_MONOTONIC_RAW. According to clock_gettime(3) of macOS, it continues while the machine
// sleeps. Go's monotonic clock is CLOCK_UPTIME_RAW, which stops.
func bootTime() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC_RAW, &ts); err != nil {
		// macOS has had this clock since 10.12. Leases are not safe without it.
		panic("lease: CLOCK_MONOTONIC_RAW: " + err.Error())
	}
	return time.Duration(ts.Nano())
}
