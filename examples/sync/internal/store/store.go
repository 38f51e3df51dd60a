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
	// Group commit delays an fsync by syncDelayPerRecord for each additional pending record,
	// and by at most maxSyncDelay, so that more records can share it.
	syncDelayPerRecord = 100 * time.Microsecond
	maxSyncDelay       = 2 * time.Millisecond
)

// Store is a durable map of versioned records. It is safe for concurrent use.
type Store struct {
	db *pebble.DB
	// pendingCommits counts the records that are applied but not yet known to be on disk.
	pendingCommits atomic.Int32
	cache          recordCache
	// mu makes the version check and the write atomic. Apply does not hold it during an fsync.
	mu sync.Mutex
}

// Open opens or creates a store in dir, which nothing else may use. The logger receives only
// errors. An I/O error on the write-ahead log is logged and exits the process. As after kill -9,
// records whose Commit.Wait had not returned may be lost.
func Open(dir string, logger *slog.Logger) (*Store, error) {
	o := pebbleOptions(logger)
	s := &Store{cache: recordCache{young: make(map[cacheKey]Record)}}
	o.WALMinSyncInterval = s.syncInterval
	var err error
	if s.db, err = openPebble(dir, o, logger); err != nil {
		return nil, err
	}
	return s, nil
}

// syncInterval returns the minimum time between two fsyncs. A single writer gets no delay.
// With many writers, a short delay lets more of them share the next fsync.
func (s *Store) syncInterval() time.Duration {
	return min(time.Duration(max(0, s.pendingCommits.Load()-1))*syncDelayPerRecord, maxSyncDelay)
}

// Close closes the store. The caller must first call Wait on every Commit.
func (s *Store) Close() error {
	if err := s.db.Close(); err != nil {
		return fmt.Errorf("store: close: %w", err)
	}
	return nil
}

// clusterKey is the key of the ID of the cluster that owns the data.
var clusterKey = []byte{metaSpace, 'c'}

// Bind records the ID of the cluster that owns the data. Later calls with a different ID fail,
// so that the keys of two clusters never mix.
func (s *Store) Bind(clusterID string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	v, err := s.readRaw(clusterKey)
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

// Commit is a write that is visible but may not be on disk yet.
type Commit struct {
	store *Store
	batch *pebble.Batch // nil when nothing was written
}

// Wait returns nil when everything that was visible when the Commit was made
// is on disk. It must be called exactly once.
func (c Commit) Wait() error {
	if c.batch == nil {
		// Apply skipped the write because an equal or newer record was stored. That record
		// may not be on disk yet.
		return c.store.Sync()
	}
	defer c.store.pendingCommits.Add(-1)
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

// Apply makes a record visible if it is newer than the stored record of its key.
func (s *Store) Apply(r Record) (Commit, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	stored, _, err := s.Get(r.Partition, r.Key)
	if err != nil || r.Version.Compare(stored.Version) <= 0 {
		return Commit{store: s}, err
	}
	b := s.db.NewBatch()
	err = b.Set(recordKey(r.Partition, r.Key), encodeValue(&r), nil)
	if err == nil {
		err = s.db.ApplyNoSyncWait(b, pebble.Sync)
	}
	if err != nil {
		return Commit{}, errors.Join(fmt.Errorf("store: write: %w", err), b.Close())
	}
	s.cache.put(&r)
	s.pendingCommits.Add(1)
	return Commit{store: s, batch: b}, nil
}

// Get returns the record of a key, which may be a tombstone. It returns false if there is none.
func (s *Store) Get(partition int, key string) (Record, bool, error) {
	if r, ok := s.cache.get(partition, key); ok {
		return r, true, nil
	}
	b, closer, err := s.db.Get(recordKey(partition, key))
	if errors.Is(err, pebble.ErrNotFound) {
		return Record{}, false, nil
	}
	if err != nil {
		return Record{}, false, fmt.Errorf("store: read: %w", err)
	}
	r, err := decodeValue(partition, key, b)
	return r, err == nil, errors.Join(err, closer.Close())
}

// Drop durably deletes all records of a partition.
func (s *Store) Drop(partition int) error {
	s.mu.Lock()
	err := s.db.DeleteRange(partitionPrefix(partition), partitionPrefix(partition+1), pebble.NoSync)
	s.cache.reset()
	s.mu.Unlock()
	if err != nil {
		return fmt.Errorf("store: drop partition %d: %w", partition, err)
	}
	return s.Sync()
}

// DiskBytes returns the space taken on disk.
func (s *Store) DiskBytes() uint64 { return s.db.Metrics().DiskSpaceUsage() }
