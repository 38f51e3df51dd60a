package raftstore

import (
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// compactionBytes is how many bytes of entries trigger a snapshot. Raft's own trigger counts entries and ignores
	// their size. If the last snapshot is larger, its size is the threshold instead, so that snapshots at most double
	// the bytes written to disk. The log's headroom in package disk must stay several times larger.
	compactionBytes = 1 << 20
	// defaultTrailingLogs is how many entries stay in the log after a snapshot, so that a slightly lagging
	// follower can catch up without one. Raft's default of 10,240 entries could take gigabytes.
	defaultTrailingLogs = 2 * maxInFlight
	// snapshotRetryInterval is the pause after a failed snapshot.
	snapshotRetryInterval = 5 * time.Second
)

// compactionTrigger counts the bytes applied since the newest snapshot, and signals when the next snapshot is
// due. Only Raft's FSM goroutine calls add and reset. Any goroutine may read the counters.
type compactionTrigger struct {
	limit        int64         // the minimum threshold, in bytes
	bytes        atomic.Int64  // bytes applied since the newest snapshot
	snapshotSize atomic.Int64  // size of the newest snapshot, in bytes
	due          chan struct{} // signaled when a snapshot is due; capacity 1
}

// add counts n applied bytes, and signals due if the total exceeds the threshold.
func (c *compactionTrigger) add(n int) {
	c.bytes.Add(int64(n))
	c.signalIfDue()
}

// isDue reports whether the bytes since the newest snapshot exceed the threshold.
func (c *compactionTrigger) isDue() bool {
	return c.bytes.Load() > max(c.limit, c.snapshotSize.Load())
}

func (c *compactionTrigger) signalIfDue() {
	if c.isDue() {
		wakeup.Signal(c.due)
	}
}

// reset restarts the count after a snapshot.
func (c *compactionTrigger) reset() { c.bytes.Store(0) }

func (c *compactionTrigger) setSnapshotSize(n int) { c.snapshotSize.Store(int64(n)) }

// compact takes a snapshot in the background if one is due and none is in progress.
//
// The signal that leads here may predate the last snapshot, and Raft would write the same snapshot again.
// The entries that arrive during a snapshot can make the next one due. So compact checks the threshold
// before and after.
func (s *Store) compact() {
	if s.compacting.Swap(true) {
		return
	}
	s.goCall(func() error {
		if s.fsm.compaction.isDue() {
			s.snapshotWithRetries()
		}
		s.compacting.Store(false)
		s.fsm.compaction.signalIfDue()
		return nil
	})
}

// snapshotWithRetries retries a snapshot until it succeeds or the Store closes. A failure loses nothing,
// because the log keeps its entries.
func (s *Store) snapshotWithRetries() {
	for {
		err := s.awaitFuture(s.raft.Snapshot())
		if err == nil || s.ctx.Err() != nil {
			return
		}
		s.log.Warn("Raft log compaction failed; retrying", "error", err)
		if !wakeup.Sleep(s.ctx, snapshotRetryInterval) {
			return
		}
	}
}
