package store

import "golang.org/x/sys/unix"

// blockBytes returns the unit of the block counts in stat. On Linux, Bsize is only the best size for a transfer.
// A FUSE file system, for example, can set the two separately.
func blockBytes(stat *unix.Statfs_t) uint64 {
	return uint64(stat.Frsize) //#nosec G115 -- a size is positive
}
