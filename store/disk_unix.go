//go:build linux || darwin || freebsd

package store

import "golang.org/x/sys/unix"

// diskSpace returns the free and the total bytes of the disk that has dir, or false if they are unknown.
func diskSpace(dir string) (free, total uint64, ok bool) {
	var stat unix.Statfs_t
	if unix.Statfs(dir, &stat) != nil {
		return 0, 0, false
	}
	available := uint64(max(stat.Bavail, 0)) //nolint:unconvert // It is signed on FreeBSD.
	return available * blockBytes(&stat), stat.Blocks * blockBytes(&stat), true
}
