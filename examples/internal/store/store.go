package store

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

const (
	// groupEach, for each record that waits, and groupWithin at most, is how
	// long one fsync after another is put off for more to come along.
	groupEach   = 100 * time.Microsecond
	groupWithin = 2 * time.Millisecond
)

// Store is safe for concurrent use.
type Store struct {
	db *pebble.DB
	// waiting counts the records that are on their way to the disk.
	waiting atomic.Int32
	recent  recent
	// mu makes compare-and-write one step. No write waits for the disk under it.
	mu sync.Mutex
}

// Open opens or creates the store in a directory, which must belong to it
// alone. The logger hears of errors only. When the disk fails under the
// write-ahead log the process says so and ends, as it would on kill -9: what
// was not waited for may be gone, and only a restart can tell.
func Open(dir string, logger *slog.Logger) (*Store, error) {
	o := settings(logger)
	s := &Store{recent: recent{young: make(map[cell]Record)}}
	o.WALMinSyncInterval = s.syncInterval
	var err error
	if s.db, err = open(dir, o, logger); err != nil {
		return nil, err
	}
	return s, nil
}

// syncInterval is the least time from one fsync to the next. With nobody else
// waiting it begins at once; with many, it is worth the wait for as many more.
func (s *Store) syncInterval() time.Duration {
	return min(time.Duration(max(0, s.waiting.Load()-1))*groupEach, groupWithin)
}

// Close closes the store. Every Commit must have been waited for.
func (s *Store) Close() error {
	if err := s.db.Close(); err != nil {
		return fmt.Errorf("store: close: %w", err)
	}
	return nil
}

// clusterKey holds the cluster whose data this is.
var clusterKey = []byte{metaSpace, 'c'}

// Bind notes the cluster that the data belongs to, and refuses another one
// from then on: keys of two clusters must never mix.
func (s *Store) Bind(clusterID string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	v, err := s.read(clusterKey)
	if err != nil {
		return err
	}
	if v == nil {
		return s.db.Set(clusterKey, []byte(clusterID), pebble.Sync)
	}
	bound := string(v)
	if bound != clusterID {
		return fmt.Errorf("store: the data belongs to cluster %s, not to %s: give this node another directory",
			bound, clusterID)
	}
	return nil
}

// Commit is what was applied and may not be on disk yet.
type Commit struct {
	store *Store
	batch *pebble.Batch // nil when nothing was written
}

// Wait returns nil when everything that was visible when the Commit was made
// is on disk. It must be called exactly once.
func (c Commit) Wait() error {
	if c.batch == nil {
		// What made the record needless was written by somebody else, who
		// may still be waiting for the disk.
		return c.store.Sync()
	}
	defer c.store.waiting.Add(-1)
	if err := errors.Join(c.batch.SyncWait(), c.batch.Close()); err != nil {
		return fmt.Errorf("store: write: %w", err)
	}
	return nil
}

// Sync returns nil when everything that is visible now is on disk.
func (s *Store) Sync() error {
	if err := s.db.LogData(nil, pebble.Sync); err != nil {
		return fmt.Errorf("store: write: %w", err)
	}
	return nil
}

// Apply makes a record visible, unless it is not newer than what is stored under its key.
func (s *Store) Apply(r Record) (Commit, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	stored, _, err := s.Get(r.Partition, r.Key)
	if err != nil || r.Version.Compare(stored.Version) <= 0 {
		return Commit{store: s}, err
	}
	b := s.db.NewBatch()
	if err = b.Set(keyOf(r.Partition, r.Key), encodeValue(&r), nil); err == nil {
		err = s.db.ApplyNoSyncWait(b, pebble.Sync)
	}
	if err != nil {
		return Commit{}, errors.Join(fmt.Errorf("store: write: %w", err), b.Close())
	}
	s.recent.note(&r)
	s.waiting.Add(1)
	return Commit{store: s, batch: b}, nil
}

// Get returns the record of a key, a tombstone included; false when there is none.
func (s *Store) Get(partition int, key string) (Record, bool, error) {
	if r, ok := s.recent.find(partition, key); ok {
		return r, true, nil
	}
	b, closer, err := s.db.Get(keyOf(partition, key))
	if errors.Is(err, pebble.ErrNotFound) {
		return Record{}, false, nil
	}
	if err != nil {
		return Record{}, false, fmt.Errorf("store: read: %w", err)
	}
	r, err := decodeValue(partition, key, b)
	return r, err == nil, errors.Join(err, closer.Close())
}

// Drop removes a partition.
func (s *Store) Drop(partition int) error {
	s.mu.Lock()
	err := s.db.DeleteRange(prefix(partition), prefix(partition+1), pebble.NoSync)
	s.recent.forget()
	s.mu.Unlock()
	if err != nil {
		return fmt.Errorf("store: drop partition %d: %w", partition, err)
	}
	return s.Sync()
}

// DiskBytes returns the space taken on disk.
func (s *Store) DiskBytes() uint64 { return s.db.Metrics().DiskSpaceUsage() }
