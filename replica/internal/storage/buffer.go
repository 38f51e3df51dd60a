package storage

import (
	"errors"
	"io"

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
		if err := f.fill(offset); err != nil {
			return f.File.ReadAt(p, offset) // The bad sector may be outside the requested range.
		}
	}
	n := copy(p, f.buffer[offset-f.start:])
	if n < len(p) {
		return f.File.ReadAt(p, offset) // The file ends too early, and reports that itself.
	}
	return n, nil
}

// fill reads the bytes at offset into the buffer. After an error the buffer is empty.
func (f *readAheadFile) fill(offset int64) error {
	if f.buffer == nil {
		f.buffer = make([]byte, fileBufferBytes)
	}
	n, err := f.File.ReadAt(f.buffer[:fileBufferBytes], offset)
	f.start = offset
	if err != nil && !errors.Is(err, io.EOF) {
		f.buffer = f.buffer[:0]
		return err
	}
	f.buffer = f.buffer[:n]
	return nil
}
