//go:build unix

package connlimit

import (
	"math"
	"syscall"
)

// fileLimit returns the current limit on open files of this process.
// It returns math.MaxInt if it cannot read the limit.
func fileLimit() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return math.MaxInt
	}
	return int(min(uint64(limit.Cur), math.MaxInt32)) //#nosec G115 -- min caps the value at MaxInt32
}
