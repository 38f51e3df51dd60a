// Package storage implements the interfaces of package kv with pebble.
//
// Suppose that the engine commits a batch that sets one key. The change is visible immediately, but only in memory: it
// waits in a writeBuffer, which sorts it with a few thousand others, and then in one of pebble's memtables. When the
// memtable has reached 16 MiB, or the engine calls Flush, pebble writes it to an sstable, and the change is durable.
// Pebble's own write-ahead log is disabled, because the replication log takes its place. If batches 1 to 100 were
// flushed and 101 to 130 were not, a crash leaves batches 1 to n for some n from 100 to 130, and the engine applies the
// rest again.
//
// Pebble would block or end the process in three situations that a node has to survive:
//
//   - The disk is slow. DB.TakePause slows the writer to the rate of compactions. As a last resort, Commit stalls
//     above 48 MiB of memtables or 52 sublevels in L0. Close interrupts that wait, as it does every other.
//   - The disk is full. DB.Full asks the caller to stop adding data while deletes and compactions still fit. A write
//     that meets a full disk waits for space, and any other write error stops only the store; see guardFS.
//   - An sstable has a bad block. Reads of its keys return a *kv.DamageError until Drop or Install replaces them, and
//     all other keys stay in use; see package salvage.
//
// The sizes are those for a disk of at least 1 GiB. They shrink with a smaller one. assumptions_test.go checks what
// the package assumes about pebble beyond its documentation.
package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/salvage"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

var (
	// ErrClosed reports a call after Close, or one that Close interrupted.
	ErrClosed = errors.New("storage is closed")
	// ErrFull reports that there is no space for a snapshot.
	ErrFull = errors.New("storage is full; delete data or add space")
)

const (
	mib = 1 << 20
	// minMemoryBytes is the smallest budget that leaves room for data next to the headroom.
	minMemoryBytes = 16 * mib
)

// Config configures a DB. Zero values select the defaults.
type Config struct {
	// Dir is the directory of the store, which must not be used for anything else. Open creates it.
	Dir string
	// SealPath is an optional file, in an existing directory, that lets CheckFiles verify the manifest.
	SealPath string
	// Volatile keeps all data in memory. Dir, ReserveBytes and FS are then ignored.
	Volatile bool
	// CacheBytes is the size of the block cache, in addition to the memtables. The default is 64 MiB,
	// and at most 1/32 of MemoryBytes for a Volatile store.
	CacheBytes int64
	// MemoryBytes limits the resident memory of a Volatile store, if the caller respects Full.
	// The default is 1 GiB, and the minimum is 16 MiB.
	MemoryBytes int64
	// CallerHeapBytes is the live heap of the caller that MemoryBytes must cover too.
	CallerHeapBytes int64
	// ReserveBytes is the size of a file that the store deletes when the disk fills up. The default is
	// 56 MiB, and at most an eighth of the file system. A negative value means no reserve.
	ReserveBytes int64
	// Logger receives log messages. Nil discards them.
	Logger *slog.Logger
	// FS replaces the file system of the operating system in tests.
	FS vfs.FS
}

