package store

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
)

const (
	// spoolMemoryBytes is how much a spool keeps in memory. Small copies and catch-ups thus never touch the disk.
	spoolMemoryBytes = 256 << 10
	// maxReserveBytes is the most that a spool leaves free on its disk, which the node's Raft log may share.
	maxReserveBytes = 64 << 20
)

var errSpoolClosed = errors.New("the copy has ended")

// spool is a queue of bytes that continues in a temporary file. Any goroutine may write, and one may read. After an
// error, it discards all writes, and reads return that error.
type spool struct {
	dir string

	// fileMu guards the next three fields, and is held during I/O. Lock it before mu.
	fileMu    sync.Mutex
	file      *os.File // has the oldest bytes, or is nil
	fileBytes int64
	readBytes int64 // the part of the file that has been read

	mu     sync.Mutex
	memory []byte // follows the file
	err    error
}

// appendFunc adds bytes in memory. It does not block. Call spill afterwards.
func (s *spool) appendFunc(extend func([]byte) []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		s.memory = extend(s.memory)
	}
}

// Write implements io.Writer.
func (s *spool) Write(b []byte) (int, error) {
	s.appendFunc(func(memory []byte) []byte { return append(memory, b...) })
	s.spill()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return 0, s.err
	}
	return len(b), nil
}

// spill moves the bytes in memory to the file, if they are too many.
func (s *spool) spill() {
	s.fileMu.Lock()
	defer s.fileMu.Unlock()
	s.mu.Lock()
	full := s.memory
	if len(full) < spoolMemoryBytes {
		s.mu.Unlock()
		return
	}
	s.memory = nil
	s.mu.Unlock()
	if err := s.writeToFile(full); err != nil {
		s.closeLocked(fmt.Errorf("keep a copy in %s: %w: make room there, or set TempDir of store.Options", s.dir, err))
	}
}

func (s *spool) writeToFile(b []byte) (err error) {
	if free, total, ok := diskSpace(s.dir); ok && free < uint64(len(b))+min(total/10, maxReserveBytes) {
		return errors.New("the disk is nearly full")
	}
	if s.file == nil {
		if s.file, err = os.CreateTemp(s.dir, "store-copy-*"); err != nil {
			return err
		}
		_ = os.Remove(s.file.Name()) // A crash then leaves nothing behind. Windows refuses this for an open file.
	}
	_, err = s.file.WriteAt(b, s.fileBytes)
	s.fileBytes += int64(len(b))
	return err
}

// Read implements io.Reader. It returns io.EOF whenever the spool is empty.
func (s *spool) Read(b []byte) (int, error) {
	s.fileMu.Lock()
	defer s.fileMu.Unlock()
	if unread := s.fileBytes - s.readBytes; unread > 0 {
		n, err := s.file.ReadAt(b[:min(int64(len(b)), unread)], s.readBytes)
		s.readBytes += int64(n)
		return n, unexpectedEOF(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return 0, s.err
	}
	if len(s.memory) == 0 {
		return 0, io.EOF
	}
	n := copy(b, s.memory)
	s.memory = s.memory[n:]
	return n, nil
}

// close frees the memory and the file. It may be called more than once.
func (s *spool) close() {
	s.fileMu.Lock()
	defer s.fileMu.Unlock()
	s.closeLocked(errSpoolClosed)
}

// closeLocked makes all later calls fail with err, unless they already fail. The caller holds fileMu.
func (s *spool) closeLocked(err error) {
	if s.file != nil {
		_ = s.file.Close() // Its content is no longer needed.
		_ = os.Remove(s.file.Name())
	}
	s.file, s.fileBytes, s.readBytes = nil, 0, 0
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.memory = nil; s.err == nil {
		s.err = err
	}
}
