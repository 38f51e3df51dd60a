package store

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// The queue
//
// A node has one queue for all changes: its own as a primary, and those that it receives as a follower. One goroutine
// passes whatever has gathered to Apply. If a call takes 2 ms for its fsync, the next one thus has all changes of those
// 2 ms, of any partition. A primary numbers and sends a change only after its own backend has accepted it.

const (
	// maxBatchChanges and maxBatchBytes limit one call of Apply. A batch ends with the change that reaches a limit.
	maxBatchChanges = 4096
	maxBatchBytes   = 4 << 20
	// minStallTimeout and maxStallTimeout bound how long one call of Apply keeps other partitions waiting.
	minStallTimeout = 100 * time.Millisecond
	maxStallTimeout = 2 * time.Second
	// retryTimeout ends the search for the bad changes of a batch. By then the writers have stopped waiting.
	retryTimeout = 5 * time.Second
	// stuckTimeout is how long a replica queues changes behind a call that does not return.
	stuckTimeout = 30 * time.Second
	// abandonDelay is how long a canceled write still waits for Apply, so that it usually ends as Replicate would.
	abandonDelay = time.Second
)

// queuedChange is a change that waits for Apply. It has either a write or a receipt.
type queuedChange struct {
	entry
	partition *partition
	write     *write  // for the node's own change, whose step is set after Apply
	receipt   receipt // for the change of another node
	err       error   // the result of Apply
}

// write is a call of Update that waits for the backend.
type write struct {
	token ownership.Token
	// isRepeat says that the store has made the call, to repeat a failed change.
	isRepeat bool
	// Store.mu guards these three fields.
	isApplied, isAbandoned bool
	term                   *term // in which the write has made its key unsettled, or nil

	done        chan struct{} // closed when the next two fields are set
	replication *ownership.Replication
	err         error
}