// DB is an ordered key-value store. Its methods may be called concurrently.
type DB struct {
	config       Config // with defaults applied
	memtableSize int64  // also the unit of the other sizes that scale with the capacity
	pebble       *pebble.DB
	options      *pebble.Options
	cache        blockCache
	lock         *pebble.Lock
	memory       *memoryFS // nil unless the store is Volatile
	scheduler    scheduler
	space        space
	buffer       writeBuffer
	sstables     *sstables.Dir
	damage       *salvage.Tracker
	exciser      *salvage.Exciser
	healer       *salvage.Healer
	waste        wasteCounter
	initialFiles []string // the names that Open found in the directory

	// ctx ends when the store fails or starts to close. From then on nothing on disk changes.
	ctx      context.Context
	cancel   context.CancelCauseFunc
	failOnce sync.Once
	failed   chan struct{}
	opened   atomic.Bool
	drained  chan struct{} // closed when Close has waited for all calls

	mu        sync.Mutex
	closed    bool
	calls     sync.WaitGroup         // calls and goroutines that use pebble
	resources map[io.Closer]struct{} // open iterators and snapshot writers

	lastFlush   chan (<-chan struct{}) // a lock that holds the completion of the latest flush
	replaceLock chan struct{}          // holds a value while it is free
	commitMu    sync.RWMutex           // held for reading during a commit
	fence       *fence                 // guarded by commitMu

	status        atomic.Pointer[status]
	wake          chan struct{} // asks the monitor for a new status
	uncounted     atomic.Int64  // bytes written since the status was taken
	unpaced       atomic.Int64  // bytes committed since TakePause
	stalls        atomic.Int64
	deletes       atomic.Int64  // deletes that the reclaimer has not seen
	rangeDeleted  chan struct{} // wakes the reclaimer
	snapshotFiles atomic.Int64  // numbers the snapshot files
}

var _ kv.Reader = (*DB)(nil)

// Open opens or creates a store. It fails if another DB has the directory open. If a file is missing or
// truncated, or if the metadata is damaged, the error wraps a *kv.DamageError. A bad block does not make Open fail.
func Open(config Config) (*DB, error) {
	db := &DB{
		config:       config,
		failed:       make(chan struct{}),
		drained:      make(chan struct{}),
		resources:    make(map[io.Closer]struct{}),
		lastFlush:    make(chan (<-chan struct{}), 1),
		replaceLock:  make(chan struct{}, 1),
		rangeDeleted: make(chan struct{}, 1),
		wake:         make(chan struct{}, 1),
	}
	db.ctx, db.cancel = context.WithCancelCause(context.Background())
	db.scheduler.db = db
	db.buffer.init()
	db.lastFlush <- nil
	db.replaceLock <- struct{}{}
	if err := db.open(); err != nil {
		if fsutil.IsDiskFull(err) {
			err = fmt.Errorf("%w: free some space, keep the DataDir, and start the node again", err)
		}
		return nil, errors.Join(fmt.Errorf("open storage %q: %w", config.Dir, err), db.Close())
	}
	db.opened.Store(true)
	db.calls.Go(db.monitor)
	db.calls.Go(db.drainLoop)
	db.calls.Go(db.reclaimLoop)
	db.calls.Go(func() { db.healer.Run(db.ctx) })
	return db, nil
}

func (db *DB) open() error {
	config := &db.config
	config.Logger = cmp.Or(config.Logger, slog.New(slog.DiscardHandler))
	config.MemoryBytes = cmp.Or(config.MemoryBytes, defaultMemoryBytes)
	switch {
	case config.CacheBytes < 0:
		return errors.New("CacheBytes is negative; use 0 for the default")
	case config.Volatile && config.MemoryBytes < minMemoryBytes:
		return errors.New("MemoryBytes is too small; use at least 16 MiB")
	case config.Volatile:
		db.memory = newMemoryFS()
		config.FS, config.Dir, config.ReserveBytes = db.memory, "volatile", -1
	case config.Dir == "":
		return errors.New("no directory is configured; set Dir or Volatile")
	case config.FS == nil:
		config.FS = vfs.Default
	}
	if err := db.prepareDir(); err != nil {
		return err
	}
	capacity := db.capacity()
	config.CacheBytes = config.cacheLimit()
	config.ReserveBytes = max(0, cmp.Or(config.ReserveBytes, min(56*mib, capacity/8)))
	db.memtableSize = min(16*mib, max(mib/2, capacity/64))
	if config.Volatile {
		// Smaller memtables need less headroom, which leaves more of the budget for data.
		db.memtableSize = min(16*mib, max(mib/4, capacity/128))
		if db.sstableBudget() < db.headroom(0)+4*db.memtableSize {
			return errors.New("MemoryBytes leaves no room for data; raise it, or lower CacheBytes or RetainBytes")
		}
	}
	// Pebble charges the active memtable and a recycled one to the cache.
	db.cache.Cache = pebble.NewCache(config.CacheBytes + 2*db.memtableSize)
	defer db.cache.Unref() // Pebble takes its own reference.
	db.options = db.pebbleOptions()
	// These compactions would bypass the scheduler, so they could remove an sstable during a pause. Pebble has no
	// field for the option.
	if err := db.options.Parse("[Options]\ndisable_delete_only_compactions=true", nil); err != nil {
		return err
	}
	if err := db.startSalvage(); err != nil {
		return err
	}
	store, err := pebble.Open(config.Dir, db.options)
	if err != nil {
		return cmp.Or(db.Err(), db.openError(err))
	}
	db.pebble = store
	db.refreshStatus()
	return db.stopError()
}

