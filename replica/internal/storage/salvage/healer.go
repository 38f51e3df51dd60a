package salvage

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

const (
	// pollInterval is the time between two rounds of the Healer, and the first pause of compactions after a failure.
	pollInterval = time.Second
	// RecheckInterval is the time between two reads of a damaged file, and the longest pause of compactions.
	RecheckInterval = time.Minute
	// ProblemSpanLifetime is a little longer than the five minutes for which pebble avoids the inputs of a failed
	// compaction. Pebble avoids them even after a repair.
	ProblemSpanLifetime = 6 * time.Minute
)

// Healer keeps compactions going while sstables are damaged.
//
// Suppose that a compaction meets a bad block, in a store whose writes slow down above 8 sublevels of L0. The Healer
// pauses compactions for 1 s, then for 2 s, and so on up to a minute, so that they do not fail in a loop. Each further
// flush adds a sublevel. If no repair has come at 8 sublevels, the Healer quarantines the defect, and compactions
// resume.
//
// An I/O error may end by itself, so the Healer waits for 64 sublevels in that case, and reads the file again every
// minute. A full disk ends either wait, because only compactions can free space.
type Healer struct {
	tracker   *Tracker
	exciser   *Exciser
	compactor Compactor
	// backlogSublevels is the depth of L0 at which the Healer acts on blocked compactions. ioErrorSublevels replaces it
	// for an I/O error.
	backlogSublevels, ioErrorSublevels int
	wake                               chan struct{}

	mu          sync.Mutex
	suspects    map[string]bool // files that have caused an error and await inspection
	blockers    map[string]bool // files that have made a compaction fail
	lastFailure time.Time       // of a compaction
	backoff     time.Duration   // the pause of compactions after lastFailure
	// compactionErr is the error at lastFailure, until pebble has reported it again as a background error.
	compactionErr error
}

// NewHealer returns the Healer of a store whose writes slow down above a number of sublevels in L0.
func NewHealer(exciser *Exciser, compactor Compactor, backlogSublevels int) *Healer {
	return &Healer{
		tracker: exciser.tracker, exciser: exciser, compactor: compactor,
		backlogSublevels: backlogSublevels, ioErrorSublevels: 8 * backlogSublevels,
		wake: make(chan struct{}, 1), suspects: make(map[string]bool), blockers: make(map[string]bool),
	}
}

// Suspect has Run inspect a file that has caused an error. It does not block.
func (h *Healer) Suspect(path string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.suspects[path] = true
	wakeup.Signal(h.wake)
}

func (h *Healer) takeSuspects() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	paths := slices.Sorted(maps.Keys(h.suspects))
	clear(h.suspects)
	return paths
}

// CompactionEnded is pebble's EventListener.CompactionEnd. It pauses compactions if one has hit damage.
func (h *Healer) CompactionEnded(info pebble.CompactionInfo) {
	if info.Err == nil {
		return
	}
	path := sstables.DamagedPath(info.Err)
	if path == "" {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.suspects[path] = true
	h.blockers[path] = true
	h.lastFailure = time.Now()
	h.compactionErr = info.Err
	h.backoff = min(max(2*h.backoff, pollInterval), RecheckInterval)
	wakeup.Signal(h.wake)
}

// TakeCompactionError reports whether a background error is that of the compaction that has just ended. It does so
// once for each compaction.
func (h *Healer) TakeCompactionError(err error) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !errors.Is(err, h.compactionErr) {
		return false
	}
	h.compactionErr = nil
	return true
}

// pruneBlockers forgets the files that have no defect any more, and returns the others.
func (h *Healer) pruneBlockers() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	isHealed := func(path string, _ bool) bool { return !h.suspects[path] && !h.tracker.hasDefect(path) }
	maps.DeleteFunc(h.blockers, isHealed)
	if len(h.blockers) == 0 {
		h.backoff = min(h.backoff, pollInterval)
	}
	return slices.Sorted(maps.Keys(h.blockers))
}

