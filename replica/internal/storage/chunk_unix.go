//go:build unix

package storage

import (
	"math/bits"

	"golang.org/x/sys/unix"
)

const (
	// chunkBytes is the unit in which an sstable in memory grows. At 4 MiB, the default vm.max_map_count of Linux
	// allows 256 GiB of chunks. It is 128 KiB on 32-bit systems, where small sstables would otherwise exhaust the
	// address space.
	chunkBytes = 128 << 10 << (bits.UintSize / 64 * 5)
	// chunkCost is the resident memory for each byte of a page.
	chunkCost = 1
)

// pageBytes is the unit in which a chunk becomes resident.
var pageBytes = int64(unix.Getpagesize())

// allocateChunk returns memory outside the Go heap, for which the garbage collector keeps no headroom.
func allocateChunk() ([]byte, error) {
	chunk, err := unix.Mmap(-1, 0, chunkBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err == nil {
		disableHugePages(chunk)
	}
	return chunk, err
}

func freeChunk(chunk []byte) error { return unix.Munmap(chunk) }