func (db *DB) pebbleOptions() *pebble.Options {
	options := &pebble.Options{
		FS:                 db.withSeal(guardFS{db.config.FS, db}),
		Lock:               db.lock,
		Logger:             pebbleLogger{db},
		DisableWAL:         true,
		FormatMajorVersion: pebble.FormatTableFormatV6, // A newer format would prevent a rollback.
		// Without its marker file, pebble would create a new store and delete the sstables.
		ErrorIfNotExists:      db.hasFile("", sstables.Suffix),
		Cache:                 db.cache.Cache,
		MemTableSize:          uint64(db.memtableSize), //#nosec G115 -- positive
		LBaseMaxBytes:         4 * db.memtableSize,
		L0CompactionThreshold: 8, // four sublevels
		MaxManifestFileSize:   db.memtableSize / 4,
		// DB.TakePause and DB.admit apply the backpressure.
		MemTableStopWritesThreshold: math.MaxInt32,
		L0StopWritesThreshold:       math.MaxInt32,
		EventListener: &pebble.EventListener{
			BackgroundError: db.pebbleJobFailed,
			// The default ends the process. The caller of the read gets the same error, and handles it.
			DataCorruption: func(pebble.DataCorruptionInfo) {},
		},
	}
	options.Experimental.CompactionScheduler = &db.scheduler
	options.Experimental.DisableIngestAsFlushable = func() bool { return true }
	// Tests in virtual time, including those of applications, require columnar blocks.
	options.Experimental.EnableColumnarBlocks = func() bool { return true }
	for level := range options.Levels {
		// Data leaves the upper levels too soon to be worth compressing.
		compression := sstable.NoCompression
		if level == len(options.Levels)-1 {
			compression = sstable.SnappyCompression
		}
		options.Levels[level].Compression = func() *sstable.CompressionProfile { return compression }
		options.Levels[level].FilterPolicy = bloom.FilterPolicy(10)
		// Small files keep each compaction within the headroom.
		options.TargetFileSizes[level] = db.memtableSize / 2
	}
	options.EnsureDefaults()
	return options
}

// Close interrupts all calls, invalidates iterators and snapshot files, and releases the directory.
// It does not flush. A second call returns ErrClosed.
func (db *DB) Close() error {
	db.mu.Lock()
	wasClosed := db.closed
	db.closed = true
	db.cancel(ErrClosed)
	db.mu.Unlock()
	if wasClosed {
		return ErrClosed
	}
	db.calls.Wait()

	db.mu.Lock()
	for resource := range db.resources {
		_ = resource.Close() // its owner gets ErrClosed
	}
	clear(db.resources)
	db.mu.Unlock()

	close(db.drained)
	var err error
	if db.pebble != nil {
		err = db.pebble.Close()
	}
	if db.memory != nil {
		err = errors.Join(err, db.memory.freeSSTables())
	}
	if db.lock != nil {
		err = errors.Join(err, db.lock.Close())
	}
	return err
}

// Failed returns a channel that is closed when an I/O error has made the store unusable.
// A damaged sstable, a full disk and Close are not failures.
func (db *DB) Failed() <-chan struct{} { return db.failed }

