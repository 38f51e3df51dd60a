// Package timing completes the failovers that the failover.Recorder has seen in the Raft log. It is not public API.
//
// The leader asks each new primary to respond as soon as it serves. The other nodes then copy the leader's durations.
// Both requests follow the commit, and the failover waits for neither. After a loss of quorum, each node asks the
// primaries itself, because the new leader may have just started.
package timing

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

const (
	// minTimingDelay and maxTimingDelay bound the backoff before each request for the leader's durations. The first
	// request waits too, because requests from all nodes would take CPU time from the failover.
	minTimingDelay = 100 * time.Millisecond
	maxTimingDelay = time.Second
	// servingRetryInterval is the delay before a node asks the same primary again, after a request has failed.
	servingRetryInterval = 20 * time.Millisecond
)

// Stopwatch times the failovers that one node witnesses.
// Set the exported fields before the first call. Its methods are safe for concurrent use.
type Stopwatch struct {
	Self      *topology.Node
	Store     *raftstore.Store
	Client    *peer.Client
	Ownership *ownership.Manager
	Tables    attach.Replicas // nil without tables
	Logger    *slog.Logger
	Recorder  *failover.Recorder
}

// WatchQuorum lets the recorder notice that this node's lease is no longer renewed.
func (w *Stopwatch) WatchQuorum(ctx context.Context) error {
	for ctx.Err() == nil {
		wakeup.Sleep(ctx, w.Recorder.CheckQuorum())
	}
	return nil
}

// Run runs timeFailover for each new failover, until the recorder drops that failover or ctx is canceled.
func (w *Stopwatch) Run(ctx context.Context) error {
	changed, unsubscribe := w.Recorder.Subscribe()
	defer unsubscribe()
	var timers sync.WaitGroup
	defer timers.Wait()
	started := make(map[failover.ID]context.CancelFunc) // ctx also cancels each of these
	for {
		for id, cancel := range started {
			if _, kept := w.Recorder.Find(id); !kept {
				cancel()
				delete(started, id)
			}
		}
		failovers, _ := w.Recorder.ChangedSince(0)
		for _, f := range failovers {
			if started[f.ID] == nil && !f.AwaitsQuorum && !f.IsServed {
				timerCtx, cancel := context.WithCancel(ctx)
				started[f.ID] = cancel
				timers.Go(func() { w.timeFailover(timerCtx, f) })
			}
		}
		if !wakeup.Wait(ctx, changed) {
			return nil
		}
	}
}

// timeFailover returns when the recorder knows how long the partitions of f were not served, or when ctx is done.
func (w *Stopwatch) timeFailover(ctx context.Context, f failover.Failover) {
	partitions := w.Recorder.Interrupted(f.ID)
	if w.Ownership.WaitVersion(ctx, f.Version) != nil {
		return
	}
	if f.Cause == failover.CauseQuorumLost || w.Store.IsLeader() {
		w.Recorder.UseOwnTiming(f.ID, false)
		registration := w.Ownership.Registration()
		if w.awaitServed(ctx, partitions) != nil {
			return
		}
		// A leader that was cut off in the meantime has learned of the end late. Its successor knows better.
		if f.Cause == failover.CauseQuorumLost || w.Ownership.Registration() == registration {
			w.finishFailover(f.ID)
			return
		}
	}
	if !errors.Is(w.copyLeaderTiming(ctx, f.ID, partitions), errNoLeaderTiming) {
		return
	}
	w.Recorder.UseOwnTiming(f.ID, true)
	if w.awaitServed(ctx, partitions) == nil {
		w.finishFailover(f.ID)
	}
}

// finishFailover records and logs that the partitions of a failover are served now.
func (w *Stopwatch) finishFailover(id failover.ID) {
	w.Recorder.MarkServed(id)
	if f, kept := w.Recorder.Find(id); kept {
		w.Logger.Info("failover finished", "node", f.Node, "reason", string(f.Cause), "partitions", f.PartitionCount,
			"duration", f.Served.Round(100*time.Microsecond), "since", string(f.Origin), "version", f.Version)
	}
}

// errNoLeaderTiming means that this node must time a failover itself.
var errNoLeaderTiming = errors.New("no other node leads that has witnessed the failover")

