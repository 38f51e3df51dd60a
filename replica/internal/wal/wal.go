// Package wal implements a node's write-ahead log of opaque batches.
//
// The log consists of two preallocated segment files that it uses alternately, so it never needs more disk space.
// Suppose that it has 64 MiB, so that each segment has 32 MiB. Append writes batches to the first segment until one no
// longer fits. The caller then passes that batch to Rotate, which continues in the second. The next Rotate overwrites
// the first segment, so the caller must have made its contents durable elsewhere by then. Open replays both.
//
// A segment starts with a header sector. Batches follow, and each starts on a sector boundary, so a write never
// touches a sector that holds an earlier batch. The log assumes that the disk writes a sector atomically. For
// example, a first batch of 1,000 bytes and its header take two sectors of 512 bytes, from offset 512 to 1,536.
//
//	segment header: magic (8) | version (4) | size (8) | generation (8) | ID (8) | previous end (8) | CRC (4)
//	batch:          segment ID (8) | length (4) | CRC (4) | data | padding
//
// Integers are little-endian. The CRC of a batch also covers its generation and its offset.
//
// The log writes a batch only after the previous one is durable. An invalid batch is therefore a torn write if it
// is the last one, and damage if another batch follows. See end.go for damage to the last batch.
package wal

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"unsafe"
)

var (
	// ErrDamaged means that the log lost data that was durable.
	ErrDamaged = errors.New("the write-ahead log is damaged")
	// ErrTooLarge means that a batch does not fit. The log is unchanged and remains usable.
	ErrTooLarge = errors.New("the batch does not fit in the log segment")
)

const (
	minSize         = 4 * sectorSize
	maxSize         = 4 << 30 // keeps the length of a batch within an int32
	maxKeptBuffer   = 8 << 20
	bufferAlignment = 4096 // direct I/O needs aligned memory
)

// Log is an open write-ahead log. It is not safe for concurrent use.
// After an I/O error, Append and Rotate always return that error.
type Log struct {
	current, older segment
	end            int64 // the offset of the next batch in the current segment
	endFile        *endFile
	newID          func() uint64
	buffer         []byte
	err            error
}

// Open opens the log in dir and passes every batch to replay, oldest first. The batch is valid only during the call.
// Open drops a torn last batch. It stops at the first error from replay and returns it.
//
// If dir holds no log, Open creates one that occupies size bytes, between 2 KiB and 4 GiB. An existing log keeps its
// size. The log also owns the file dir+".end". A nil logger discards messages.
//
// Open changes nothing if it returns version.ErrIncompatible or ErrDamaged.
// It may replay batches before it finds damage.
func Open(dir string, size int64, logger *slog.Logger, replay func(batch []byte) error) (*Log, error) {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	log, err := open(&osDirectory{path: dir, logger: logger}, newEndFile(dir, logger), size, randomID, replay)
	if err != nil {
		return nil, fmt.Errorf("open the log in %s: %w", dir, err)
	}
	return log, nil
}

// SegmentNames returns the names of the files in its directory that an open log writes to.
func SegmentNames() [2]string { return segmentNames }

// CheckExists returns ErrDamaged if dir holds no log, so that Open would create one.
func CheckExists(dir string) error {
	path := filepath.Join(dir, segmentNames[0])
	_, err := os.Stat(path)
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: %s is missing", ErrDamaged, path)
	}
	return err
}

// CreateSparse creates a log in dir unless there is one, without allocating its space. It is for tests, which
// create many logs and write little. Writes to such a log are slower, and fail on a full disk.
func CreateSparse(dir string, size int64) error {
	return ensureSegments(&osDirectory{path: dir, sparse: true}, size, randomID)
}

func open(dir directory, end *endFile, size int64, newID func() uint64, replay func([]byte) error) (*Log, error) {
	existed, err := dir.exists(segmentNames[0])
	if err != nil {
		return nil, err
	}
	if err := ensureSegments(dir, size, newID); err != nil {
		return nil, err
	}
	l := &Log{newID: newID, endFile: end, end: sectorSize}
	err = errors.Join(l.current.open(dir, segmentNames[0]), l.older.open(dir, segmentNames[1]))
	if err == nil && existed {
		err = l.load(replay)
	}
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	// Generations 1 and 2 are the first uses of the two segments.
	if l.current.generation == 1 {
		l.older.enableZeroing(dir, sectorSize)
	}
	if l.current.generation <= 2 {
		l.current.enableZeroing(dir, l.end)
	}
	return l, nil
}

func randomID() uint64 {
	var id [8]byte
	_, _ = rand.Read(id[:]) // It never fails.
	return binary.LittleEndian.Uint64(id[:])
}

// ensureSegments creates the log if it does not exist. It completes both segments under temporary names before it
// renames either, so an interrupted creation never looks like a lost segment.
func ensureSegments(dir directory, size int64, newID func() uint64) error {
	first, second := segmentNames[0], segmentNames[1]
	present := make(map[string]bool)
	for _, name := range []string{first, second, second + temporarySuffix} {
		exists, err := dir.exists(name)
		if err != nil {
			return err
		}
		present[name] = exists
	}
	switch {
	case present[first] && present[second]:
		return nil
	case present[first] && present[second+temporarySuffix]:
		return dir.rename(second+temporarySuffix, second)
	case present[first] || present[second]:
		return fmt.Errorf("%w: one of the files %s and %s is missing", ErrDamaged, first, second)
	case size < minSize || size > maxSize:
		return fmt.Errorf("the size is %d bytes; use %d to %d", size, minSize, int64(maxSize))
	}
	segmentSize := size / 2 / sectorSize * sectorSize
	headers := [2]header{{size: segmentSize, generation: 1, id: newID()}, {size: segmentSize}}
	for i, name := range segmentNames {
		sector := make([]byte, sectorSize)
		headers[i].encode(sector)
		if err := dir.create(name+temporarySuffix, sector, segmentSize); err != nil {
			return fmt.Errorf("allocate %d bytes: %w", size, err)
		}
	}
	if err := dir.rename(first+temporarySuffix, first); err != nil {
		return err
	}
	return dir.rename(second+temporarySuffix, second)
}