// Err returns the cause of the failure, or nil if the store has not failed.
func (db *DB) Err() error {
	select {
	case <-db.failed:
		return db.stopError()
	default:
		return nil
	}
}

// stopError returns the failure, or ErrClosed, or nil while the store works.
func (db *DB) stopError() error { return context.Cause(db.ctx) }

// fail stops the store, unless it has stopped already. It returns the reason for the stop.
func (db *DB) fail(cause error) error {
	db.failOnce.Do(func() {
		db.cancel(fmt.Errorf("storage failed: %w", cause))
		if !errors.Is(db.stopError(), ErrClosed) {
			close(db.failed)
			db.config.Logger.Error("storage failed", "dir", db.config.Dir, "error", cause)
		}
	})
	return db.stopError()
}

// pebbleJobFailed receives the errors of pebble's flushes, of its compactions, and of the job that collects statistics.
//
// That job reads every sstable after Open, and retries immediately until it has succeeded. It would keep a core busy
// for as long as one sstable is damaged (scripts/dependencies/pebble-stats-job-has-no-backoff.sh), so it has to wait
// here. A compaction must not wait, because it holds pebble's mutex. The healer recognizes its error, and a flush reads
// no sstable.
func (db *DB) pebbleJobFailed(err error) {
	db.backgroundError(err)
	if sstables.DamagedPath(err) != "" && !db.healer.TakeCompactionError(err) {
		_ = db.sleep(idleInterval) // An error means that the store has stopped.
	}
}

// backgroundError handles an error of background work. Neither damage nor a full disk is a failure.
func (db *DB) backgroundError(err error) {
	if path := sstables.DamagedPath(err); path != "" {
		db.healer.Suspect(path)
		return
	}
	if !fsutil.IsDiskFull(err) && !errors.Is(err, pebble.ErrCancelledCompaction) {
		_ = db.fail(err)
	}
}

// beginCall keeps pebble open until the caller calls db.calls.Done.
func (db *DB) beginCall() error {
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.ctx.Err() != nil {
		return db.stopError()
	}
	db.calls.Add(1)
	return nil
}

// trackResource makes Close close the resource, unless closeResource does so first.
func (db *DB) trackResource(resource io.Closer) {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.resources[resource] = struct{}{}
}

// closeResource closes a tracked resource, unless Close is responsible for it.
func (db *DB) closeResource(resource io.Closer) error {
	db.mu.Lock()
	if db.closed {
		db.mu.Unlock()
		return ErrClosed
	}
	delete(db.resources, resource)
	db.calls.Add(1)
	db.mu.Unlock()
	defer db.calls.Done()
	return resource.Close()
}

// receive waits for a value from c until ctx ends or the store stops.
func receive[T any](ctx context.Context, db *DB, c <-chan T) (value T, err error) {
	select {
	case value = <-c:
		return value, nil
	case <-db.ctx.Done():
		return value, db.stopError()
	case <-ctx.Done():
		return value, cmp.Or(db.stopError(), ctx.Err())
	}
}

// sleep waits for the duration. It returns an error as soon as the store stops.
func (db *DB) sleep(duration time.Duration) error {
	_, err := receive(db.ctx, db, time.After(duration))
	return err
}

// pebbleLogger forwards the messages of pebble. A fatal message fails the store.
type pebbleLogger struct{ db *DB }

func (l pebbleLogger) Infof(format string, args ...any) {
	l.db.config.Logger.Debug("pebble reported an event", "detail", fmt.Sprintf(format, args...))
}

func (l pebbleLogger) Errorf(format string, args ...any) {
	l.db.config.Logger.Warn("pebble reported an error", "detail", fmt.Sprintf(format, args...))
}

func (l pebbleLogger) Fatalf(format string, args ...any) {
	_ = l.db.fail(fmt.Errorf("pebble: %s", fmt.Sprintf(format, args...)))
}
