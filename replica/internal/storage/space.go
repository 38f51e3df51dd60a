package storage

import (
	"bytes"
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

const (
	busyInterval = 100 * time.Millisecond // the greatest age of the status during writes
	idleInterval = time.Second
	// noSpaceHold is how long the store stays Full and postpones compactions after ENOSPC.
	noSpaceHold = 2 * time.Second
	// unlimited stands for the size of a file system that does not report one.
	unlimited = math.MaxInt64 / 4
	// Writes slow down above backlogSublevels in L0, twice the number at which a compaction starts.
	backlogSublevels = 8
	// maxWritePause is below the second after which a primary gives up on a follower that stores nothing.
	maxWritePause = 900 * time.Millisecond
	// Writes stall above these limits.
	maxMemtables   = 3
	maxL0Sublevels = 52
)

// Stats describes a store. Counters start at zero in Open.
type Stats struct {
	DiskBytes           int64 // size of the files, without the reserve and snapshots in progress
	FreeBytes           int64 // free space of the file system, or what is left of MemoryBytes; -1 if unknown
	MemtableBytes       int64
	L0Sublevels         int
	CompactionDebtBytes int64
	WriteStalls         int64 // number of writes that waited for a flush or a compaction
	CacheHits           int64
	CacheMisses         int64
}

// status is an immutable measurement of the store.
type status struct {
	Stats
	time     time.Time
	stalled  bool
	garbage  int64         // estimate of the bytes that compactions can free
	cleared  int64         // estimate of the bytes under range deletes, which garbage omits
	unmerged int64         // bytes above the last level, which may hide overwritten values
	replaced chan struct{} // closed when there is a newer status

	// allMemtables is MemtableBytes plus the flushed memtables that are still allocated.
	allMemtables int64
	// pacedSublevels is L0Sublevels, or 0 if slower writes would not help compactions.
	pacedSublevels int
}

// space is the state of the disk.
//
// Only flushes and compactions can free space, and both need space first. Suppose that a store of 5 GiB has memtables
// of 16 MiB. It becomes Full when less than 288 MiB are free: 96 MiB for flushes, and 192 MiB for a compaction. The
// engine then refuses writes that add data, but deletes go on. Full ends at 320 MiB, so that it does not flap. If
// another program fills the disk anyway, the store deletes its reserve file of 56 MiB, and continues in that space.
type space struct {
	full  atomic.Bool
	spare atomic.Int64
	// withheld is the free space that is not spare, apart from promised, which is the argument of SetPromisedBytes.
	withheld, promised atomic.Int64
	// recentlyFull is true if the store has been Full since the last compaction of reclaimLoop.
	recentlyFull atomic.Bool

	mu          sync.Mutex
	hasReserve  bool
	lastNoSpace time.Time
	backoff     time.Duration
}

// Stats returns statistics that are about a second old at most. It does not block.
func (db *DB) Stats() Stats {
	stats := db.status.Load().Stats
	stats.WriteStalls = db.stalls.Load()
	if stats.FreeBytes >= unlimited {
		stats.FreeBytes = -1
	}
	return stats
}

// Full reports whether the caller should refuse writes that add data. It becomes true while the
// memtables, a compaction and a restart still fit. It does not block.
func (db *DB) Full() bool { return db.space.full.Load() }

// SpareBytes returns how much more space may be used before the store is Full. It is not positive while the store
// is Full. It is as old as Stats, and does not block.
func (db *DB) SpareBytes() int64 {
	if db.Full() {
		return min(db.space.spare.Load(), 0)
	}
	return db.space.spare.Load()
}

// MeasureSpareBytes is like SpareBytes, but asks the file system now. It may wait for the disk.
func (db *DB) MeasureSpareBytes() int64 {
	return db.freeBytes() - db.space.withheld.Load() - db.space.promised.Load()
}

// SetPromisedBytes sets how much free space other files are going to need, so that it is not spare. It does not block.
func (db *DB) SetPromisedBytes(bytes int64) { db.space.promised.Store(bytes) }

func (db *DB) capacity() int64 {
	if db.config.Volatile {
		return db.config.MemoryBytes
	}
	usage, err := db.config.FS.GetDiskUsage(db.config.Dir)
	if err != nil {
		return unlimited
	}
	return byteCount(usage.TotalBytes)
}

func (db *DB) freeBytes() int64 {
	fs := db.config.FS
	if !db.config.Volatile {
		usage, err := fs.GetDiskUsage(db.config.Dir)
		if err != nil {
			return unlimited // ENOSPC still makes the store Full
		}
		return byteCount(usage.AvailBytes)
	}
	return max(0, db.sstableBudget()-db.memory.resident.Load())
}

// headroom returns the space that flushes and one compaction need.
func (db *DB) headroom(diskBytes int64) int64 {
	return (maxMemtables+3)*db.memtableSize + min(diskBytes/2, 12*db.memtableSize)
}

// monitor keeps the status current. Writers wake it through admit.
func (db *DB) monitor() {
	timer := time.NewTimer(idleInterval)
	defer timer.Stop()
	for {
		if db.status.Load().stalled {
			timer.Reset(busyInterval / 10) // Writers wait for the next status.
		}
		select {
		case <-db.ctx.Done():
			return
		case <-db.wake:
			timer.Reset(busyInterval)
		case <-timer.C:
			timer.Reset(idleInterval)
		}
		db.refreshStatus()
		db.scheduler.resume()
	}
}

// refreshStatus takes a new status. It may wait for the disk.
func (db *DB) refreshStatus() {
	counted := db.uncounted.Load()
	freeBefore := db.freeBytes()
	metrics := db.pebble.Metrics()
	next := &status{
		Stats: Stats{
			DiskBytes:           byteCount(metrics.DiskSpaceUsage()),
			FreeBytes:           db.freeBytes(),
			MemtableBytes:       byteCount(metrics.MemTable.Size),
			L0Sublevels:         int(metrics.Levels[0].Sublevels),
			CompactionDebtBytes: byteCount(metrics.Compact.EstimatedDebt),
			CacheHits:           metrics.BlockCache.Hits,
			CacheMisses:         metrics.BlockCache.Misses,
		},
		time:     time.Now(),
		garbage:  byteCount(metrics.Table.Garbage.PointDeletionsBytesEstimate),
		cleared:  byteCount(metrics.Table.Garbage.RangeDeletionsBytesEstimate),
		replaced: make(chan struct{}),
	}
	next.allMemtables = next.MemtableBytes + byteCount(metrics.MemTable.ZombieSize)
	next.garbage += max(0, byteCount(metrics.Table.BackingTableSize)-byteCount(metrics.VirtualSize()))
	for _, level := range metrics.Levels[:len(metrics.Levels)-1] {
		next.unmerged += level.TablesSize
	}
	// A compaction holds a second copy of its data, which the headroom already covers. That copy is first its output,
	// and then its input, until pebble has deleted those files.
	free, secondCopy := next.FreeBytes, metrics.Compact.InProgressBytes
	if !db.Full() {
		// The copy may grow or shrink between the metrics and either reading of the free space. Taking the better
		// reading can count deleted files twice, so a Full store waits until the space is really free.
		free = max(free, freeBefore)
		secondCopy += byteCount(metrics.Table.Local.ObsoleteSize)
	}
	db.updateSpace(free, db.headroom(next.DiskBytes-secondCopy)-secondCopy)
	// On a full disk, compactions may depend on the deletes that a stall would block.
	// A stall cannot help compactions that damage blocks.
	if !db.Full() && !db.healer.IsBlocked() {
		next.pacedSublevels = next.L0Sublevels
	}
	next.stalled = next.MemtableBytes > maxMemtables*db.memtableSize || next.pacedSublevels > maxL0Sublevels
	next.stalled = next.stalled || db.config.Volatile && db.backlogThreatensBudget(next, metrics)
	previous := db.status.Swap(next)
	db.uncounted.Add(-counted)
	if previous != nil {
		close(previous.replaced)
	}
}

// updateSpace decides whether the store is Full, and releases or restores the reserve.
func (db *DB) updateSpace(free, headroom int64) {
	s := &db.space
	s.mu.Lock()
	defer s.mu.Unlock()
	spare := free - max(headroom, db.memtableSize)
	if !s.hasReserve {
		spare -= db.config.ReserveBytes
	}
	if db.Full() {
		spare -= 2 * db.memtableSize // hysteresis
	}
	s.withheld.Store(free - spare)
	spare -= s.promised.Load()
	s.spare.Store(spare)
	full := spare < 0 || time.Since(s.lastNoSpace) < noSpaceHold
	if free < db.memtableSize {
		db.releaseReserve()
	}
	if !full && !s.hasReserve && db.config.ReserveBytes > 0 && db.stopError() == nil {
		err := db.createReserve()
		s.hasReserve = true
		if err != nil {
			db.config.Logger.Warn("storage cannot create its reserve file", "error", err)
			db.releaseReserve()
			s.lastNoSpace, full = time.Now(), true
		}
	}
	db.setFull(full)
}

// setFull requires space.mu.
func (db *DB) setFull(full bool) {
	wasFull := db.space.full.Swap(full)
	if full {
		db.space.recentlyFull.Store(true)
	}
	if full && !wasFull {
		db.config.Logger.Warn("storage is full", "dir", db.config.Dir)
	} else if wasFull && !full {
		db.config.Logger.Info("storage has space again", "dir", db.config.Dir)
	}
}

// releaseReserve requires space.mu.
func (db *DB) releaseReserve() {
	if db.space.hasReserve {
		_ = db.config.FS.Remove(db.path(reserveName)) // createReserve replaces a file that remains
		db.space.hasReserve = false
	}
}

// outOfSpace records that a write has failed with ENOSPC.
func (db *DB) outOfSpace() {
	s := &db.space
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.lastNoSpace) >= noSpaceHold {
		s.backoff = 0
	}
	s.lastNoSpace = time.Now()
	s.backoff = min(max(2*s.backoff, 10*time.Millisecond), time.Second)
	db.releaseReserve()
	db.setFull(true)
}

