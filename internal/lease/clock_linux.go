package lease

import (
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// bootTime is a system call, of about 200 ns: Go's own monotonic clock is
// cheaper and stops while the machine is suspended. It never blocks, so Go's
// scheduler need not hear of it, which would wake its monitor thread after every
// pause.
func bootTime() time.Duration {
	var ts unix.Timespec
	//#nosec G103 -- written before the call returns
	if _, _, err := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&ts)),
		0); err != 0 {
		// It exists since Linux 2.6.39; without it no lease could be counted.
		panic("lease: CLOCK_BOOTTIME: " + err.Error())
	}
	return time.Duration(ts.Nano())
}