// submit applies a change of this primary, and starts its replication. An error that claims an outcome is true to it.
func (s *Store) submit(ctx context.Context, w *write, change Change) (*ownership.Replication, error) {
	w.done = make(chan struct{})
	p, err := s.enqueueWrite(w, change)
	if err != nil {
		return nil, err
	}
	wakeup.Signal(s.queued)
	select {
	case <-w.done:
		return w.replication, w.err
	case <-ctx.Done():
	case <-s.lifetime.Done():
	}
	select {
	case <-w.done:
		return w.replication, w.err
	case <-time.After(abandonDelay):
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !w.isApplied {
		w.isAbandoned = true
		p.abandoned++
	}
	cause := errors.Join(context.Cause(ctx), s.lifetime.Err())
	return nil, outcome.Wrap(clusterkit.ErrUnknown, fmt.Errorf("the backend has not applied the change yet: %w", cause))
}

func (s *Store) enqueueWrite(w *write, change Change) (*partition, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.partitionLocked(change.Partition)
	switch {
	case s.lifetime.Err() != nil:
		return nil, clusterkit.ErrStopped
	case w.token.Epoch < p.epoch:
		return nil, fmt.Errorf("%w: %s has a new epoch: write again", clusterkit.ErrUnavailable, w.token.PartitionID)
	case p.isStuck():
		return nil, errApplyHangs(p.index)
	}
	if w.term = s.termLocked(w.token); w.term != nil {
		s.unsettleLocked(w.term, change.Key).isWriting = true
	}
	p.queued++
	s.queue = append(s.queue, queuedChange{entry: entry{Change: change}, partition: p, write: w})
	return p, nil
}

func errApplyHangs(partition int) error {
	return fmt.Errorf("%w: the backend has not finished an earlier change of partition-%d: check the database",
		clusterkit.ErrUnavailable, partition)
}

// awaitAbandoned waits for the changes whose writers have given up. They no longer lock their keys, and could
// otherwise appear between the read of an update and its change.
func (s *Store) awaitAbandoned(ctx context.Context, index int) error {
	s.mu.Lock()
	hasAbandoned := s.partitionLocked(index).abandoned > 0
	s.mu.Unlock()
	if !hasAbandoned {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, applyHangTimeout)
	defer cancel()
	if s.await(ctx, index, func(p *partition) bool { return p.abandoned == 0 }) != nil {
		return errApplyHangs(index)
	}
	return nil
}

// batch has the changes of one turn of applyQueue. Its slices are reused.
type batch struct {
	queued     []queuedChange
	changes    []Change // those of queued, for Apply
	partitions []int    // the indexes of the partitions of queued, each once
}

// applyQueue applies the queued changes until the node stops, or until a call takes so long that another goroutine has
// taken over.
func (s *Store) applyQueue() {
	var b batch
	for {
		if !s.take(&b) {
			if !wakeup.Wait(s.applyCtx, s.queued) {
				return
			}
			runtime.Gosched() // The writers that are ready to run join this batch.
			continue
		}
		successor, began := time.AfterFunc(s.stallTimeout(), s.applyQueue), time.Now()
		s.apply(&b)
		s.applyTimes[1].Store(s.applyTimes[0].Swap(int64(time.Since(began))))
		if !successor.Stop() {
			return
		}
	}
}

// stallTimeout returns when another goroutine takes over from a call of Apply. It follows the speed of the backend. If
// every call took 120 ms, a new one each 100 ms would only queue for the database's lock, with ever smaller batches.
// One slow call among quick ones changes nothing, because it may concern only its own partition.
func (s *Store) stallTimeout() time.Duration {
	usual := time.Duration(min(s.applyTimes[0].Load(), s.applyTimes[1].Load()))
	return min(minStallTimeout+2*usual, maxStallTimeout)
}

// take moves changes from the queue to b, and marks their partitions as busy. It returns false if there are none.
func (s *Store) take(b *batch) bool {
	clear(b.queued)
	clear(b.changes)
	b.queued, b.changes, b.partitions = b.queued[:0], b.changes[:0], b.partitions[:0]
	s.mu.Lock()
	defer s.mu.Unlock()
	size, remaining := 0, s.queue[:0]
	for i := range s.queue {
		c := &s.queue[i]
		if c.partition.isBusy() || len(b.queued) == maxBatchChanges || size >= maxBatchBytes {
			remaining = append(remaining, *c)
			continue
		}
		b.queued, b.changes, size = append(b.queued, *c), append(b.changes, c.Change), size+c.size()
	}
	clear(s.queue[len(remaining):])
	s.queue = remaining
	now := time.Now()
	for i := range b.queued {
		p := b.queued[i].partition
		p.queued--
		if !p.isBusy() {
			p.busySince, b.partitions = now, append(b.partitions, p.index)
		}
	}
	return len(b.queued) > 0
}

// apply passes a batch to the backend, tells the writers and the senders, and releases its partitions.
func (s *Store) apply(b *batch) {
	s.applyOrBisect(b.queued, b.changes, b.partitions, time.Now().Add(retryTimeout))
	s.record(b.queued)
	for i := range b.queued {
		if c := &b.queued[i]; c.write != nil {
			s.replicate(c)
		} else if c.err != nil {
			c.receipt.confirm(replyFailed)
		} else {
			c.receipt.confirm(replyStored)
		}
	}
	s.mu.Lock()
	for _, index := range b.partitions {
		s.partitions[index].busySince = time.Time{}
	}
	s.mu.Unlock()
	s.announceRelease()
}

// announceRelease follows each change of the backend. It wakes those who wait for a partition that was busy.
func (s *Store) announceRelease() {
	wakeup.Signal(s.changed)
	s.released.Wake()
	wakeup.Signal(s.queued)
}

// applyOrBisect sets the result of each change. After an error it tries both halves, so that one bad change among
// 1,000 costs about 20 calls, and fails no other.
func (s *Store) applyOrBisect(queued []queuedChange, changes []Change, partitions []int, deadline time.Time) {
	err := s.callApply(changes, partitions)
	if err == nil {
		return
	}
	if len(queued) > 1 && time.Now().Before(deadline) && s.applyCtx.Err() == nil {
		half := len(queued) / 2
		s.applyOrBisect(queued[:half], changesOf(queued[:half]), partitionsOf(queued[:half]), deadline)
		s.applyOrBisect(queued[half:], changesOf(queued[half:]), partitionsOf(queued[half:]), deadline)
		return
	}
	isRejection := len(queued) == 1 && errors.Is(err, clusterkit.ErrInvalid)
	for i := range queued {
		c := &queued[i]
		switch {
		case c.write == nil:
			if c.err = err; isRejection {
				s.calls.noteRejection(c.Partition, err, "key", c.Key)
			}
			s.calls.recordFailure(methodApply, c.Partition, err)
		case isRejection:
			c.err = outcome.Mark(clusterkit.ErrInvalid, err)
		default:
			c.err = outcome.Wrap(clusterkit.ErrUnknown, err)
			if !c.write.isRepeat { // One bad change in an idle partition would otherwise move the role.
				s.calls.recordFailedWrite(c.Partition, err)
			}
		}
	}
}

// changesOf returns a new slice, because a failed call of Apply may have reordered the one that it got.
func changesOf(queued []queuedChange) []Change {
	changes := make([]Change, len(queued))
	for i := range queued {
		changes[i] = queued[i].Change
	}
	return changes
}

func partitionsOf(queued []queuedChange) []int {
	partitions := make([]int, len(queued))
	for i := range queued {
		partitions[i] = queued[i].Partition
	}
	slices.Sort(partitions)
	return slices.Compact(partitions)
}

// callApply calls the backend. The caller has marked the partitions as busy.
func (s *Store) callApply(changes []Change, partitions []int) error {
	return s.calls.watch(methodApply, partitions, func(*call) error { return s.backend.Apply(s.applyCtx, changes) })
}

// record numbers the node's own changes, and adds the results of a batch to the progress and the history.
func (s *Store) record(queued []queuedChange) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var applied uint64
	for i := range queued {
		c := &queued[i]
		switch w := c.write; {
		case w == nil:
			s.followLocked(c)
		case c.err == nil:
			c.step = c.partition.advance(w.token.Epoch)
			s.forgetFailedLocked(c.partition, c.Key)
		case !outcome.IsCertain(c.err):
			s.rememberFailedLocked(c.partition, c.Change, w.token.Epoch)
		case w.isRepeat: // The backend rejects the change now, but may have stored it before.
			s.giveUpLocked(c.partition)
		}
		if w := c.write; w != nil {
			if w.isApplied = true; w.isAbandoned {
				c.partition.abandoned--
			}
		}
		if c.err == nil {
			s.history.add(&c.entry)
			applied++
		}
	}
	s.counters.changes.Add(applied)
}

// replicate sends the node's own change to the followers, and wakes its writer. The receivers are chosen after the
// change got its number. So a learner gets every change that is later than the position of its copy.
func (s *Store) replicate(c *queuedChange) {
	w := c.write
	defer close(w.done)
	if w.err = c.err; w.err != nil {
		return
	}
	t := s.ownership.Topology()
	m := message{entry: c.entry, version: t.Version, partitions: len(t.Partitions)}
	w.replication, w.err = s.ownership.BeginReplication(w.token, func(r *ownership.Replication, to *clusterkit.Node) {
		s.post(to.ID, &m, r)
	})
}
