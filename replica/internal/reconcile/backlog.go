package reconcile

import (
	"context"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// A reconciler warns when fullPoolChecks checks in a row have found its pool full.
	poolCheckInterval = time.Second
	fullPoolChecks    = 3
	// poolWarningInterval is the minimum time between two such warnings.
	poolWarningInterval = time.Minute
)

// Backlog counts the keys of one table on one node.
type Backlog struct {
	// Keys are queued, running, waiting for a timer, or parked. The other counts are parts of them. Above half of
	// MaxQueuedKeys, Keys and Queued are estimates.
	Keys, Queued, Running, Parked int
	// OldestWait is how long the oldest queued key has waited for its call. It is 0 if no key is queued.
	OldestWait time.Duration
}

// PoolFull reports whether keys wait because of MaxCalls.
func (b Backlog) PoolFull() bool { return b.Running+b.Queued > MaxCalls }

// Backlogs returns the backlog of each reconciled table. It may be called concurrently.
func (runner *Runner) Backlogs() map[string]Backlog {
	backlogs := make(map[string]Backlog, len(runner.reconcilers))
	for _, r := range runner.reconcilers {
		backlogs[r.table] = r.backlog()
	}
	return backlogs
}

func (r *reconciler) backlog() Backlog {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	b := Backlog{Keys: len(r.tasks), Parked: r.parked}
	for reason := range reasonCount {
		queue := &r.queue.byReason[reason]
		b.Queued += queue.queued
		b.Running += queue.running()
		b.OldestWait = max(b.OldestWait, now-queue.oldest(now))
	}
	for refill := range r.refills {
		if refill.state == taskQueued {
			b.Queued-- // It is no key.
		}
	}
	for _, o := range r.overflows {
		for _, keys := range []keyRange{o.current, o.next} {
			if !keys.isEmpty() {
				b.Keys += max(keys.count, 1) // A range that is still scanned may have more keys than its estimate.
				b.Queued += max(keys.count, 1)
				b.OldestWait = max(b.OldestWait, now-keys.since)
			}
		}
	}
	return b
}

// monitorPool warns of a full pool until ctx is done.
func (r *reconciler) monitorPool(ctx context.Context) {
	fullChecks := 0
	var nextWarning time.Time
	for wakeup.Sleep(ctx, poolCheckInterval) {
		backlog := r.backlog()
		// The keys of a suspended reconciler wait for a replica, and not for the function.
		if !backlog.PoolFull() || r.suspended.Load() {
			fullChecks = 0
			continue
		}
		fullChecks++
		if fullChecks >= fullPoolChecks && !time.Now().Before(nextWarning) {
			nextWarning = time.Now().Add(poolWarningInterval)
			r.logger.Warn(
				"the Reconcile pool is full; shorten the calls, return a delay instead of waiting, or add nodes",
				"running", backlog.Running, "queued", backlog.Queued)
		}
	}
}