// IsBlocked reports whether a known defect has made a compaction fail. More compactions or a stall would not help.
func (h *Healer) IsBlocked() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.blockers) > 0
}

// IsBackingOff reports whether compactions must pause, because one has just failed.
func (h *Healer) IsBackingOff() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Since(h.lastFailure) < h.backoff
}

func (h *Healer) hasProblemSpans() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Since(h.lastFailure) < ProblemSpanLifetime
}

// Run handles the damage that the engine has not repaired, until ctx ends. It sleeps while the store is intact.
func (h *Healer) Run(ctx context.Context) {
	var lastRecheck, lastWarning time.Time
	rewritten := make(map[string]bool)
	for {
		if len(h.tracker.Current().defects) == 0 && !h.hasProblemSpans() && !h.IsBlocked() {
			select {
			case <-h.wake:
			case <-h.tracker.inspected:
			case <-ctx.Done():
				return
			}
			lastRecheck = time.Now()
			clear(rewritten)
		}
		err := errors.Join(h.inspectSuspects(), h.unblockCompactions(ctx))
		if time.Since(lastRecheck) >= RecheckInterval {
			err = errors.Join(err, h.recheckDefects(rewritten))
			lastRecheck = time.Now()
		}
		if !wakeup.Sleep(ctx, pollInterval) {
			return
		}
		if err != nil && time.Since(lastWarning) >= RecheckInterval {
			h.tracker.logger.Warn("storage cannot compact around damaged data", "error", err.Error())
			lastWarning = time.Now()
		}
	}
}

func (h *Healer) inspectSuspects() error {
	err := h.tracker.pruneDefects()
	for _, path := range h.takeSuspects() {
		if !h.tracker.hasDefect(path) {
			err = errors.Join(err, h.tracker.inspect(path))
		}
	}
	return err
}

// recheckDefects reads the damaged files again. It also tries once to rewrite each sstable whose metadata is bad. That
// succeeds for a bad filter, and for a file that pebble opened before the file was damaged or deleted.
func (h *Healer) recheckDefects(rewritten map[string]bool) error {
	var err error
	inspected := make(map[string]bool)
	for _, d := range h.tracker.Current().defects {
		if !inspected[d.File] {
			inspected[d.File] = true
			err = errors.Join(err, h.tracker.inspect(d.File))
		}
	}
	for _, d := range h.tracker.Current().defects {
		if rewritten[d.File] || h.IsBlocked() || !d.Span.IsEmpty() && !d.Span.Covers(d.SSTableSpan) {
			continue
		}
		rewritten[d.File] = true
		err = errors.Join(err, h.compactor.Rewrite(d.SSTableSpan, d.IsIn))
	}
	return err
}

// unblockCompactions acts when failed compactions have left a backlog. Until then, damaged files stay as they are.
func (h *Healer) unblockCompactions(ctx context.Context) error {
	blockers := h.pruneBlockers()
	for _, path := range blockers {
		if err := h.quarantineBlocker(ctx, path); err != nil {
			return err
		}
	}
	sublevels, _ := h.compactor.Backlog()
	if len(blockers) > 0 || !h.hasProblemSpans() || sublevels < h.backlogSublevels {
		return nil
	}
	return h.compactor.CompactL0()
}

// quarantineBlocker quarantines the defects of a file, if the store cannot wait any longer for compactions.
func (h *Healer) quarantineBlocker(ctx context.Context, path string) error {
	sublevels, full := h.compactor.Backlog()
	isUrgent := func(d sstables.Defect) bool {
		limit := h.ioErrorSublevels
		if pebble.IsCorruptionError(d.Err) {
			limit = h.backlogSublevels
		}
		return d.File == path && !d.Extent.IsEmpty() && (full || sublevels >= limit)
	}
	if !slices.ContainsFunc(h.tracker.Current().defects, isUrgent) {
		return nil
	}
	return h.exciser.quarantineFile(ctx, path, isUrgent)
}