// retryDelay returns how long a write has to wait after the latest ENOSPC. It may be negative.
func (db *DB) retryDelay() time.Duration {
	db.space.mu.Lock()
	defer db.space.mu.Unlock()
	return db.space.backoff - time.Since(db.space.lastNoSpace)
}

// reclaimLoop frees the space of deleted data. Pebble does so only as a side effect of more writes.
func (db *DB) reclaimLoop() {
	const manyDeletes, maxDeleteAge = 256, time.Minute
	var (
		unflushed int64 // deletes that may be in a memtable
		lastFlush = time.Now()
		changed   = true // there were deletes since the last compaction
		checkL0   = true // L0 may have range deletes
		delay     = idleInterval
	)
	for {
		select {
		case <-db.ctx.Done():
			return
		case <-time.After(delay):
		case <-db.rangeDeleted:
			if db.flushRangeDeletes() != nil {
				return
			}
			changed = true
			checkL0 = true
		}
		if checkL0 && !db.healer.IsBlocked() {
			err := db.compactRangeDeletesInL0()
			if err != nil {
				db.backgroundError(err)
			}
			checkL0 = err != nil
		}
		db.compactForScans()
		delay = idleInterval
		recent := db.deletes.Swap(0)
		unflushed += recent
		burstEnded := recent < manyDeletes && unflushed >= manyDeletes
		if unflushed > 0 && (db.Full() || burstEnded || time.Since(lastFlush) > maxDeleteAge) {
			if db.Flush(db.ctx) != nil {
				return
			}
			unflushed, lastFlush, changed = 0, time.Now(), true
		}
		// The estimate assumes values of average size, so a full store does not rely on it.
		status := db.status.Load()
		worthwhile := status.garbage > max(min(status.DiskBytes/5, status.FreeBytes/2), db.memtableSize/16)
		// Range deletes are rare, and an operator waits for their space.
		worthwhile = worthwhile || status.cleared > status.DiskBytes/100
		// Pebble's own compactions may end Full early, and leave the store just below the limit.
		urgent := db.space.recentlyFull.Load() && (changed || status.garbage > db.memtableSize)
		// The estimate omits overwritten values.
		urgent = urgent || db.config.Volatile && db.Full() && status.unmerged > db.memtableSize
		if !worthwhile && !urgent || db.healer.IsBlocked() {
			continue
		}
		db.space.recentlyFull.Store(db.Full())
		start := time.Now()
		err := db.compactAll()
		if err != nil {
			db.backgroundError(err)
		}
		changed = err != nil
		delay += idleInterval + 4*time.Since(start) // leaves most of the disk's time to other work
	}
}

