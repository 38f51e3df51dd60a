package wal

import "sync"

const (
	// zeroChunkBytes is how much a zeroer writes at a time. It is a multiple of every common block size.
	zeroChunkBytes = 256 << 10
	// initialZeroBytes is how much of a new segment is written when it is created.
	initialZeroBytes = 2 * zeroChunkBytes
)

// zeroer writes zeros ahead of the batches during the first use of a segment.
//
// The first write to a preallocated block also has to sync the file system's metadata, which would slow down every
// batch. Writing the whole log when it is created would delay the start of a node instead.
//
// A new segment therefore starts with only 512 KiB written. When the batches pass 256 KiB, the zeroer writes the range
// from 512 to 768 KiB in the background, and so it stays one chunk ahead.
//
// The zero value of zeroer does nothing. Only one goroutine may call its methods.
type zeroer struct {
	write func(offset, length int64) error
	// The range from next to end holds no batch, and is not known to be written.
	next, end int64
	// done is closed when the chunk at next is written. It is nil if no chunk is in flight.
	done    chan struct{}
	writers sync.WaitGroup
}

// enableZeroing assigns the rest of the segment to its zeroer. The segment's batches end at used.
func (s *segment) enableZeroing(dir directory, used int64) {
	name := s.name
	s.zeroer.write = func(offset, length int64) error { return dir.zero(name, offset, length) }
	s.zeroer.next = max(initialZeroBytes, roundUpToChunk(used))
	s.zeroer.end = s.size
}

func roundUpToChunk(offset int64) int64 {
	return (offset + zeroChunkBytes - 1) / zeroChunkBytes * zeroChunkBytes
}

// reserve must precede every write to the segment. When it returns, z will never overwrite the given range.
func (z *zeroer) reserve(offset, length int64) {
	end := offset + length
	if end > z.next {
		z.writers.Wait()
	}
	select {
	case <-z.done:
		z.done = nil
		z.next += zeroChunkBytes
	default:
	}
	z.next = max(z.next, roundUpToChunk(end))
	// For a large batch, writing the blocks twice costs more than syncing the metadata.
	if z.done != nil || z.next >= z.end || z.next-end >= zeroChunkBytes || length >= zeroChunkBytes {
		return
	}
	done := make(chan struct{})
	z.done = done
	chunkOffset, chunkLength := z.next, min(zeroChunkBytes, z.end-z.next)
	z.writers.Go(func() {
		defer close(done)
		_ = z.write(chunkOffset, chunkLength) // If the disk has failed, the write of a batch reports that.
	})
}
