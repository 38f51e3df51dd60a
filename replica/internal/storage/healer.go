package storage

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

const (
	// recheckInterval is the time between two reads of a damaged file, and the longest pause of compactions.
	recheckInterval = time.Minute
	// problemSpanLifetime is a little longer than the five minutes for which pebble avoids the inputs of a failed
	// compaction. Pebble avoids them even after a repair.
	problemSpanLifetime = 6 * time.Minute
	// backlogSublevels is the depth of L0 at which the healer acts on blocked compactions.
	backlogSublevels = maxL0Sublevels / 2
	// ioErrorSublevels replaces backlogSublevels for an I/O error, which may end by itself.
	ioErrorSublevels = 4 * maxL0Sublevels
)

// healer is the state of healLoop, which keeps compactions going while tables are damaged.
type healer struct {
	wake chan struct{}

	mu          sync.Mutex
	suspects    map[string]bool // files that have caused an error and await inspection
	blockers    map[string]bool // files that have made a compaction fail
	lastFailure time.Time       // of a compaction
	backoff     time.Duration   // the pause of compactions after lastFailure
	// compactionErr is the error at lastFailure, until pebble has reported it again as a background error.
	compactionErr error
}

func (h *healer) suspect(path string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.suspects[path] = true
	wakeup.Signal(h.wake)
}

func (h *healer) takeSuspects() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	paths := slices.Sorted(maps.Keys(h.suspects))
	clear(h.suspects)
	return paths
}

// compactionEnded pauses compactions if one has hit damage.
func (h *healer) compactionEnded(info pebble.CompactionInfo) {
	if info.Err == nil {
		return
	}
	path := damagedTable(info.Err)
	if path == "" {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.suspects[path] = true
	h.blockers[path] = true
	h.lastFailure = time.Now()
	h.compactionErr = info.Err
	h.backoff = min(max(2*h.backoff, idleInterval), recheckInterval)
	wakeup.Signal(h.wake)
}

// takeCompactionError reports whether a background error is that of the compaction that has just ended.
func (h *healer) takeCompactionError(err error) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !errors.Is(err, h.compactionErr) {
		return false
	}
	h.compactionErr = nil
	return true
}

// pruneBlockers forgets the files that have no defect any more, and returns the others.
func (h *healer) pruneBlockers(hasDefect func(path string) bool) []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.blockers, func(path string, _ bool) bool { return !h.suspects[path] && !hasDefect(path) })
	if len(h.blockers) == 0 {
		h.backoff = min(h.backoff, idleInterval)
	}
	return slices.Sorted(maps.Keys(h.blockers))
}

func (h *healer) isBlocked() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.blockers) > 0
}

func (h *healer) isBackingOff() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Since(h.lastFailure) < h.backoff
}

func (h *healer) hasProblemSpans() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Since(h.lastFailure) < problemSpanLifetime
}

// healLoop handles damage that the engine has not repaired. It sleeps while the store is intact.
func (db *DB) healLoop() {
	var lastRecheck, lastWarning time.Time
	rewritten := make(map[string]bool)
	for {
		if len(db.damage.current.Load().defects) == 0 && !db.healer.hasProblemSpans() && !db.healer.isBlocked() {
			if _, err := receive(db.ctx, db, db.healer.wake); err != nil {
				return
			}
			lastRecheck = time.Now()
			clear(rewritten)
		}
		err := errors.Join(db.inspectSuspects(), db.unblockCompactions())
		if time.Since(lastRecheck) >= recheckInterval {
			err = errors.Join(err, db.recheckDefects(rewritten))
			lastRecheck = time.Now()
		}
		if db.sleep(idleInterval) != nil {
			return
		}
		if err != nil && time.Since(lastWarning) >= recheckInterval {
			db.config.Logger.Warn("storage cannot compact around damaged data", "error", err.Error())
			lastWarning = time.Now()
		}
	}
}

func (db *DB) inspectSuspects() error {
	err := db.pruneDefects()
	for _, path := range db.healer.takeSuspects() {
		if !db.hasDefect(path) {
			err = errors.Join(err, db.inspect(path))
		}
	}
	return err
}

// recheckDefects reads the damaged files again. It also tries once to rewrite each table whose metadata is bad. That
// succeeds for a bad filter, and for a file that pebble opened before the file was damaged or deleted.
func (db *DB) recheckDefects(rewritten map[string]bool) error {
	var err error
	inspected := make(map[string]bool)
	for _, d := range db.damage.current.Load().defects {
		if !inspected[d.File] {
			inspected[d.File] = true
			err = errors.Join(err, db.inspect(d.File))
		}
	}
	for _, d := range db.damage.current.Load().defects {
		if rewritten[d.File] || db.healer.isBlocked() || !d.Span.IsEmpty() && !d.Span.Covers(d.tableSpan) {
			continue
		}
		rewritten[d.File] = true
		if err := db.markTables(d.isIn); err != nil {
			return err
		}
		err = errors.Join(err, db.pebble.Compact(db.ctx, d.tableSpan.Start, d.tableSpan.End, false))
	}
	return err
}

// unblockCompactions acts when failed compactions have left a backlog. Until then, damaged files stay as they are.
func (db *DB) unblockCompactions() error {
	blockers := db.healer.pruneBlockers(db.hasDefect)
	for _, path := range blockers {
		if err := db.quarantineBlocker(path); err != nil {
			return err
		}
	}
	if len(blockers) > 0 || !db.healer.hasProblemSpans() || db.Stats().L0Sublevels < backlogSublevels {
		return nil
	}
	return db.compactL0()
}

// quarantineBlocker quarantines the defects of a file, if the store cannot wait any longer for compactions.
func (db *DB) quarantineBlocker(path string) error {
	sublevels, full := db.Stats().L0Sublevels, db.Full()
	isUrgent := func(d defect) bool {
		limit := ioErrorSublevels
		if pebble.IsCorruptionError(d.Err) {
			limit = backlogSublevels
		}
		return d.File == path && !d.extent.IsEmpty() && (full || sublevels >= limit)
	}
	if !slices.ContainsFunc(db.damage.current.Load().defects, isUrgent) {
		return nil
	}
	if _, err := receive(db.ctx, db, db.replaceLock); err != nil {
		return err
	}
	defer func() { db.replaceLock <- struct{}{} }()
	if err := db.inspect(path); err != nil {
		return err
	}
	for {
		defects := db.damage.current.Load().defects
		index := slices.IndexFunc(defects, isUrgent)
		if index < 0 {
			return nil
		}
		if err := db.quarantine(db.ctx, defects[index].extent); err != nil {
			return err
		}
	}
}

// compactL0 moves the current tables of L0 down. Manual compactions ignore the problem spans of pebble.
func (db *DB) compactL0() error {
	tables, err := db.tables(func(t table) bool { return t.level == 0 })
	if err != nil {
		return err
	}
	for _, target := range tables {
		remaining, err := db.tables(func(t table) bool { return t.level == 0 && t.FileNum == target.FileNum })
		if err != nil {
			return err
		}
		if len(remaining) == 0 {
			continue
		}
		// Pebble extends the compaction of one key to all tables of L0 that overlap each other.
		if err := db.pebble.Compact(db.ctx, target.span.Start, kv.Successor(target.span.Start), false); err != nil {
			return err
		}
	}
	return nil
}
