package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/raftstore/admission"
	"github.com/skshohagmiah/clusterkit/ring"
)

const (
	// maxConcurrentSplits is how many partitions the application splits concurrently.
	maxConcurrentSplits = 64
	// slowSplitThreshold is the duration above which a split is logged. Writes wait during a split.
	slowSplitThreshold = 250 * time.Millisecond
)

// Splitter calls the application's OnSplit hooks when the partition count doubles. The node
// publishes the new topology only after the hooks have returned. Until then it does not write to the
// child partitions.
type Splitter struct {
	mu         sync.Mutex
	splitHooks []func(context.Context, hooks.Split) error
	// dataHooks counts the OnTransition and OnPartitionChange hooks. Each needs an OnSplit hook.
	dataHooks int
	// partitionCount is the number of partitions that the local data is divided into, or 0 if it is not known yet.
	partitionCount int
	// splitting is true during a split. It is atomic because a split holds mu for a long time.
	splitting atomic.Bool
}

// OnSplit adds a hook that splits the data of one partition.
func (s *Splitter) OnSplit(f func(context.Context, hooks.Split) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.splitHooks = append(s.splitHooks, f)
}

// CountDataHook records that the application has added a hook that moves data.
func (s *Splitter) CountDataHook() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dataHooks++
}

// DataHooks returns the number of calls of CountDataHook.
func (s *Splitter) DataHooks() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.dataHooks
}

// prepareForSplit reports whether the application can split all of its data. Before it returns true,
// it stores the current partition count, so that the node can finish the split after a crash.
func (p *Publisher) prepareForSplit() bool {
	s := p.Splitter
	if s.splitting.Load() {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.splitHooks) < s.dataHooks || s.partitionCount == 0 {
		return false
	}
	if p.Self.Storage == topology.StorageDurable {
		if err := p.Identity.SetPartitions(s.partitionCount); err != nil {
			p.Logger.Warn("partitions cannot be split", "error", err)
			return false
		}
	}
	return true
}

// splitData splits the local data until it matches the partition count of t.
// An error terminates the node, and its partitions fail over.
func (p *Publisher) splitData(ctx context.Context, t *topology.Topology) error {
	s := p.Splitter
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.partitionCount == 0 {
		if p.Self.Storage == topology.StorageDurable {
			s.partitionCount = p.Identity.Partitions()
		}
		s.partitionCount = cmp.Or(s.partitionCount, len(t.Partitions))
	}
	s.splitting.Store(s.partitionCount < len(t.Partitions))
	defer s.splitting.Store(false)
	for s.partitionCount < len(t.Partitions) {
		p.ClusterChanged.Wake() // If this node is the leader, its loops must not wait for the hooks.
		started := time.Now()
		if err := s.splitAllLocked(ctx, t.Hash); err != nil {
			return fmt.Errorf("split the data of %d partitions: %w", s.partitionCount, err)
		}
		doubled := 2 * s.partitionCount
		if p.Self.Storage == topology.StorageDurable {
			if err := p.Identity.SetPartitions(doubled); err != nil {
				return err
			}
		}
		s.partitionCount = doubled
		if took := time.Since(started); took > slowSplitThreshold {
			p.Logger.Warn("the application was slow to split its data, and writes had to wait",
				"partitions", doubled, "took", took.Round(time.Millisecond))
		}
	}
	return nil
}

// splitAllLocked calls the hooks for every partition. The caller holds s.mu.
func (s *Splitter) splitAllLocked(ctx context.Context, hashName string) error {
	if len(s.splitHooks) < s.dataHooks {
		return errors.New("this program needs an OnSplit for each OnTransition and OnPartitionChange: " +
			"the program that agreed to the split had them")
	}
	if len(s.splitHooks) == 0 {
		return nil
	}
	hash, err := ring.ParseHash(hashName)
	if err != nil {
		return err
	}
	locator, err := ring.NewLocator(hash, 2*s.partitionCount)
	if err != nil {
		return err
	}
	var calls sync.WaitGroup
	slots := make(chan struct{}, maxConcurrentSplits)
	errs := make([]error, s.partitionCount)
	for i := range s.partitionCount {
		slots <- struct{}{}
		calls.Go(func() {
			defer func() { <-slots }()
			errs[i] = s.splitPartition(ctx, hooks.Split{From: i, Into: i + s.partitionCount, Locate: locator.Locate})
		})
	}
	calls.Wait()
	return errors.Join(errs...)
}

// splitPartition calls the hooks for one partition, and converts a panic to an error.
func (s *Splitter) splitPartition(ctx context.Context, split hooks.Split) error {
	for _, hook := range s.splitHooks {
		if err := guard.Isolate(func() error { return hook(ctx, split) }); err != nil {
			return fmt.Errorf("%s: OnSplit: %w", topology.PartitionID(split.From), guard.WithStack(err))
		}
	}
	return nil
}

// SplitVote returns whether this node can split its state machines and the application's data.
func (p *Publisher) SplitVote() admission.SplitVote {
	vote := admission.SplitVote{NodeID: p.Self.ID, Incarnation: p.Self.Incarnation}
	if p.TableService != nil && !p.Ownership.Topology().DatalessNodes()[p.Self.ID] {
		vote.Obstacle = p.TableService.SplitObstacle()
	}
	vote.Obstacle = cmp.Or(vote.Obstacle, p.Workloads.Get().SplitObstacle())
	vote.CanSplit = vote.Obstacle == "" && p.prepareForSplit()
	return vote
}
