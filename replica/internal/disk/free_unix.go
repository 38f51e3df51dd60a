//go:build linux || darwin || freebsd

package disk

import (
	"math"

	"golang.org/x/sys/unix"
)

func (d folder) Free() int64 {
	var fs unix.Statfs_t
	if unix.Statfs(string(d), &fs) != nil || fs.Blocks == 0 {
		return math.MaxInt64
	}
	return int64(fs.Bavail) * int64(fs.Bsize) //#nosec G115 -- the size of a disk
}
