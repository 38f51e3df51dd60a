package store

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Failed changes
//
// Suppose that the primary's database commits a change, and its response is lost. Apply fails, so the change gets no
// number and reaches no follower. The primary cannot ask its backend what a key holds, so it repeats the change until
// Apply succeeds, or until a later write of the key has replaced it.
//
// If it cannot, because it has lost the role or has too many such changes, it gives up. Its data then matches no
// position, so the replicas become equal by a copy.

const (
	// repeatInterval is the pause between two rounds of repeats.
	repeatInterval = time.Second
	// repeatTimeout limits how long one repeat waits, for example for a slow Update of its key.
	repeatTimeout = 2 * time.Second
	// maxConcurrentRepeats lets repeats share calls of Apply. It also limits the cost of a round in which all fail.
	maxConcurrentRepeats = 256
	// maxFailedBytes limits the memory of a node's failed changes. Each takes failedChangeBytes besides key and data.
	maxFailedBytes    = 16 << 20
	failedChangeBytes = 256
)

var errReplaced = errors.New("the failed change is obsolete")

// failedChange is a change of this node for which Apply or the replication has failed. It is immutable.
type failedChange struct {
	Change
	epoch uint64 // in any other, the key may have writes that this node lacks
}

func (f *failedChange) size() int { return failedChangeBytes + len(f.Key) + len(f.Data) }

// rememberFailedLocked replaces the failed change of a key. The caller holds s.mu.
func (s *Store) rememberFailedLocked(p *partition, change Change, epoch uint64) {
	s.forgetFailedLocked(p, change.Key)
	f := &failedChange{Change: change, epoch: epoch}
	if s.failedBytes+f.size() > maxFailedBytes {
		s.giveUpLocked(p)
		return
	}
	if p.failed == nil {
		p.failed = make(map[string]*failedChange)
	}
	p.failed[f.Key] = f
	s.failedBytes += f.size()
	wakeup.Signal(s.failed)
}

// forgetFailedLocked removes the failed change of a key, if it has one. The caller holds s.mu.
func (s *Store) forgetFailedLocked(p *partition, key string) {
	if f := p.failed[key]; f != nil {
		s.failedBytes -= f.size()
		delete(p.failed, key)
	}
}

// giveUpLocked makes the progress of a replica unknown, which also covers its failed changes. The caller holds s.mu.
func (s *Store) giveUpLocked(p *partition) {
	for _, f := range p.failed {
		s.failedBytes -= f.size()
	}
	p.progress, p.failed = progress{}, nil
	s.dropLooseLocked(p)
}

// giveUpOlderLocked gives up if a replica has a failed change from before an epoch. The caller holds s.mu.
func (s *Store) giveUpOlderLocked(p *partition, epoch uint64) {
	for _, f := range p.failed {
		if f.epoch < epoch {
			s.giveUpLocked(p)
			return
		}
	}
}

// repeater writes the failed changes of the store again.
type repeater struct{ *Store }

// repeatFailedChanges runs until the node stops.
func (s repeater) repeatFailedChanges() {
	// A round that meets only failures ends early, and the next continues with the rest. So changes that can never
	// succeed keep no others from their turn.
	var pending []*failedChange
	for wakeup.Wait(s.lifetime, s.failed) && wakeup.Sleep(s.lifetime, repeatInterval) {
		if len(pending) == 0 {
			pending = s.failedChanges()
		}
		if len(pending) > 0 {
			wakeup.Signal(s.failed) // The next round finds those that remain.
		}
		for isWorthIt := true; isWorthIt && len(pending) > 0; {
			count := min(len(pending), maxConcurrentRepeats)
			isWorthIt, pending = s.repeatAll(pending[:count]), slices.Delete(pending, 0, count)
		}
	}
}

// failedChanges returns the changes to repeat. It gives up on those of an epoch that has ended.
func (s repeater) failedChanges() (changes []*failedChange) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, known := range s.ownership.Topology().Partitions {
		if p := s.partitions[known.Index]; p != nil {
			s.giveUpOlderLocked(p, known.Epoch)
			changes = slices.AppendSeq(changes, maps.Values(p.failed))
		}
	}
	return changes
}

// repeatAll repeats changes concurrently. It returns false if some have failed again, and none has succeeded.
func (s repeater) repeatAll(changes []*failedChange) bool {
	ctx, cancel := context.WithTimeout(s.lifetime, repeatTimeout)
	defer cancel()
	var repeats sync.WaitGroup
	var hasSucceeded, hasFailed atomic.Bool
	for _, f := range changes {
		repeats.Go(func() {
			if err := s.repeat(ctx, f); err == nil {
				hasSucceeded.Store(true)
			} else if errors.Is(err, clusterkit.ErrUnknown) {
				hasFailed.Store(true)
			}
		})
	}
	repeats.Wait()
	return hasSucceeded.Load() || !hasFailed.Load()
}

// repeat writes a failed change again, unless it is obsolete. It locks the key like any write, so the change cannot
// appear between the read of an update and its change.
func (s repeater) repeat(ctx context.Context, f *failedChange) error {
	return s.write(ctx, f.Key, kindRepeat, func(_ context.Context, token ownership.Token) ([]byte, error) {
		p := s.lockPartition(token.Partition)
		defer s.mu.Unlock()
		if p.failed[f.Key] != f || token.Epoch != f.epoch {
			return nil, errReplaced
		}
		return f.Data, nil
	})
}
