package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// This file completes the failovers that the failover.Recorder has seen in the Raft log. The leader asks each new
// primary to respond as soon as it serves. The other nodes then copy the leader's durations. Both requests follow the
// commit, and the failover waits for neither. After a loss of quorum, each node asks the primaries itself, because the
// new leader may have just started.

const (
	// minTimingDelay and maxTimingDelay bound the backoff before each request for the leader's durations. The first
	// request waits too, because requests from all nodes would take CPU time from the failover.
	minTimingDelay = 100 * time.Millisecond
	maxTimingDelay = time.Second
	// servingRetryInterval is the delay before a node asks the same primary again, after a request has failed.
	servingRetryInterval = 20 * time.Millisecond
)

// Failovers returns the failovers that this process has witnessed.
func (n *Node) Failovers() *failover.Recorder { return n.failovers }

// watchQuorum lets the recorder notice that this node's lease is no longer renewed.
func watchQuorum(ctx context.Context, recorder *failover.Recorder) error {
	for ctx.Err() == nil {
		wakeup.Sleep(ctx, recorder.CheckQuorum())
	}
	return nil
}

// timeFailovers runs timeFailover for each new failover, until the recorder drops that failover or ctx is canceled.
func (m *member) timeFailovers(ctx context.Context) error {
	changed, unsubscribe := m.failovers.Subscribe()
	defer unsubscribe()
	var timers sync.WaitGroup
	defer timers.Wait()
	started := make(map[failover.ID]context.CancelFunc) // ctx also cancels each of these
	for {
		for id, cancel := range started {
			if _, kept := m.failovers.Find(id); !kept {
				cancel()
				delete(started, id)
			}
		}
		failovers, _ := m.failovers.ChangedSince(0)
		for _, f := range failovers {
			if started[f.ID] == nil && !f.AwaitsQuorum && !f.IsServed {
				timerCtx, cancel := context.WithCancel(ctx)
				started[f.ID] = cancel
				timers.Go(func() { m.timeFailover(timerCtx, f) })
			}
		}
		if !wakeup.Wait(ctx, changed) {
			return nil
		}
	}
}

// timeFailover returns when the recorder knows how long the partitions of f were not served, or when ctx is done.
func (m *member) timeFailover(ctx context.Context, f failover.Failover) {
	partitions := m.failovers.Interrupted(f.ID)
	if m.ownership.WaitVersion(ctx, f.Version) != nil {
		return
	}
	if f.Cause == failover.CauseQuorumLost || m.isLeader() {
		m.failovers.UseOwnTiming(f.ID, false)
		registration := m.Registration()
		if m.awaitServed(ctx, partitions) != nil {
			return
		}
		// A leader that was cut off in the meantime has learned of the end late. Its successor knows better.
		if f.Cause == failover.CauseQuorumLost || m.Registration() == registration {
			m.finishFailover(f.ID)
			return
		}
	}
	if !errors.Is(m.copyLeaderTiming(ctx, f.ID, partitions), errNoLeaderTiming) {
		return
	}
	m.failovers.UseOwnTiming(f.ID, true)
	if m.awaitServed(ctx, partitions) == nil {
		m.finishFailover(f.ID)
	}
}

// finishFailover records and logs that the partitions of a failover are served now.
func (m *member) finishFailover(id failover.ID) {
	m.failovers.MarkServed(id)
	if f, kept := m.failovers.Find(id); kept {
		m.logger.Info("failover finished", "node", f.Node, "reason", string(f.Cause), "partitions", f.PartitionCount,
			"duration", f.Served.Round(100*time.Microsecond), "since", string(f.Origin), "version", f.Version)
	}
}

// errNoLeaderTiming means that this node must time a failover itself.
var errNoLeaderTiming = errors.New("no other node leads that has witnessed the failover")

// copyLeaderTiming polls the leader until it has copied a complete Timing. It returns errNoLeaderTiming if this node
// becomes the leader, or if the leader is not a witness. Any other error means that ctx is done.
func (m *member) copyLeaderTiming(ctx context.Context, id failover.ID, partitions []int) error {
	for attempt := 1; wakeup.Sleep(ctx, wakeup.Backoff(attempt, minTimingDelay, maxTimingDelay)); attempt++ {
		leader, addr := m.store.Leader()
		if leader == "" {
			continue
		}
		if leader == m.record.UUID {
			return errNoLeaderTiming
		}
		if n := m.topology().NodeByUUID(leader); n != nil {
			addr = n.RaftAddr // Raft may have an earlier address.
		}
		timing, err := m.client.FailoverTiming(ctx, addr, id)
		if errors.Is(err, topology.ErrNotFound) {
			return errNoLeaderTiming
		}
		if err != nil {
			continue
		}
		m.failovers.CopyTiming(id, timing)
		if timing.IsServed {
			return nil
		}
		if !acceptWrites(m.topology(), partitions) { // A partition can refuse writes for days.
			if _, err := m.awaitAccepting(ctx, partitions); err != nil {
				return err
			}
			attempt = 0
		}
	}
	return ctx.Err()
}

