package store

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

const (
	// A learner begins with batches of minReplayChanges. Writers may be waiting for the end of a call, so it doubles
	// them only while a call takes less than quickReplayTime, or hardly longer than the one before.
	minReplayChanges = 16
	quickReplayTime  = 250 * time.Millisecond
)

var errLostDuringCopy = errors.New("the backend has lost its data during the copy")

// learner is one attempt to bring a replica in sync:
//
//  1. It begins to hold new changes back.
//  2. It fetches the changes that it has missed, or else the output of Save, and keeps them in a spool.
//  3. It passes the spool to Apply or Load. The replica now has everything up to the position of the response.
//  4. It applies the held changes that are later, until none is left.
type learner struct {
	*Store
	transition     clusterkit.Transition
	held           *backlog
	beganIn        uint64 // the store generation
	batchLimit     int
	lastReplayTime time.Duration // of the last batch that raised batchLimit
}

// learn is the hook for RoleLearner.
func (s *Store) learn(ctx context.Context, t clusterkit.Transition) error {
	if t.Primary == nil {
		return errors.New("the partition has no primary to copy from")
	}
	if err := s.bookmarks.verify(ctx); err != nil {
		return err
	}
	l := &learner{Store: s, transition: t, batchLimit: minReplayChanges}
	l.held = &backlog{changes: spool{dir: s.tempDir}}
	s.lockPartition(t.Partition).backlog = l.held
	l.beganIn = s.generation
	s.mu.Unlock()
	defer l.endHolding()
	defer context.AfterFunc(ctx, l.discardBacklog)() // Load may never return.

	if err := s.exclusively(ctx, t.Partition, func() error { return l.run(ctx) }); err != nil {
		return err
	}
	return s.bookmarks.verify(ctx)
}

func (l *learner) run(ctx context.Context) error {
	received := &spool{dir: l.tempDir}
	defer received.close()
	defer context.AfterFunc(ctx, received.close)()
	have := l.lockPartition(l.transition.Partition).progressForReturn().in(l.transition.Epoch)
	l.mu.Unlock()
	result, err := l.fetch(ctx, have, received)
	if err != nil {
		return fmt.Errorf("copy from %s: %w", l.transition.Primary.ID, err)
	}

	counter := &l.counters.copies
	if result.IsCatchUp {
		counter, err = &l.counters.catchUps, l.catchUp(ctx, received, result)
	} else {
		err = l.load(ctx, received, result)
	}
	if err != nil {
		return err
	}
	received.close()
	if err := l.drainBacklog(ctx, result.From); err != nil {
		return err
	}
	l.calls.forgetRejection(l.transition.Partition)
	counter.Add(1)
	return nil
}

// catchUp applies the changes that the replica has missed.
func (l *learner) catchUp(ctx context.Context, missed io.Reader, result copyResult) error {
	entries := &entryReader{from: bufio.NewReaderSize(missed, bufferBytes)}
	for remaining := result.Changes; remaining > 0; {
		read, err := l.replay(ctx, entries, remaining, position{})
		if err != nil {
			return err
		}
		remaining -= read
	}
	p := l.lockPartition(l.transition.Partition)
	defer l.mu.Unlock()
	if !result.HasFailedChanges { // Whatever else the primary had given the replica was among the missed changes.
		p.progress.unsureIn = 0
	}
	return nil
}

// load replaces the replica's data. The output of Save may have any change up to result.To.
func (l *learner) load(ctx context.Context, saved io.Reader, result copyResult) error {
	index := l.transition.Partition
	if err := l.loadPartition(ctx, index, saved); err != nil {
		l.calls.noteRejection(index, err)
		return err
	}
	p := l.lockPartition(index)
	defer l.mu.Unlock()
	if l.beganIn != l.generation {
		return errLostDuringCopy
	}
	p.progress = progress{isKnown: true, complete: result.From, newest: result.To}
	if result.HasFailedChanges {
		p.progress.unsureIn = l.transition.Epoch
	}
	return nil
}

// drainBacklog applies the held changes that are later than the position of the copy.
//
// Under load the backlog is never empty. So once a batch has taken all of it, and one more can take the rest, new
// changes go to the queue again. They wait there for that last batch.
func (l *learner) drainBacklog(ctx context.Context, copied position) error {
	// A held change of an earlier epoch is either in the copy, or the primary lacks it.
	if epochStart := (position{Epoch: l.transition.Epoch}); epochStart.isAfter(copied) {
		copied = epochStart
	}
	entries := &entryReader{from: bufio.NewReaderSize(&l.held.changes, bufferBytes)}
	for read, remaining := initialCredit, 0; ; {
		p := l.lockPartition(l.transition.Partition)
		if l.held.count == 0 || (l.held.isDraining && read == remaining && l.held.count <= l.batchLimit) {
			p.backlog, p.copied, p.busySince = nil, copied, time.Now()
		}
		l.held.isDraining = true
		l.held.earn(read)
		remaining = l.held.count
		isLost := l.beganIn != l.generation
		l.mu.Unlock()
		if isLost {
			return errLostDuringCopy
		}
		if remaining == 0 {
			return nil
		}
		var err error
		if read, err = l.replay(ctx, entries, remaining, copied); err != nil {
			return err
		}
		l.mu.Lock()
		l.held.count -= read
		l.mu.Unlock()
	}
}

// replay reads one batch of at most limit entries, applies those after a position, and returns how many it has read.
func (l *learner) replay(ctx context.Context, entries *entryReader, limit int, after position) (read int, err error) {
	var batch []queuedChange
	for size := 0; read < limit && len(batch) < l.batchLimit && size < maxBatchBytes; read++ {
		e, err := entries.next()
		if err != nil {
			return 0, unexpectedEOF(err)
		}
		if e.Partition != l.transition.Partition {
			return 0, errMalformed
		}
		if size += e.size(); e.to.isAfter(after) {
			batch = append(batch, queuedChange{entry: e})
		}
	}
	if err := ctx.Err(); err != nil || len(batch) == 0 {
		return read, err
	}

	index, began := l.transition.Partition, time.Now()
	if err := l.callApply(changesOf(batch), []int{index}); err != nil {
		l.calls.noteRejection(index, err)
		l.calls.recordFailure(methodApply, index, err)
		l.setProgress(index, progress{}) // A copy may succeed where a change keeps failing.
		return 0, err
	}
	if len(batch) == l.batchLimit {
		l.adjustBatchLimit(time.Since(began))
	}
	p := l.lockPartition(index)
	l.mu.Unlock()
	for i := range batch {
		batch[i].partition = p
	}
	l.record(batch)
	return read, nil
}

func (l *learner) adjustBatchLimit(taken time.Duration) {
	if l.lastReplayTime == 0 || taken < max(quickReplayTime, l.lastReplayTime*3/2) {
		l.batchLimit, l.lastReplayTime = min(2*l.batchLimit, maxBatchChanges), taken
	}
}

// discardBacklog frees the held changes of an attempt that can no longer succeed.
func (l *learner) discardBacklog() {
	l.held.changes.close()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held.stopDraining()
}

// endHolding lets new changes reach the queue again. After a failed attempt they leave a gap, which progress records.
func (l *learner) endHolding() {
	l.lockPartition(l.transition.Partition).backlog = nil
	l.mu.Unlock()
	l.discardBacklog()
}
