//go:build darwin || freebsd

package store

import "golang.org/x/sys/unix"

// blockBytes returns the unit of the block counts in stat.
func blockBytes(stat *unix.Statfs_t) uint64 {
	return uint64(stat.Bsize) //nolint:unconvert // It has 32 bits on macOS.
}
