package state

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/workload/internal/hold"
)

var errClosed = fmt.Errorf("%w: the state has moved on: return from the work", topology.ErrNotPrimary)

// version orders the states of a partition. The zero value means that there is none.
type version struct {
	// epoch is that of the last primary of the state. changes counts what that primary has done with it.
	epoch, changes uint64
}

// blank is the version of a state that is known never to have existed, as in a rollout that adds it to the program.
var blank = version{changes: 1}

func (v version) compare(other version) int {
	return cmp.Or(cmp.Compare(v.epoch, other.epoch), cmp.Compare(v.changes, other.changes))
}

func (v version) isNewer(other version) bool { return v.compare(other) > 0 }

// summary describes what a node has of a partition.
type summary struct {
	version version
	// isFinal means that the state has every change that its epoch has made, or ever will.
	isFinal bool
	// partitions is the number of partitions to which the state belongs. It may have doubled since.
	partitions int
}

// precedes reports whether no replica can have a newer state from before an epoch.
func (s summary) precedes(epoch uint64) bool { return s.isFinal && s.version.epoch+1 == epoch }

// checkpoint is the saved form of a value. It is immutable.
type checkpoint struct {
	summary
	pieces [][]byte
}

func (c *checkpoint) bytes() (size int64) {
	for _, piece := range c.pieces {
		size += int64(len(piece))
	}
	return size
}

// shard is what a node has of one partition: a value, a checkpoint, or nothing.
type shard[T any] struct {
	index int
	// hasData and savedBytes let the status read the shard while the application holds mu.
	hasData    atomic.Bool
	savedBytes atomic.Int64
	// endCheckpoints ends the checkpoints of the current promotion, or is nil. Only the partition's hook uses it.
	endCheckpoints context.CancelFunc

	// mu is held while the application uses value.
	mu sync.RWMutex
	summary
	// Invariant: if hasValue is true, saved is nil. isOpen implies hasValue.
	value    T
	hasValue bool
	saved    *checkpoint
	// isOpen means that the application may use value.
	isOpen bool
}

// access calls f, unless the shard belongs to more partitions than the caller has assumed.
func (sh *shard[T]) access(held *hold.Hold, partitions int, changes bool, f func(T) error) (wasSplit bool, _ error) {
	if changes {
		sh.mu.Lock()
		defer sh.mu.Unlock()
	} else {
		sh.mu.RLock()
		defer sh.mu.RUnlock()
	}
	// A successor asks for the version only once this node knows of it, so it misses no change that passes here.
	switch {
	case !sh.isOpen || !held.Survives():
		return false, errClosed
	case sh.partitions > partitions:
		return true, nil
	case changes:
		sh.version.changes++
		held.NoteChange()
	}
	return false, f(sh.value)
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

// close refuses further changes. isFinal says that the epoch cannot resume.
func (sh *shard[T]) close(epoch uint64, isFinal bool) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.isOpen = false
	if isFinal && sh.hasValue && sh.version.epoch == epoch && !sh.isFinal {
		sh.isFinal = true
		sh.version.changes++ // The final checkpoint replaces an equal one.
	}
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
	sh.isOpen, sh.isFinal = true, false
	return true
}

// drop frees the content of the shard.
func (sh *shard[T]) drop() {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.setCheckpoint(nil)
}