// compactAll moves all data to the last level.
func (db *DB) compactAll() error {
	// Drop and Install have removed parts of the files of virtual sstables.
	if err := db.markSSTables(func(t sstables.Info) bool { return t.Virtual }); err != nil {
		return err
	}
	infos, err := db.sstables.List(sstables.All)
	if err != nil || len(infos) == 0 {
		return err
	}
	var all kv.Span
	for _, t := range infos {
		all.End = kv.MaxKey(all.End, t.Span.End)
	}
	return db.compactSpan(all)
}

// compactSpan moves the sstables of a span to the last level, in pieces that fit the headroom.
func (db *DB) compactSpan(span kv.Span) error {
	levels, err := db.pebble.SSTables()
	if err != nil {
		return err
	}
	var size int64
	for _, info := range levels[len(levels)-1] {
		last := info.Largest.UserKey
		if !span.Contains(last) {
			continue
		}
		size += byteCount(info.Size)
		if size < 2*db.memtableSize || bytes.Equal(span.Start, last) {
			continue
		}
		if err := db.pebble.Compact(db.ctx, span.Start, last, false); err != nil {
			return err
		}
		span.Start = last
		size = 0
	}
	return db.pebble.Compact(db.ctx, span.Start, span.End, false)
}

// compactL0 moves the current sstables of L0 down. Manual compactions ignore the problem spans of pebble.
func (db *DB) compactL0() error {
	infos, err := db.sstables.List(func(t sstables.Info) bool { return t.Level == 0 })
	if err != nil {
		return err
	}
	for _, target := range infos {
		isTarget := func(t sstables.Info) bool { return t.Level == 0 && t.Number == target.Number }
		remaining, err := db.sstables.List(isTarget)
		if err != nil {
			return err
		}
		if len(remaining) == 0 {
			continue
		}
		// Pebble extends the compaction of one key to all sstables of L0 that overlap each other.
		if err := db.pebble.Compact(db.ctx, target.Span.Start, kv.Successor(target.Span.Start), false); err != nil {
			return err
		}
	}
	return nil
}

