package store

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// partition is this node's replica of one partition. Store.mu guards all fields.
type partition struct {
	index    int
	progress progress
	// isAssumed is true until the first transition shows whether the partition is as new as progress assumes.
	isAssumed bool
	// hasRole is true from a transition to any role until the one to RoleNone.
	hasRole bool
	// strayVersion, if not 0, is the topology version of a change that has arrived without a role; see dropStrays.
	strayVersion uint64
	// failed has the node's own changes for which Apply has failed, by key. The backend may have stored them, and
	// progress does not count them.
	failed map[string]*failedChange
	// loose has the changes beyond progress.complete. It is nil if progress is exact, or if they are unknown.
	loose *looseChanges

	term *term // nil unless the node is the primary

	// These fields decide which changes the replica accepts; see judge.
	epoch         uint64   // the highest that the node has seen
	accepted      position // of the last change from another node
	copied        position // of the last copy or catch-up
	droppedAt     uint64   // the topology version in which the node last gave the replica up
	minPartitions int      // the number of partitions after the last split of the local data

	promotedIn uint64 // the epoch of the last promotion
	sequence   uint64 // the last number that this process has used as the primary
	newSeries  uint64 // counts the positions that it has named without a change; see lead

	queued    int       // the changes in Store.queue
	abandoned int       // the node's own changes that are queued or being applied, and whose writers have given up
	busySince time.Time // when a goroutine took the exclusive right to change the backend, or zero
	backlog   *backlog  // holds new changes back during a copy; otherwise nil
}

func (p *partition) isBusy() bool { return !p.busySince.IsZero() }
func (p *partition) isIdle() bool { return !p.isBusy() && p.queued == 0 }

// isStuck reports whether the replica has been busy for so long that further changes would only fill the memory.
func (p *partition) isStuck() bool { return p.isBusy() && time.Since(p.busySince) > stuckTimeout }

// progressForReturn returns the progress from which the replica may catch up.
func (p *partition) progressForReturn() progress {
	if p.isAssumed || len(p.failed) > 0 {
		return progress{}
	}
	return p.progress
}

// progressAfterCrash returns a progress that stays true whichever changes the replica applies next. They can come only
// from the primary of its epoch or of a later one, once no change of an earlier one is waiting.
func (p *partition) progressAfterCrash() progress {
	have := p.progressForReturn()
	have.unsureIn = cmp.Or(have.unsureIn, p.epoch)
	if !have.isKnown || have.unsureIn == 0 || (!p.isIdle() && have.newest.Epoch != p.epoch) {
		return progress{}
	}
	return have
}

// lead returns the position from which the primary continues. If its data matches none, it names a new one. No other
// replica has that position, so none can catch up across it.
func (p *partition) lead(epoch uint64) position {
	if !p.progress.isExact() {
		p.sequence++
		p.newSeries++
		p.progress = exactly(position{Epoch: epoch, Sequence: p.sequence})
	}
	return p.progress.complete
}

// advance numbers a change that the primary has applied.
func (p *partition) advance(epoch uint64) step {
	from := p.lead(epoch)
	p.sequence++
	p.progress = exactly(position{Epoch: epoch, Sequence: p.sequence})
	return step{from: from, to: p.progress.complete}
}

// partitionLocked returns the replica of a partition. The caller holds s.mu.
func (s *Store) partitionLocked(index int) *partition {
	p := s.partitions[index]
	if p == nil {
		p = &partition{index: index, progress: exactly(position{}), isAssumed: true}
		s.partitions[index] = p
	}
	return p
}

// lockPartition locks s.mu, and returns the replica of a partition. Its progress reflects any reported loss of data.
func (s *Store) lockPartition(index int) *partition {
	s.mu.Lock()
	s.forgetLostProgressLocked()
	return s.partitionLocked(index)
}

// forgetLostProgressLocked makes all replicas copy, if the data has been reported as lost. The caller holds s.mu.
func (s *Store) forgetLostProgressLocked() {
	if generation := s.ownership.StoreGeneration(); generation != s.generation {
		s.generation = generation
		for _, p := range s.partitions {
			p.progress = progress{}
		}
	}
}