// copyLeaderTiming polls the leader until it has copied a complete Timing. It returns errNoLeaderTiming if this node
// becomes the leader, or if the leader is not a witness. Any other error means that ctx is done.
func (w *Stopwatch) copyLeaderTiming(ctx context.Context, id failover.ID, partitions []int) error {
	for attempt := 1; wakeup.Sleep(ctx, wakeup.Backoff(attempt, minTimingDelay, maxTimingDelay)); attempt++ {
		leader, addr := w.Store.Leader()
		if leader == "" {
			continue
		}
		if leader == w.Self.UUID {
			return errNoLeaderTiming
		}
		if n := w.Ownership.Topology().NodeByUUID(leader); n != nil {
			addr = n.RaftAddr // Raft may have an earlier address.
		}
		timing, err := w.Client.FailoverTiming(ctx, addr, id)
		if errors.Is(err, topology.ErrNotFound) {
			return errNoLeaderTiming
		}
		if err != nil {
			continue
		}
		w.Recorder.CopyTiming(id, timing)
		if timing.IsServed {
			return nil
		}
		if !acceptWrites(w.Ownership.Topology(), partitions) { // A partition can refuse writes for days.
			if _, err := w.awaitAccepting(ctx, partitions); err != nil {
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
func (w *Stopwatch) awaitAccepting(ctx context.Context, partitions []int) (t *topology.Topology, err error) {
	err = w.Ownership.WaitUntil(ctx, func() (bool, error) {
		t = w.Ownership.Topology()
		return acceptWrites(t, partitions), nil
	})
	return t, err
}

// awaitServed returns nil once all the partitions accept writes, and a primary has confirmed each of them. An error
// means that ctx is done.
func (w *Stopwatch) awaitServed(ctx context.Context, partitions []int) error {
	for pending := partitions; ; {
		t, err := w.awaitAccepting(ctx, partitions)
		if err != nil {
			return err
		}
		pending = w.askPrimaries(ctx, t, pending)
		if !acceptWrites(w.Ownership.Topology(), partitions) {
			pending = partitions // Another node has failed, so the confirmations are outdated.
		}
		if len(pending) == 0 {
			return nil
		}
		retryCtx, cancel := context.WithTimeout(ctx, servingRetryInterval)
		_ = w.Ownership.WaitVersion(retryCtx, t.Version+1) // A timeout leads to a retry too.
		cancel()
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

// askPrimaries waits until the primaries in t serve the partitions. It returns the partitions that remain unconfirmed.
func (w *Stopwatch) askPrimaries(ctx context.Context, t *topology.Topology, partitions []int) (unconfirmed []int) {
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
			if w.askPrimary(ctx, t, t.Node(primary), own) != nil {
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
func (w *Stopwatch) askPrimary(
	ctx context.Context, t *topology.Topology, primary *topology.Node, partitions []int,
) error {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watcher.Go(func() {
		defer cancel()
		_ = w.Ownership.WaitUntil(ctx, func() (bool, error) { // Every outcome ends the request.
			current := w.Ownership.Topology()
			hasNewEpoch := func(i int) bool { return current.Partitions[i].Epoch != t.Partitions[i].Epoch }
			return slices.ContainsFunc(partitions, hasNewEpoch), nil
		})
	})
	request := peer.ServingRequest{Version: t.Version, Partitions: partitions}
	if primary.UUID == w.Self.UUID {
		return w.WaitServing(ctx, request)
	}
	return w.Client.WaitServing(ctx, primary.RaftAddr, request)
}

// WaitServing implements peer.Handler.
func (w *Stopwatch) WaitServing(ctx context.Context, request peer.ServingRequest) error {
	if err := w.Ownership.WaitVersion(ctx, request.Version); err != nil {
		return err
	}
	for _, i := range request.Partitions {
		if i < 0 || i >= len(w.Ownership.Topology().Partitions) {
			return fsm.OutcomeInvalid.Errorf("the cluster has no partition %d", i)
		}
		serves := func() (bool, error) { return w.Ownership.Serves(i), nil }
		if err := w.Ownership.WaitUntil(ctx, serves); err != nil {
			return err
		}
		if w.Tables == nil {
			continue
		}
		if err := w.Tables.WaitServing(ctx, i, request.Version); err != nil {
			return fmt.Errorf("tables: %w", err)
		}
	}
	return nil
}

// FailoverTiming implements peer.Handler.
func (w *Stopwatch) FailoverTiming(ctx context.Context, id failover.ID) (failover.Timing, error) {
	if err := w.Ownership.WaitVersion(ctx, id.Version); err != nil {
		return failover.Timing{}, err
	}
	f, witnessed := w.Recorder.Find(id)
	switch {
	case !witnessed:
		return failover.Timing{}, fsm.OutcomeNotFound.Errorf("this node has no record of the failover")
	case f.MeasuredBy == "":
		return failover.Timing{}, fsm.OutcomeUnavailable.Errorf("this node has not timed the failover yet")
	}
	return f.Timing, nil
}