// markSSTables makes the next compaction rewrite the sstables that match.
// Pebble rewrites a file only when newer data overlaps it. A range key deletion overlaps the
// file and deletes nothing, because the store has no range keys.
func (db *DB) markSSTables(match func(sstables.Info) bool) error {
	// The lock keeps the marks from entering a memtable between the flush and the ingest of a replacement.
	if _, err := receive(db.ctx, db, db.replaceLock); err != nil {
		return err
	}
	infos, err := db.sstables.List(match)
	marks := db.pebble.NewBatch()
	for _, t := range infos {
		if err == nil {
			err = marks.RangeKeyDelete(t.Span.Start, t.Span.End, nil)
		}
	}
	if err == nil {
		err = marks.Commit(pebble.NoSync)
	}
	db.replaceLock <- struct{}{}
	if err != nil {
		return err
	}
	return db.Flush(db.ctx)
}

// scheduler runs one compaction at a time. It runs none after a failure, and none soon after ENOSPC or damage.
// Unlike the default scheduler, it has no timer.
type scheduler struct {
	db     *DB
	pebble pebble.DBForCompaction
	busy   atomic.Bool
	paused atomic.Bool
}

func (s *scheduler) acquire() bool {
	if !s.db.opened.Load() {
		return false // On a full disk, a compaction would make Open fail.
	}
	if s.db.stopError() != nil || s.db.retryDelay() >= -noSpaceHold || s.db.healer.IsBackingOff() {
		return false
	}
	if !s.busy.CompareAndSwap(false, true) {
		return false
	}
	if s.paused.Load() {
		s.busy.Store(false)
		return false
	}
	return true
}

// pause waits for the running compaction, and starts no other until unpause. It requires replaceLock.
func (s *scheduler) pause(ctx context.Context) error {
	s.paused.Store(true)
	for s.busy.Load() {
		if _, err := receive(ctx, s.db, time.After(busyInterval/10)); err != nil {
			return err
		}
	}
	return nil
}

func (s *scheduler) unpause() {
	s.paused.Store(false)
	s.resume()
}

// resume starts a compaction that TrySchedule refused.
func (s *scheduler) resume() {
	if s.acquire() && !s.pebble.Schedule(s) {
		s.busy.Store(false)
	}
}

func (s *scheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) { return s.acquire(), s }

func (s *scheduler) Done() {
	s.busy.Store(false)
	s.resume()
}

func (s *scheduler) Register(_ int, db pebble.DBForCompaction)         { s.pebble = db }
func (s *scheduler) Unregister()                                       {}
func (s *scheduler) UpdateGetAllowedWithoutPermission()                {}
func (s *scheduler) Started()                                          {}
func (s *scheduler) MeasureCPU(pebble.CompactionGoroutineKind)         {}
func (s *scheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}

// byteCount converts a size that pebble or the file system reports.
func byteCount(size uint64) int64 { return int64(min(size, unlimited)) }
