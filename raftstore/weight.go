package raftstore

import (
	"errors"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

const (
	// logBytes is how much the entries behind a snapshot may weigh before the next
	// one is taken, unless a snapshot weighs more: then it is as much as a snapshot, so that
	// what is written to the disk at most doubles. Raft counts entries, and not what they weigh.
	logBytes = 1 << 20
	// leastTrailing is how many entries a snapshot leaves behind: a follower
	// that is a little late must find what it lacks. Raft's own 10,240 may weigh gigabytes.
	leastTrailing = 2 * maxInFlight
)

// weight weighs the entries that were applied since the newest snapshot. add,
// reset and saved of a restored snapshot are for raft's goroutine of the FSM;
// everything may be read by others.
type weight struct {
	limit    int64
	bytes    atomic.Int64
	snapshot atomic.Int64  // what the newest snapshot weighs
	heavy    chan struct{} // cap 1: it is time for another
}

func (w *weight) add(n int) {
	if w.bytes.Add(int64(n)) > max(w.limit, w.snapshot.Load()) {
		wakeup.Signal(w.heavy)
	}
}

func (w *weight) reset() { w.bytes.Store(0) }

func (w *weight) saved(n int) { w.snapshot.Store(int64(n)) }

// compact has a snapshot taken in the background, unless one is being taken.
func (s *Store) compact() {
	if s.compacting.Swap(true) {
		return
	}
	s.await(func() error {
		defer s.compacting.Store(false)
		err := s.awaitFuture(s.raft.Snapshot())
		if err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) && !errors.Is(err, raft.ErrRaftShutdown) {
			s.log.Warn("Raft log compaction failed, and is retried when the log has grown", "error", err)
		}
		return nil
	})
}