// await calls attempt under s.mu, now and whenever a partition has changed, until it returns true or ctx is done.
func (s *Store) await(ctx context.Context, index int, attempt func(*partition) bool) error {
	changed, unsubscribe := s.released.Subscribe()
	defer unsubscribe()
	for {
		isDone := attempt(s.lockPartition(index))
		s.mu.Unlock()
		if isDone {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// exclusively calls f after the partition's queued changes, and keeps later ones waiting until it returns.
func (s *Store) exclusively(ctx context.Context, index int, f func() error) error {
	err := s.await(ctx, index, func(p *partition) bool {
		if !p.isIdle() {
			return false
		}
		p.busySince = time.Now()
		return true
	})
	if err != nil {
		return err
	}
	defer func() {
		s.lockPartition(index).busySince = time.Time{}
		s.mu.Unlock()
		s.announceRelease()
	}()
	return f()
}

// setProgress replaces the progress of a replica.
func (s *Store) setProgress(index int, next progress) {
	s.lockPartition(index).progress = next
	s.mu.Unlock()
}

// onTransition is the node's OnTransition hook.
func (s *Store) onTransition(ctx context.Context, t clusterkit.Transition) error {
	p := s.lockPartition(t.Partition)
	p.epoch = max(p.epoch, t.Epoch)
	// The first replicas of a partition are in sync without a copy. Any other may have data from an earlier life.
	isFirstReplica := !t.Resumed && (t.After == clusterkit.RolePrimary || t.After == clusterkit.RoleReplica)
	if p.isAssumed && !isFirstReplica {
		p.progress = progress{}
	}
	if p.term != nil && p.term.epoch < t.Epoch {
		s.endTermLocked(p)
	}
	p.isAssumed, p.hasRole, p.strayVersion = false, t.After != clusterkit.RoleNone, 0
	if t.After == clusterkit.RoleNone {
		p.droppedAt = t.Version
	}
	s.mu.Unlock()
	wakeup.Signal(s.changed) // The record in DataDir needs the new epoch.

	switch t.After {
	case clusterkit.RolePrimary:
		return s.promote(ctx, t)
	case clusterkit.RoleLearner:
		return s.learn(ctx, t)
	case clusterkit.RoleNone:
		return s.exclusively(ctx, t.Partition, func() error { return s.dropPartition(ctx, t.Partition) })
	}
	return nil
}

// promote waits for the changes of earlier primaries, so that none of them appears between a read and its write.
func (s *Store) promote(ctx context.Context, t clusterkit.Transition) error {
	if err := (inquirer{s}).awaitWitness(ctx, t.Partition); err != nil {
		return err
	}
	if err := s.bookmarks.verify(ctx); err != nil {
		return err
	}
	defer s.released.Wake()
	return s.await(ctx, t.Partition, func(p *partition) bool {
		if !p.isIdle() {
			return false
		}
		s.giveUpOlderLocked(p, t.Epoch)
		resolver{s}.inheritLocked(p, t.Epoch)
		p.promotedIn = t.Epoch
		p.lead(t.Epoch)
		return true
	})
}

// dropPartition deletes a replica's data. The caller has the exclusive right to change the replica.
func (s *Store) dropPartition(ctx context.Context, index int) error {
	if err := s.eraseProgress(ctx, index); err != nil {
		return err
	}
	s.calls.forgetRejection(index)
	return s.calls.run(ctx, methodDrop, index, func(*call) error { return s.backend.Drop(ctx, index) })
}

// loadPartition replaces a replica's data with the output of Save, and leaves its progress unknown. The caller has the
// exclusive right to change the replica.
func (s *Store) loadPartition(ctx context.Context, index int, from io.Reader) error {
	if err := s.eraseProgress(ctx, index); err != nil {
		return err
	}
	buffered := bufio.NewReaderSize(from, bufferBytes)
	return s.calls.run(ctx, methodLoad, index, func(c *call) error {
		var readErr error
		err := s.backend.Load(ctx, index, readerFunc(func(b []byte) (int, error) {
			c.showActivity()
			n, err := buffered.Read(b)
			if err != nil && !errors.Is(err, io.EOF) {
				readErr = err
			}
			return n, err
		}))
		return errors.Join(err, readErr) // Load may have taken that error for the end of its input.
	})
}

// eraseProgress precedes Load and Drop. After a crash during either, no process may catch up from the old position.
func (s *Store) eraseProgress(ctx context.Context, index int) error {
	p := s.lockPartition(index)
	s.giveUpLocked(p)
	delete(s.failedKeys, index)
	if p.term != nil { // A restore replaces the data, so no read may resend an earlier change.
		s.publishLocked(s.beginTermLocked(p, p.term.epoch))
	}
	s.mu.Unlock()
	return s.bookmarks.erase(ctx, index)
}

// split is the node's OnSplit hook. Replicas that were equal are equal in both halves, so those keep the position.
func (s *Store) split(ctx context.Context, splitter Splitter, split clusterkit.Split) error {
	s.lockPartition(split.From).minPartitions = 2 * (split.Into - split.From)
	s.mu.Unlock()
	return s.exclusively(ctx, split.From, func() error {
		parent := s.lockPartition(split.From)
		inherited, generation := parent.progressForReturn(), s.generation
		s.giveUpLocked(parent)
		s.history.split(split)
		s.mu.Unlock()

		err := s.calls.run(ctx, methodSplit, split.From, func(*call) error { return splitter.Split(ctx, split) })
		if err != nil {
			return err
		}

		child := s.lockPartition(split.Into)
		defer s.mu.Unlock()
		if !inherited.isExact() || generation != s.generation {
			inherited = progress{}
		}
		parent.progress, child.progress, child.isAssumed = inherited, inherited, parent.isAssumed
		return nil
	})
}