// acceptWrites reports whether t lets each of the partitions accept writes.
func acceptWrites(t *topology.Topology, partitions []int) bool {
	return failover.RefusalAmong(t, partitions).Count() == 0
}

// awaitAccepting returns the first topology that lets each of the partitions accept writes.
func (m *member) awaitAccepting(ctx context.Context, partitions []int) (t *topology.Topology, err error) {
	err = m.ownership.WaitUntil(ctx, func() (bool, error) {
		t = m.topology()
		return acceptWrites(t, partitions), nil
	})
	return t, err
}

// awaitServed returns nil once all the partitions accept writes, and a primary has confirmed each of them. An error
// means that ctx is done.
func (m *member) awaitServed(ctx context.Context, partitions []int) error {
	for pending := partitions; ; {
		t, err := m.awaitAccepting(ctx, partitions)
		if err != nil {
			return err
		}
		pending = m.askPrimaries(ctx, t, pending)
		if !acceptWrites(m.topology(), partitions) { // Another node has failed, so the confirmations are outdated.
			pending = partitions
		}
		if len(pending) == 0 {
			return nil
		}
		retryCtx, cancel := context.WithTimeout(ctx, servingRetryInterval)
		_ = m.ownership.WaitVersion(retryCtx, t.Version+1) // A timeout leads to a retry too.
		cancel()
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

// askPrimaries waits until the primaries in t serve the partitions. It returns the partitions that remain unconfirmed.
func (m *member) askPrimaries(ctx context.Context, t *topology.Topology, partitions []int) (unconfirmed []int) {
	byPrimary := make(map[string][]int)
	for _, i := range partitions {
		primary := t.Partitions[i].Primary
		byPrimary[primary] = append(byPrimary[primary], i)
	}
	var (
		mu       sync.Mutex // guards unconfirmed
		requests sync.WaitGroup
	)
	for primary, own := range byPrimary {
		requests.Go(func() {
			if m.askPrimary(ctx, t, t.Node(primary), own) != nil {
				mu.Lock()
				defer mu.Unlock()
				unconfirmed = append(unconfirmed, own...)
			}
		})
	}
	requests.Wait()
	return unconfirmed
}

// askPrimary waits until a primary of t serves its partitions. It gives up when one of them changes its epoch, because
// that primary may have failed too.
func (m *member) askPrimary(ctx context.Context, t *topology.Topology, primary *topology.Node, partitions []int) error {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watcher.Go(func() {
		defer cancel()
		_ = m.ownership.WaitUntil(ctx, func() (bool, error) { // Every outcome ends the request.
			current := m.topology()
			hasNewEpoch := func(i int) bool { return current.Partitions[i].Epoch != t.Partitions[i].Epoch }
			return slices.ContainsFunc(partitions, hasNewEpoch), nil
		})
	})
	request := peer.ServingRequest{Version: t.Version, Partitions: partitions}
	if primary.UUID == m.record.UUID {
		return m.WaitServing(ctx, request)
	}
	return m.client.WaitServing(ctx, primary.RaftAddr, request)
}

// WaitServing implements peer.Handler.
func (m *member) WaitServing(ctx context.Context, request peer.ServingRequest) error {
	if err := m.ownership.WaitVersion(ctx, request.Version); err != nil {
		return err
	}
	for _, i := range request.Partitions {
		if i < 0 || i >= len(m.topology().Partitions) {
			return fsm.OutcomeInvalid.Errorf("the cluster has no partition %d", i)
		}
		serves := func() (bool, error) { return m.ownership.Serves(i), nil }
		if err := m.ownership.WaitUntil(ctx, serves); err != nil {
			return err
		}
		if m.tables == nil {
			continue
		}
		if err := m.tables.WaitServing(ctx, i, request.Version); err != nil {
			return fmt.Errorf("tables: %w", err)
		}
	}
	return nil
}

// FailoverTiming implements peer.Handler.
func (m *member) FailoverTiming(ctx context.Context, id failover.ID) (failover.Timing, error) {
	if err := m.ownership.WaitVersion(ctx, id.Version); err != nil {
		return failover.Timing{}, err
	}
	f, witnessed := m.failovers.Find(id)
	switch {
	case !witnessed:
		return failover.Timing{}, fsm.OutcomeNotFound.Errorf("this node has no record of the failover")
	case f.MeasuredBy == "":
		return failover.Timing{}, fsm.OutcomeUnavailable.Errorf("this node has not timed the failover yet")
	}
	return f.Timing, nil
}
