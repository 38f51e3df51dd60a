package storage

import (
	"bytes"
	"context"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// writeBuffer holds the newest committed changes, which pebble does not have yet.
//
// A memtable is a skip list, and inserting a random key misses the CPU cache on most of its levels. Commit therefore
// adds a small batch to a hash table instead. A drain later moves the whole table to pebble in key order, where each
// insertion starts near the previous one. A key that has changed many times is inserted once.
//
// For example, with memtables of 16 MiB the buffer takes 1 MiB, and a drain starts at three quarters of that. A key of
// 20 bytes with a value of 100 counts as 168 bytes, so one drain sorts about 4,700 such changes.
//
// Invariants:
//
//   - active is newer than draining, which is at least as new as pebble. Reads consult them in that order. They never
//     wait for a drain, which may wait for the disk during an ingest.
//   - A drain is one batch of pebble that consists of whole commits. A commit that bypasses the buffer drains it first.
//     Pebble thus always has a prefix of the commits.
//   - A commit passes admission and the fence before it enters the buffer, and Flush drains the buffer. Code that
//     runs within DB.withFence therefore finds all keys of its span in pebble.
//   - Neither set exceeds DB.writeBufferBytes.
type writeBuffer struct {
	// commitLock orders the commits, and drainLock the drains. Each holds a value while it is free.
	commitLock, drainLock chan struct{}
	// wake starts a drain in the background.
	wake chan struct{}
	// sorted is the batch of a drain, or nil before the first one. drainLock guards it.
	sorted *pebble.Batch

	mu sync.RWMutex
	// draining is empty between drains. Changing it requires drainLock too.
	active, draining changeSet
}

func (b *writeBuffer) init() {
	b.commitLock = make(chan struct{}, 1)
	b.drainLock = make(chan struct{}, 1)
	b.wake = make(chan struct{}, 1)
	b.commitLock <- struct{}{}
	b.drainLock <- struct{}{}
}

// writeBufferBytes returns the capacity of each set of the write buffer, in the unit of batchBytes.
func (db *DB) writeBufferBytes() int64 { return db.memtableSize / 16 }

// batchBytes returns roughly the memory that the changes of a batch need, in the write buffer or in a memtable.
func batchBytes(batch *pebble.Batch) int64 {
	return int64(batch.Len()) + entryOverhead*int64(batch.Count())
}

// apply makes a batch visible that has passed admission and the fence.
func (db *DB) apply(batch *Batch) error {
	b := &db.buffer
	if _, err := receive(db.ctx, db, b.commitLock); err != nil {
		return err
	}
	defer func() { b.commitLock <- struct{}{} }()
	capacity := db.writeBufferBytes()
	if !batch.hasRangeDeletes && b.add(batch.batch, capacity) {
		return nil
	}
	if err := db.drainBuffer(db.ctx); err != nil {
		return err
	}
	return db.pebble.Apply(batch.batch, pebble.NoSync)
}

// add copies a batch of sets and deletes into the buffer. It reports false if the batch does not fit.
func (b *writeBuffer) add(batch *pebble.Batch, capacity int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.active.size()+batchBytes(batch) > capacity {
		return false
	}
	for reader := batch.Reader(); len(reader) > 0; {
		kind, key, value, _, _ := reader.Next() // a batch that we built is well formed
		b.active.put(key, value, kind == pebble.InternalKeyKindDelete)
	}
	// The last quarter is for the commits that arrive before the drain starts.
	if b.active.size() > capacity*3/4 {
		wakeup.Signal(b.wake)
	}
	return true
}

// get reports whether the buffer has a change of a key. If so, value and found are the results of DB.Get.
func (b *writeBuffer) get(key []byte) (value []byte, found, buffered bool) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, set := range []*changeSet{&b.active, &b.draining} {
		if c := set.find(key); c != nil {
			if c.deleted {
				return nil, false, true
			}
			return bytes.Clone(set.value(c)), true, true
		}
	}
	return nil, false, false
}

// newMergedIter returns an iterator over pebble and a copy of the buffered and the uncommitted changes in a span. It
// has to visit the whole buffer, so it starts a drain for the benefit of the next iterator.
func (db *DB) newMergedIter(span kv.Span, uncommitted batchrepr.Reader) (*pebble.Iterator, error) {
	const cheapVisit = 32 // changes
	b := &db.buffer
	b.mu.RLock()
	defer b.mu.RUnlock()
	var overlay *pebble.Batch
	for _, set := range []*changeSet{&b.draining, &b.active} {
		for i := range set.changes {
			c := &set.changes[i]
			if !span.Contains(set.key(c)) {
				continue
			}
			if overlay == nil {
				overlay = db.pebble.NewIndexedBatch() // The garbage collector frees it after the iterator.
			}
			if err := set.writeChange(overlay, c); err != nil {
				return nil, err
			}
		}
	}
	if overlay != nil || len(b.active.changes) > cheapVisit {
		wakeup.Signal(b.wake)
	}
	if len(uncommitted) > 0 && overlay == nil {
		overlay = db.pebble.NewIndexedBatch()
	}
	if err := copyChanges(overlay, uncommitted, span); err != nil {
		return nil, err
	}
	options := &pebble.IterOptions{LowerBound: span.Start, UpperBound: span.End}
	if overlay == nil {
		return db.pebble.NewIter(options)
	}
	return overlay.NewIter(options)
}

// copyChanges adds the changes of a Batch that affect a span to another batch.
func copyChanges(to *pebble.Batch, from batchrepr.Reader, span kv.Span) (err error) {
	for len(from) > 0 && err == nil {
		kind, key, value, _, _ := from.Next() // a batch that we built is well formed
		switch {
		case kind == pebble.InternalKeyKindRangeDelete && span.Overlaps(kv.Span{Start: key, End: value}):
			err = to.DeleteRange(key, value, nil)
		case kind == pebble.InternalKeyKindDelete && span.Contains(key):
			err = to.Delete(key, nil)
		case kind == pebble.InternalKeyKindSet && span.Contains(key):
			err = to.Set(key, value, nil)
		}
	}
	return err
}

func (db *DB) drainLoop() {
	for wakeup.Wait(db.ctx, db.buffer.wake) {
		_ = db.drainBuffer(db.ctx) // An error means that the store has stopped.
	}
}

// drainBuffer moves all changes to pebble that were committed before the call.
func (db *DB) drainBuffer(ctx context.Context) error {
	b := &db.buffer
	if _, err := receive(ctx, db, b.drainLock); err != nil {
		return err
	}
	defer func() { b.drainLock <- struct{}{} }()
	if err := db.stopError(); err != nil {
		return err // A failed drain has left its changes in draining.
	}
	b.mu.Lock()
	b.active, b.draining = b.draining, b.active
	select {
	case <-b.wake: // This drain serves the request.
	default:
	}
	b.mu.Unlock()
	if len(b.draining.changes) == 0 {
		return nil
	}

	if b.sorted == nil {
		b.sorted = db.pebble.NewBatch(pebble.WithMaxRetainedSizeBytes(int(db.writeBufferBytes())))
	}
	if err := b.draining.writeSorted(b.sorted); err != nil {
		return db.fail(err)
	}
	if err := db.pebble.Apply(b.sorted, pebble.NoSync); err != nil {
		return db.fail(err)
	}
	b.sorted.Reset()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.draining.reset()
	return nil
}
