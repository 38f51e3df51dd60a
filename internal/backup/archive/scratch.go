package archive

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log"
	"math"
	"os"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

const (
	// scratchMemoryBytes is the size of a memtable, of which a scratch has up to two, and that of its cache.
	scratchMemoryBytes = 8 << 20
	// memtableEntryBytes exceeds what a memtable needs for an entry on average, besides its key and its value.
	memtableEntryBytes = 100
)

// scratch keeps the last change of each key in a temporary directory, so that memory does not depend on their number.
type scratch struct {
	dir string
	db  *pebble.DB
	// healthy ends with the first error of a flush or a compaction.
	healthy context.Context
	// flushed is closed at the end of the last flush, and is nil before the first. unflushed counts the bytes since.
	flushed   <-chan struct{}
	unflushed int
	// key and value are buffers.
	key, value []byte
}

// storedChange is a change with its place in a log.
type storedChange struct {
	tablebackup.Change
	partition int
	// index and clock are as in tablebackup.LogEntry.
	index uint64
	clock time.Duration
}

// rowAt returns the row of a put as it is when its partition's clock has another value, or false if it has expired.
func rowAt(row tablebackup.Entry, written, now time.Duration) (tablebackup.Entry, bool) {
	if row.Remaining == 0 || row.Deadline != 0 { // The restore compares a deadline with the wall clock.
		return row, true
	}
	left := row.Remaining - (now - written)
	row.Remaining = max(left, 1)
	return row, left > 0
}

// scratchLogger drops pebble's reports of its routine work.
type scratchLogger struct{ dir string }

func (scratchLogger) Infof(string, ...any)  {}
func (scratchLogger) Errorf(string, ...any) {} // EventListener.BackgroundError gets those that matter.

// Fatalf must not return. pebble calls it if it cannot write its manifest.
func (l scratchLogger) Fatalf(format string, args ...any) {
	_ = os.RemoveAll(l.dir)
	log.New(os.Stderr, "clusterkit: ", 0).Fatal(ExplainTemporaryFile(fmt.Errorf(format, args...)))
}

// openScratch returns an empty scratch. The caller must call close after success.
func openScratch() (*scratch, error) {
	dir, err := os.MkdirTemp("", "clusterkit-archive-")
	if err != nil {
		return nil, ExplainTemporaryFile(err)
	}
	return openScratchIn(vfs.Default, dir)
}

func openScratchIn(fs vfs.FS, dir string) (_ *scratch, err error) {
	s := &scratch{dir: dir}
	var fail context.CancelCauseFunc
	s.healthy, fail = context.WithCancelCause(context.Background())
	options := &pebble.Options{
		FS: fs, DisableWAL: true, MemTableSize: scratchMemoryBytes, CacheSize: 3 * scratchMemoryBytes,
		FormatMajorVersion: pebble.FormatNewest, Logger: scratchLogger{dir: dir},
		EventListener: &pebble.EventListener{BackgroundError: fail},
		// pebble would block a write forever while it retries a flush to a full disk, so put waits for flushes itself.
		MemTableStopWritesThreshold: math.MaxInt16, L0StopWritesThreshold: math.MaxInt16,
	}
	options.Levels[0].FilterPolicy = bloom.FilterPolicy(10) // Most rows of a backup have no change.
	if s.db, err = pebble.Open(dir, options); err != nil {
		return nil, errors.Join(ExplainTemporaryFile(err), os.RemoveAll(dir))
	}
	return s, nil
}

// ExplainTemporaryFile adds the fix to the error of a temporary file. It returns nil for nil.
func ExplainTemporaryFile(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("a temporary file has failed (%w): set TMPDIR to a directory with room for the data", err)
}

func (s *scratch) close() {
	_ = s.db.Close() // Nothing reads it again.
	_ = os.RemoveAll(s.dir)
}

// put replaces the change of the same row. The commands of a state machine are all kept.
func (s *scratch) put(c storedChange) error {
	s.key = append(append(append(s.key[:0], c.Table...), 0), c.Key...)
	if c.Kind == tablebackup.ChangeCommand {
		s.key = binary.BigEndian.AppendUint32(s.key, uint32(c.partition)) //#nosec G115 -- see maxPartitions
		s.key = binary.BigEndian.AppendUint64(s.key, c.Revision)
	}
	var packer tablebackup.LogPacker
	c.Table, c.Key = "", nil
	packer.Add(c.index, c.clock, c.Change)
	s.value = binary.BigEndian.AppendUint32(s.value[:0], uint32(c.partition)) //#nosec G115 -- as above
	s.value = append(s.value, packer.Bytes()...)
	err := s.db.Set(s.key, s.value, pebble.NoSync)
	if s.unflushed += len(s.key) + len(s.value) + memtableEntryBytes; err == nil && s.unflushed >= scratchMemoryBytes {
		err = s.startFlush()
	}
	return ExplainTemporaryFile(err)
}

// startFlush waits for the previous flush, which bounds the memory, and starts the next.
func (s *scratch) startFlush() (err error) {
	if s.flushed != nil {
		select {
		case <-s.flushed:
		case <-s.healthy.Done():
		}
	}
	if err := context.Cause(s.healthy); err != nil {
		return err
	}
	s.flushed, err = s.db.AsyncFlush()
	s.unflushed = 0
	return err
}

// get returns the last change of a row, or a zero one. The caller owns it.
func (s *scratch) get(table string, key []byte) (storedChange, error) {
	s.key = append(append(append(s.key[:0], table...), 0), key...)
	value, closer, err := s.db.Get(s.key)
	if errors.Is(err, pebble.ErrNotFound) {
		return storedChange{}, nil
	} else if err != nil {
		return storedChange{}, ExplainTemporaryFile(err)
	}
	c := decodeStored(bytes.Clone(value))
	c.Table, c.Key = table, key
	return c, closer.Close()
}

// each calls visit for the changes of a table until an error. Commands are ordered by partition, and then by index.
// The change is valid only during the call.
func (s *scratch) each(table string, visit func(storedChange) error) error {
	prefix := append([]byte(table), 0)
	iterator, err := s.db.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: append([]byte(table), 1)})
	if err != nil {
		return ExplainTemporaryFile(err)
	}
	for valid := iterator.First(); valid && err == nil; valid = iterator.Next() {
		c := decodeStored(iterator.Value())
		c.Table, c.Key = table, iterator.Key()[len(prefix):]
		err = visit(c)
	}
	return errors.Join(err, ExplainTemporaryFile(iterator.Close()))
}

func decodeStored(value []byte) (c storedChange) {
	c.partition = int(binary.BigEndian.Uint32(value))
	for entry := range tablebackup.UnpackLog(value[4:]) { // put has packed exactly one, and pebble has checksums.
		c.Change, c.index, c.clock = entry.Changes[0], entry.Index, entry.Clock
	}
	return c
}
