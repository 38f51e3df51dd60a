package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"log"
	"math"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// scratchMemoryBytes is the size of a memtable for whole rows, and smallMemtableBytes is that for small items.
	scratchMemoryBytes = 8 << 20
	smallMemtableBytes = 2 << 20
	// scratchCacheBytes is what the cache has for blocks. pebble also counts the memtables toward its size: one that
	// grows, and one that it flushes or keeps for reuse.
	scratchCacheBytes = 8 << 20
	// memtableEntryBytes exceeds what a memtable needs for an entry on average, besides its key and its value.
	memtableEntryBytes = 100
)

// Scratch is a sorted map in a temporary directory. Its memory does not depend on its size. It is not safe for
// concurrent use.
type Scratch struct {
	dir  string
	disk *scratchDisk
	db   *pebble.DB
	// healthy ends with the first error of a flush or a compaction.
	healthy context.Context
	// flushed is closed at the end of the last flush, and is nil before the first. unflushed counts the bytes since.
	flushed   <-chan struct{}
	unflushed int
	// memtableBytes is the size at which a flush starts.
	memtableBytes int
}

// ScratchItem is a key of a Scratch, without a known prefix, and its value.
type ScratchItem struct{ Suffix, Value []byte }

// OpenScratch returns an empty Scratch for small items. The caller must call Close after success.
func OpenScratch() (*Scratch, error) { return openTemporary(smallMemtableBytes) }

func openTemporary(memtableBytes int) (*Scratch, error) {
	dir, err := os.MkdirTemp("", "clusterkit-archive-")
	if err != nil {
		return nil, ExplainTemporaryFile(err)
	}
	return openScratchIn(vfs.Default, dir, memtableBytes)
}

func openScratchIn(fs vfs.FS, dir string, memtableBytes int) (_ *Scratch, err error) {
	s := &Scratch{dir: dir, disk: &scratchDisk{FS: fs}, memtableBytes: memtableBytes}
	var fail context.CancelCauseFunc
	s.healthy, fail = context.WithCancelCause(context.Background())
	options := &pebble.Options{
		FS: s.disk, DisableWAL: true, CacheSize: int64(2*memtableBytes + scratchCacheBytes),
		MemTableSize:       uint64(memtableBytes), //#nosec G115 -- a constant
		FormatMajorVersion: pebble.FormatNewest, Logger: scratchLogger{dir: dir},
		EventListener: &pebble.EventListener{BackgroundError: fail},
		// pebble would block a write forever while it retries a flush to a full disk, so Set waits for flushes itself.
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

// Close removes the directory. It does not wait for a compaction to finish.
func (s *Scratch) Close() {
	s.disk.isClosing.Store(true)
	_ = s.db.Close() // Nothing reads it again.
	_ = os.RemoveAll(s.dir)
}

// Set stores copies of a key and a value. The value must not be empty if Get is to find it.
func (s *Scratch) Set(key, value []byte) error {
	err := s.db.Set(key, value, pebble.NoSync)
	if s.unflushed += len(key) + len(value) + memtableEntryBytes; err == nil && s.unflushed >= s.memtableBytes {
		err = s.startFlush()
	}
	return ExplainTemporaryFile(err)
}

// startFlush waits for the previous flush, which bounds the memory, and starts the next.
func (s *Scratch) startFlush() (err error) {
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

// Get returns the value of a key, or nil. The caller owns it.
func (s *Scratch) Get(key []byte) ([]byte, error) {
	value, closer, err := s.db.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, ExplainTemporaryFile(err)
	}
	return bytes.Clone(value), closer.Close()
}

// Ascend yields the items with a prefix in order, beginning at the suffix from, and stops after an error. An item is
// valid only until the next. The loop may call Set, but does not see the result. The prefix must not begin with 0xff.
func (s *Scratch) Ascend(prefix, from []byte) iter.Seq2[ScratchItem, error] {
	return func(yield func(ScratchItem, error) bool) {
		end := bytes.Clone(prefix)
		for end[len(end)-1]++; end[len(end)-1] == 0; end[len(end)-1]++ {
			end = end[:len(end)-1]
		}
		iterator, err := s.db.NewIter(&pebble.IterOptions{LowerBound: slices.Concat(prefix, from), UpperBound: end})
		if err == nil {
			defer func() { _ = iterator.Close() }() // It only repeats Error.
			for valid := iterator.First(); valid; valid = iterator.Next() {
				if !yield(ScratchItem{Suffix: iterator.Key()[len(prefix):], Value: iterator.Value()}, nil) {
					return
				}
			}
			err = iterator.Error()
		}
		if err != nil {
			yield(ScratchItem{}, ExplainTemporaryFile(err))
		}
	}
}

// scratchDisk refuses new table files once isClosing is set. That ends a compaction, for which pebble would wait.
type scratchDisk struct {
	vfs.FS
	isClosing atomic.Bool
}

func (d *scratchDisk) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if d.isClosing.Load() && strings.HasSuffix(name, ".sst") {
		return nil, os.ErrClosed
	}
	return d.FS.Create(name, category)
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
