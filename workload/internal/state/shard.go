package state

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/workload/internal/hold"
)

var errClosed = fmt.Errorf("%w: the state has moved on: return from the work", topology.ErrNotPrimary)

// shard is what a node has of one partition: a value, a checkpoint, or nothing.
type shard[T any] struct {
	index int
	// hasData and savedBytes let the status read the shard while the application holds mu.
	hasData    atomic.Bool
	savedBytes atomic.Int64
	// expectedBytes is the size of the last checkpoint that this node has loaded or saved as the primary.
	expectedBytes atomic.Int64
	// paused, if it is not nil, is closed at the end of a split. No access begins until then.
	paused atomic.Pointer[chan struct{}]

	// unsaved is the newest version that a primary has failed to save. An older state lacks more than an interval.
	// It has its own lock, so that a change of it waits for no call of the application.
	unsaved   version
	unsavedMu sync.Mutex

	// Only the partition's hook uses these. endCheckpoints ends the checkpoints of the current promotion, or is nil.
	// openEpoch is the epoch in which that has opened the value, or 0 once it is closed.
	endCheckpoints context.CancelFunc
	openEpoch      uint64

	// mu is held while the application uses value.
	mu lock
	summary
	// Invariant: if hasValue is true, saved is nil. isOpen implies hasValue.
	value    T
	hasValue bool
	saved    *checkpoint
	// isOpen means that the application may use value.
	isOpen bool
}

// obstacle is the reason to repeat an access.
type obstacle uint8

const (
	obstacleNone   obstacle = iota
	obstaclePaused          // a split is in progress
	obstacleSplit           // the shard belongs to more partitions than the caller has assumed
)

// access calls f, unless it returns an obstacle or an error of its own.
func (sh *shard[T]) access(
	ctx context.Context, held *hold.Hold, partitions int, changes bool, f func(T) error,
) (obstacle, error) {
	weight := int64(1)
	if changes {
		weight = exclusive
	}
	if err := sh.mu.acquire(ctx, weight); err != nil {
		return obstacleNone, err
	}
	defer sh.mu.release(weight)
	isNested := held.EnterState() // A split then waits for the outer access, which must be able to end.
	defer held.LeaveState()
	// A successor asks for the version only once this node knows of it, so it misses no change that passes here.
	switch {
	case !sh.isOpen || !held.Survives():
		return obstacleNone, errClosed
	case sh.paused.Load() != nil && !isNested:
		return obstaclePaused, nil
	case sh.partitions > partitions:
		return obstacleSplit, nil
	case changes:
		sh.version.changes++
		held.NoteChange()
	}
	return obstacleNone, f(sh.value)
}

// pause makes new accesses wait, and returns when the others have ended, or ctx is done.
//
// Suppose that an Update calls a function, which waits for the end of the split. If the split had been committed, its
// hook would wait for that Update in turn. So the split waits here, where the leader can still give it up.
func (sh *shard[T]) pause(ctx context.Context) error {
	sh.paused.CompareAndSwap(nil, new(make(chan struct{})))
	return sh.mu.awaitIdle(ctx)
}

// unpause ends a pause, if there is one.
func (sh *shard[T]) unpause() {
	if paused := sh.paused.Swap(nil); paused != nil {
		close(*paused)
	}
}

// awaitUnpaused returns nil once the shard is not paused.
func (sh *shard[T]) awaitUnpaused(ctx context.Context, held *hold.Hold) error {
	paused := sh.paused.Load()
	if paused == nil {
		return nil
	}
	select {
	case <-*paused:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-held.Context().Done():
		return errClosed
	}
}

// describe returns the summary of the shard, and its checkpoint, which is nil if it has a value or nothing.
func (sh *shard[T]) describe() (summary, *checkpoint) {
	sh.mu.RLock()
	defer sh.mu.RUnlock()
	return sh.summary, sh.saved
}

// accept stores a checkpoint, unless the shard has one that is as new, or isWanted returns false.
func (sh *shard[T]) accept(c *checkpoint, isWanted func() bool) bool {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if !isWanted() {
		return false
	}
	if c.version.isNewer(sh.version) {
		sh.setCheckpoint(c)
	}
	return true
}

// noteUnsaved records a version that a primary has failed to save, or none if v is zero. It returns the newest one.
func (sh *shard[T]) noteUnsaved(v version) version {
	sh.unsavedMu.Lock()
	defer sh.unsavedMu.Unlock()
	if v.isNewer(sh.unsaved) {
		sh.unsaved = v
	}
	return sh.unsaved
}

// newestUnsaved returns the newest version that a primary has failed to save, as far as this node knows.
func (sh *shard[T]) newestUnsaved() version { return sh.noteUnsaved(version{}) }

// setCheckpoint replaces the content of the shard with c, which may be nil. The caller holds sh.mu.
func (sh *shard[T]) setCheckpoint(c *checkpoint) {
	var none T
	sh.summary, sh.value, sh.hasValue, sh.isOpen, sh.saved = summary{}, none, false, false, c
	sh.hasData.Store(c != nil)
	sh.savedBytes.Store(0)
	if c != nil {
		sh.summary = c.summary
		sh.savedBytes.Store(c.bytes())
	}
}

// setValue replaces the content of the shard with a value. The caller holds sh.mu.
func (sh *shard[T]) setValue(value T, s summary, isOpen bool) {
	sh.summary, sh.value, sh.hasValue, sh.isOpen, sh.saved = s, value, true, isOpen, nil
	sh.hasData.Store(true)
	sh.savedBytes.Store(0)
}

// open replaces the content of the shard with a value that the application may use. It returns false unless that
// content is still the checkpoint from which the value was loaded.
func (sh *shard[T]) open(value T, s summary, loaded *checkpoint) bool {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.version != loaded.version || sh.version.epoch > s.version.epoch {
		return false
	}
	if sh.version.epoch == s.version.epoch {
		s.version.changes = sh.version.changes + 1
	}
	sh.setValue(value, s, true)
	sh.expectedBytes.Store(loaded.bytes())
	return true
}

// close refuses further changes. isFinal says that the epoch cannot resume.
func (sh *shard[T]) close(epoch uint64, isFinal bool) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	isFinal = isFinal && sh.hasValue && sh.version.epoch == epoch
	if sh.isOpen || (isFinal && !sh.isFinal) {
		sh.isClosed, sh.isFinal = true, isFinal
		sh.version.changes++ // The next checkpoint replaces an equal one.
	}
	sh.isOpen = false
}

// resume opens the value for an epoch, if no other node can have been the primary since the shard was last open.
func (sh *shard[T]) resume(epoch uint64, partitions int) bool {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if !sh.hasValue || sh.partitions != partitions || (sh.version.epoch != epoch && sh.version.epoch+1 != epoch) {
		return false
	}
	if sh.version.epoch != epoch {
		sh.version = version{epoch: epoch}
	}
	sh.isOpen, sh.isClosed, sh.isFinal = true, false, false
	sh.version.changes++
	return true
}

// drop frees the content of the shard. Unless others have a copy, it keeps the fact of the loss, and returns true.
func (sh *shard[T]) drop(othersHaveCopy bool) (isLost bool) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	isLost = !othersHaveCopy && sh.version.isReal()
	if sh.setCheckpoint(nil); isLost {
		sh.setCheckpoint(&checkpoint{summary: summary{version: lost}})
	}
	return isLost
}
