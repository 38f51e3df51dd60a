package ownership

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/revocation"
	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

const (
	// primaryWaitTimeout limits how long Read and Write wait for a partition that has no primary.
	primaryWaitTimeout = 5 * time.Second
	// drainTimeout limits how long a planned move waits for the old primary's in-flight writes.
	drainTimeout = 3 * time.Second
)

// Write calls write while this node owns the key's partition. Writes of one key run one at a time.
// Write returns nil only if write succeeded and no other node could own the partition during the
// call. It returns a *topology.NotPrimaryError if it did not call write because this node is not
// the primary, and topology.ErrUnknown if the node lost the partition during the call.
func (m *Manager) Write(ctx context.Context, key string, write func(context.Context, Token) error) error {
	for {
		p, err := m.awaitOwnership(ctx, key)
		if err != nil {
			return err
		}
		started, err := m.tryWrite(ctx, p.Index, key, write)
		if started || err != nil {
			return err
		}
	}
}

// tryWrite waits for earlier writes of the key and then calls write. It returns false and no error
// if the node lost the partition, or a split moved the key, during that wait.
func (m *Manager) tryWrite(
	ctx context.Context, partition int, key string, write func(context.Context, Token) error,
) (started bool, err error) {
	writeCtx, inFlight, err := m.writes.Begin(ctx, partition, key)
	if err != nil {
		return false, fmt.Errorf("clusterkit: another write of the key is in flight: %w", err)
	}
	finished := false
	defer func() {
		if !finished { // The write did not start, or it panicked.
			m.writes.End(inFlight)
		}
	}()

	// The write is now registered, so any later handover waits for it. Check ownership again to
	// catch a handover that began before the registration.
	before := m.view.Load()
	if !m.serves(ctx, before, partition) || before.locator.Locate(key) != partition {
		return false, nil
	}
	p := before.topology.Partitions[partition]
	if err := before.checkMinimum(ctx, partition); err != nil {
		return false, err
	}
	err = write(writeCtx, Token{PartitionID: p.ID, Partition: p.Index, Epoch: p.Epoch})
	if err == nil {
		m.awaitEndOfGap(ctx)
		err = m.ConfirmReplicas(ctx, p)
	}

	after := m.view.Load()
	stillPrimary := after.mayFinishWrites(partition) && after.topology.Partitions[partition].Epoch == p.Epoch
	finished = true
	abandoned := !m.writes.End(inFlight) // DrainWrites timed out and let a handover proceed.
	if err == nil && (!stillPrimary || abandoned) {
		err = fmt.Errorf("%w: this node lost %s during the write: retry the write", topology.ErrUnknown, p.ID)
	} else if err != nil && (outcome.IsCertain(err) || errors.Is(context.Cause(writeCtx), topology.ErrNotPrimary)) {
		err = partialWriteError(err)
	}
	return true, err
}

// ConfirmReplicas returns nil if each replica that may be in-sync without a copy has a write that has just ended.
// before is the partition at the start of that write.
//
// Suppose that node-2 fails before it has the write, and leaves the partition below its minimum. The write must fail
// then, even if node-2 has returned since: it is readmitted because no write has succeeded without it.
func (m *Manager) ConfirmReplicas(ctx context.Context, before *topology.Partition) error {
	v := m.view.Load()
	if err := v.checkMinimum(ctx, before.Index); err != nil {
		return err
	}
	for _, r := range v.topology.Partitions[before.Index].Replicas {
		if r.Readmitted && r.Session > before.Version {
			return fmt.Errorf("%w: %s was out during the write: retry the write", topology.ErrUnknown, r.Node)
		}
		if r.UpToDate && v.topology.Node(r.Node).HasOwnStore() { // The write was exempt from the minimum.
			mark := fsm.MarkReplica{Partition: before.Index, Epoch: before.Epoch, Node: r.Node, Session: r.Session}
			if err := m.config.Commit(ctx, mark); err != nil {
				return err
			}
		}
	}
	return nil
}

type ignoreMinimumKey struct{}

// IgnoreMinimum returns a context whose writes need all in-sync replicas, however few they are. It suits a write that
// only repeats what the primary has. A replica that is out during such a write is not readmitted without a copy.
func IgnoreMinimum(ctx context.Context) context.Context {
	return context.WithValue(ctx, ignoreMinimumKey{}, true)
}

// checkMinimum returns topology.ErrUnavailable if a partition has too few in-sync replicas to accept a write.
//
// The writes of a promotion are exempt. After a full restart only the primary is in-sync, and the others may be unable
// to copy from it until its hook has succeeded.
func (v *view) checkMinimum(ctx context.Context, partition int) error {
	t, p := v.topology, v.topology.Partitions[partition]
	if p.Primary != v.nodeID || !t.LacksMinimum(p) || !t.Node(v.nodeID).DeclaresStore() {
		return nil
	}
	if ctx.Value(ignoreMinimumKey{}) != nil {
		return nil
	}
	if call := v.promotions[partition].Load(); call != nil && ctx.Value(promotionKey{}) == call &&
		call.confirmedBy.Load() == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s has fewer than %d in-sync replicas with a working store: "+
		"restore a node, wait for its copy, or lower MinInSyncReplicas",
		topology.ErrUnavailable, p.ID, t.MinInSyncReplicas(p))
}

