package storage

import "golang.org/x/sys/unix"

// disableHugePages keeps the unused part of a chunk from becoming resident.
func disableHugePages(chunk []byte) {
	_ = unix.Madvise(chunk, unix.MADV_NOHUGEPAGE) // fails if the kernel has no huge pages
}
