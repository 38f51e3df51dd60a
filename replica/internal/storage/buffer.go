package storage

import (
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// fileBufferBytes is the size of the writes and sequential reads of an sstable. Pebble itself makes a system call for
// every 4 KiB. In a profile, these calls took more than half of the CPU time of flushes and compactions.
const fileBufferBytes = 256 << 10

// readAheadFile is an sstable that pebble has opened for sequential reads. Pebble opens such a file for one iterator,
// so the calls are not concurrent.
type readAheadFile struct {
	vfs.File
	// buffer holds the bytes of the file that begin at start.
	buffer []byte
	start  int64
}

func newReadAheadFile(file vfs.File) vfs.File { return &readAheadFile{File: file} }

func (f *readAheadFile) ReadAt(p []byte, offset int64) (int, error) {
	if len(p) >= fileBufferBytes {
		return f.File.ReadAt(p, offset)
	}
	if offset < f.start || offset+int64(len(p)) > f.start+int64(len(f.buffer)) {
		f.buffer = slices.Grow(f.buffer[:0], fileBufferBytes)
		n, _ := f.File.ReadAt(f.buffer[:fileBufferBytes], offset) // The first n bytes are valid even after an error.
		f.start, f.buffer = offset, f.buffer[:n]
	}
	n := copy(p, f.buffer[offset-f.start:])
	if n < len(p) {
		// The file ends too early, and reports that itself, or it has a bad sector, which may be outside of p.
		return f.File.ReadAt(p, offset)
	}
	return n, nil
}
