//go:build unix

package fstree

import (
	"io/fs"
	"syscall"
)

// StoredBytes returns the length of a file, or its space on disk if that is less, as it is for a sparse file.
func StoredBytes(info fs.FileInfo) int64 {
	const blockBytes = 512 // The unit of st_blocks does not depend on the file system; see stat(2).
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return min(info.Size(), stat.Blocks*blockBytes)
	}
	return info.Size()
}
