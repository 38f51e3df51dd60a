package wal

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// The segments cannot reveal damage to their last batch, or that they are an older copy. The log therefore records
// its end in a file next to its directory, and Open refuses segments that end earlier.
//
// Suppose that batches 1 to 50 are durable, and that batch 50 goes bad while the node is down. It looks like a write
// that a crash has torn, so Open would drop it, although a client was told that it is safe. The file says that the log
// had reached the end of batch 50, and Open returns ErrDamaged. The log writes the file at most every 100 ms, so it may
// not cover the last batches before a crash.
//
// Invariant: the file holds only a position that was already durable. A lost, torn or outdated file thus weakens the
// check but never fails it. The log writes the file in the background, never syncs it, and ignores errors.

const (
	// endRecordInterval is the minimum time between two writes of the file.
	endRecordInterval = 100 * time.Millisecond
	// sectorBits is enough for the number of sectors in the largest segment.
	sectorBits = 23
)

// position is a generation followed by a sector number of sectorBits. It grows with every batch.
type position uint64

func (s *segment) position(offset int64) position {
	return position(s.generation<<sectorBits | uint64(offset/sectorSize)) //#nosec G115 -- not negative
}

// encode returns the position and its CRC.
func (p position) encode() []byte {
	b := binary.LittleEndian.AppendUint64(nil, uint64(p))
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// endFile records the end of a log. Only one goroutine may call its methods. A nil *endFile does nothing.
type endFile struct {
	path    string
	logger  *slog.Logger
	latest  atomic.Uint64 // a position
	changed chan struct{}
	stop    context.CancelFunc // nil until the writer has started
	writer  sync.WaitGroup
}

func newEndFile(dir string, logger *slog.Logger) *endFile {
	return &endFile{path: filepath.Clean(dir) + ".end", logger: logger, changed: make(chan struct{}, 1)}
}

// check returns ErrDamaged if the log has been longer than offset end of segment s.
func (f *endFile) check(s *segment, end int64) error {
	if f == nil || f.read() <= s.position(end) {
		return nil
	}
	return fmt.Errorf("%w: %s has lost the batches from offset %d (to continue without those writes, delete %s)",
		ErrDamaged, s.name, end, f.path)
}

// read returns the recorded position, or 0 if there is no valid one.
func (f *endFile) read() position {
	content, err := os.ReadFile(f.path)
	if err != nil || len(content) < 8 {
		return 0
	}
	recorded := position(binary.LittleEndian.Uint64(content))
	if !slices.Equal(content, recorded.encode()) {
		return 0
	}
	return recorded
}

// advance schedules the record of a durable position. It does not block.
func (f *endFile) advance(end position) {
	if f == nil {
		return
	}
	f.latest.Store(uint64(end))
	wakeup.Signal(f.changed)
	if f.stop == nil {
		ctx, stop := context.WithCancel(context.Background())
		f.stop = stop
		f.writer.Go(func() { f.writeChanges(ctx) })
	}
}

// close records the latest position, and stops the writer.
func (f *endFile) close() {
	if f != nil && f.stop != nil {
		f.stop()
		f.writer.Wait()
	}
}

func (f *endFile) writeChanges(ctx context.Context) {
	for wakeup.Wait(ctx, f.changed) {
		f.write()
		wakeup.Sleep(ctx, endRecordInterval)
	}
	f.write()
}

// write overwrites the file in place, which needs no free space on most file systems.
func (f *endFile) write() {
	file, err := os.OpenFile(f.path, os.O_WRONLY|os.O_CREATE, 0o600) //#nosec G703 -- the operator chooses the path
	if err == nil {
		_, err = file.Write(position(f.latest.Load()).encode())
		err = errors.Join(err, file.Close())
	}
	if err != nil {
		f.logger.Debug("cannot record the end of the table log", "error", err)
	}
}
