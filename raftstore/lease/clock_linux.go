package lease

import (
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// bootTime reads CLOCK_BOOTTIME, which takes about 200 ns. Go's monotonic clock is cheaper, but it
// stops while the machine is suspended. The call never blocks, so it uses RawSyscall, which avoids
// waking the runtime's sysmon thread.
func bootTime() time.Duration {
	var ts unix.Timespec
	// #nosec G103 -- the kernel writes ts before the call returns
	_, _, errno := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&ts)), 0)
	if errno != 0 {
		// Linux has had this clock since 2.6.39. Leases are not safe without it.
		panic("lease: CLOCK_BOOTTIME: " + errno.Error())
	}
	return time.Duration(ts.Nano())
}