// load replays both segments, and finds the end of the log.
func (l *Log) load(replay func([]byte) error) error {
	if l.current.generation < l.older.generation {
		l.current, l.older = l.older, l.current
	}
	hasOlder := l.older.generation != unused
	if l.current.generation == unused || hasOlder && l.older.generation+1 != l.current.generation {
		return fmt.Errorf("%w: the segments have generations %d and %d",
			ErrDamaged, l.older.generation, l.current.generation)
	}
	if hasOlder {
		end, _, err := l.older.scan(replay)
		if err != nil {
			return err
		}
		if end != l.current.previousEnd {
			return l.older.damagedAt(end)
		}
	}
	end, torn, err := l.current.scan(replay)
	if err != nil {
		return err
	}
	if l.current.generation > 1 && end == sectorSize {
		return l.current.damagedAt(end) // Rotate made the first batch durable before the header.
	}
	if err := l.endFile.check(&l.current, end); err != nil {
		return err
	}
	l.end = end
	if torn {
		// Erase the start of the torn batch. Otherwise a later torn write could supply its missing sectors.
		sector := l.scratch(sectorSize)
		clear(sector)
		return l.write(&l.current, sector, end)
	}
	return nil
}

// Remaining returns the size in bytes of the largest batch that Append accepts.
// It returns 0 if the segment is full. Then even an empty batch does not fit.
func (l *Log) Remaining() int {
	return int(max(0, l.current.size-l.end-batchHeaderSize))
}

// SegmentBytes returns the size in bytes of the largest batch that Rotate accepts.
func (l *Log) SegmentBytes() int {
	return int(l.current.size - sectorSize - batchHeaderSize)
}

// Append adds batch to the current segment and returns when it is durable. It does not retain batch.
// It returns ErrTooLarge if batch does not fit.
func (l *Log) Append(batch []byte) error {
	if l.err != nil {
		return l.err
	}
	size := paddedSize(int64(len(batch)))
	if l.end+size > l.current.size {
		return fmt.Errorf("%w: it has %d bytes and %d remain", ErrTooLarge, len(batch), l.Remaining())
	}
	if err := l.writeBatch(&l.current, batch, l.end); err != nil {
		return err
	}
	l.end += size
	l.endFile.advance(l.current.position(l.end))
	return nil
}

// Rotate discards the older segment and reuses it as the current one, with batch as its first batch. It returns when
// batch is durable, and does not retain it. It returns ErrTooLarge if batch exceeds SegmentBytes.
//
// After a crash during Rotate, Open replays the previous current segment, followed by all of batch or none of it.
// The discarded segment is either replayed completely or not at all.
func (l *Log) Rotate(batch []byte) error {
	if l.err != nil {
		return l.err
	}
	if len(batch) > l.SegmentBytes() {
		return fmt.Errorf("%w: it has %d bytes and a segment holds %d", ErrTooLarge, len(batch), l.SegmentBytes())
	}
	// Mark the segment as unused first, so that Open never reads half-overwritten contents.
	next := &l.older
	next.header = header{size: next.size}
	if err := l.writeHeader(next); err != nil {
		return err
	}
	next.header = header{size: next.size, generation: l.current.generation + 1, id: l.newID(), previousEnd: l.end}
	if err := l.writeBatch(next, batch, sectorSize); err != nil {
		return err
	}
	if err := l.writeHeader(next); err != nil {
		return err
	}
	l.current, l.older = l.older, l.current
	l.end = sectorSize + paddedSize(int64(len(batch)))
	l.endFile.advance(l.current.position(l.end))
	return nil
}

// Close closes the files. Append and Rotate then return os.ErrClosed. A second Close does nothing.
func (l *Log) Close() error {
	l.err = os.ErrClosed
	l.endFile.close()
	return errors.Join(l.current.close(), l.older.close())
}

func (l *Log) writeHeader(s *segment) error {
	sector := l.scratch(sectorSize)
	s.encode(sector)
	return l.write(s, sector, 0)
}

func (l *Log) writeBatch(s *segment, batch []byte, offset int64) error {
	sectors := l.scratch(int(paddedSize(int64(len(batch)))))
	s.encodeBatch(sectors, batch, offset)
	return l.write(s, sectors, offset)
}

func (l *Log) write(s *segment, sectors []byte, offset int64) error {
	s.zeroer.reserve(offset, int64(len(sectors)))
	if err := s.file.writeDurably(sectors, offset); err != nil {
		l.err = fmt.Errorf("write the log: %w", err)
	}
	if len(l.buffer) > maxKeptBuffer {
		l.buffer = nil
	}
	return l.err
}

// scratch returns size bytes of aligned memory with arbitrary contents. They are valid until the next call.
func (l *Log) scratch(size int) []byte {
	if size > len(l.buffer) {
		memory := make([]byte, size+size/4+bufferAlignment)
		address := uintptr(unsafe.Pointer(&memory[0])) //#nosec G103 -- only reads the address
		l.buffer = memory[-address%bufferAlignment:]
	}
	return l.buffer[:size]
}