// partialWriteError returns the error of a write function whose earlier steps may have taken effect.
func partialWriteError(cause error) error {
	return outcome.Wrap(topology.ErrUnknown, fmt.Errorf("the write had begun when one of its steps failed: %w", cause))
}

// awaitEndOfGap waits while a short lease is late. A renewal proves that no other node has owned this node's partitions
// in the meantime, so a write that has ended in the gap need not fail.
func (m *Manager) awaitEndOfGap(ctx context.Context) {
	if m.view.Load().hasLease() {
		return
	}
	_ = m.WaitUntil(ctx, func() (bool, error) { // The caller checks the lease itself.
		v := m.view.Load()
		return v.hasLease() || !v.hasLeaseOrGap(), nil
	})
}

// Read calls read while this node owns the key's partition. If ownership changes during the call,
// Read discards the result and starts over, so it may call read more than once.
func (m *Manager) Read(ctx context.Context, key string, read func(*public.Partition) error) error {
	for {
		p, err := m.awaitOwnership(ctx, key)
		if err != nil {
			return err
		}
		latest := m.view.Load().promotions[p.Index]
		before := latest.Load() // A store can be demoted and promoted again within one epoch.
		if !m.isPromoted(ctx, m.view.Load(), p.Index) {
			continue
		}
		err = read(p)
		if m.view.Load().ownsInEpoch(p.Index, p.Epoch) && latest.Load() == before {
			return err
		}
	}
}

// awaitOwnership returns the key's partition if this node serves it, and a *topology.NotPrimaryError
// if another node owns it. Otherwise awaitOwnership waits for up to primaryWaitTimeout.
func (m *Manager) awaitOwnership(ctx context.Context, key string) (*public.Partition, error) {
	v := m.view.Load()
	if v == nil {
		return nil, ErrNotReady
	}
	p := v.public.Partitions[v.locator.Locate(key)]
	if m.serves(ctx, v, p.Index) {
		return p, nil
	}
	if err := revocation.Refusal(ctx, v.topology.ClusterID, p.Index); err != nil {
		return nil, outcome.Wrap(err, v.notPrimaryError(p.Index))
	}

	waitCtx, cancel := context.WithTimeout(ctx, primaryWaitTimeout)
	defer cancel()
	var redirect *topology.NotPrimaryError
	err := m.WaitUntil(waitCtx, func() (bool, error) {
		v := m.view.Load()
		p = v.public.Partitions[v.locator.Locate(key)]
		redirect = v.notPrimaryError(p.Index)
		return m.serves(ctx, v, p.Index) || redirect.Primary != nil, m.StrandedErr()
	})
	waitTimedOut := ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded)
	switch {
	case err == nil && redirect.Primary == nil:
		return p, nil
	case waitTimedOut && m.view.Load().owns(p.Index):
		return nil, fmt.Errorf("%w: %w", errNotPromoted, redirect)
	case err == nil || waitTimedOut:
		return nil, redirect
	}
	return nil, errors.Join(redirect, err)
}

// DrainWrites waits for a partition's in-flight writes before a planned handover. After
// drainTimeout it cancels and abandons the remaining writes, so that none of them can succeed.
func (m *Manager) DrainWrites(ctx context.Context, partition int) {
	drainCtx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	if err := m.writes.Wait(drainCtx, partition); err == nil || ctx.Err() != nil {
		return // The writes have finished, or the move was canceled.
	}
	abandoned := m.writes.Abandon(partition, topology.ErrNotPrimary)
	if abandoned > 0 {
		m.config.Logger.Warn("move continues without waiting for writes: "+
			"write callbacks should return when their context is canceled",
			"partition", topology.PartitionID(partition), "writes", abandoned)
	}
}

// CancelLostWrites cancels the in-flight writes of each partition that this node loses.
// It runs until ctx is canceled or the node stops.
//
// A gap in a short lease cancels nothing. It would stop writes between two replicas, whenever a renewal is a few
// milliseconds late. If the gap does end in a failover, the token fences the write, and Write does not return nil.
func (m *Manager) CancelLostWrites(ctx context.Context) error {
	lost := func(partition int) bool {
		v := m.view.Load()
		return v.topology.Partitions[partition].Primary != v.nodeID || !v.hasLeaseOrGap()
	}
	return m.WaitUntil(ctx, func() (bool, error) {
		m.writes.Cancel(topology.ErrNotPrimary, lost)
		return false, nil
	})
}
