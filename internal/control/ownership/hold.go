package ownership

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// A hold ties a job or a routed request to this node's ownership of a partition.
//
// If the node loses the partition without warning, CancelLostHolds cancels the hold before the lease expires.
// A planned move instead sets Move.Releasing, and waits for Release. The node remains the serving primary during
// that time. This order matters, because a handler that writes to its own partition could not finish after the
// revocation: the write would wait for the next primary, which would wait for the handler.
//
// Invariant: Release sees every hold of its partition. A hold is admitted under holdSet.mu, with a view that is
// loaded under that lock. Release lists the holds under the same lock, after it has closed the admission.

// The sum of jobReleaseTimeout, requestReleaseTimeout and cancelTimeout must stay below the planner's releaseTimeout.
const (
	// jobReleaseTimeout limits the wait for canceled jobs.
	jobReleaseTimeout = 10 * time.Second
	// requestReleaseTimeout is how long the requests in flight may continue. New requests wait during that time.
	requestReleaseTimeout = drainTimeout
	// streamReleaseTimeout replaces requestReleaseTimeout for a stream, which rarely ends by itself.
	streamReleaseTimeout = 200 * time.Millisecond
	// cancelTimeout limits the wait for canceled requests and locks.
	cancelTimeout = time.Second
)

// Hold is one run of a workload on the owner of a partition. Its methods are safe for concurrent use.
type Hold struct {
	// Token is the partition's fencing token when the hold began.
	Token Token

	workload       topology.Workload
	key            string // "" if the hold is for the whole partition
	partitionCount int    // when the hold began
	registration   uint64
	isStream       atomic.Bool

	set    *holdSet
	ctx    context.Context
	cancel context.CancelCauseFunc
	ended  chan struct{}
}

// Context returns the context of the work. Its cause is topology.ErrNotPrimary if the ownership is ending.
func (h *Hold) Context() context.Context { return h.ctx }

// MarkStream records that a request is a stream, so that a planned move cancels it early.
func (h *Hold) MarkStream() { h.isStream.Store(true) }

// Covers reports whether the partition is that of the hold, or has been split from it since the hold began.
func (h *Hold) Covers(partition int) bool { return partition%h.partitionCount == h.Token.Partition }

// End reports that the work has returned. Call it exactly once.
func (h *Hold) End() {
	h.cancel(nil)
	h.set.remove(h)
	close(h.ended)
}

func (h *Hold) isRequest() bool { return h.workload.Kind == topology.WorkloadRoute }

// partitionIn returns the partition that the hold depends on in v.
func (h *Hold) partitionIn(v *view) *topology.Partition {
	if h.key != "" {
		return v.partitionOf(h.key)
	}
	return v.topology.Partitions[h.Token.Partition]
}

// survivesIn reports whether v lets the work continue, provided that the lease is stable.
//
// A request ignores the epoch. Within one registration, only Release lets another node become the primary. Any other
// new epoch, such as that of a split, leaves the key on this node. A job has a token, so it must restart.
func (h *Hold) survivesIn(v *view) bool {
	p := h.partitionIn(v)
	if v.registration != h.registration || p.Primary != v.nodeID {
		return false
	}
	return h.isRequest() || p.Epoch == h.Token.Epoch
}

// holdSet contains the holds that a planned move must wait for.
type holdSet struct {
	mu    sync.Mutex
	holds map[*Hold]struct{}
	// closedBy maps a partition to the session of the latest move that has blocked its new requests.
	closedBy map[int]uint64
	stopping bool // set by ReleaseAll
}

// admits reports whether h may begin in p. The caller holds s.mu.
func (s *holdSet) admits(h *Hold, p *topology.Partition) bool {
	switch {
	case s.stopping:
		return false
	case p.Move == nil || !p.Move.Releasing:
		return true
	}
	return h.isRequest() && s.closedBy[p.Index] != p.Move.Session
}

func (s *holdSet) remove(h *Hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.holds, h)
}

// filter returns the holds that match. It calls match with s.mu held.
func (s *holdSet) filter(match func(*Hold) bool) []*Hold {
	s.mu.Lock()
	defer s.mu.Unlock()
	var found []*Hold
	for h := range s.holds {
		if match(h) {
			found = append(found, h)
		}
	}
	return found
}

// HoldKey begins a hold on the partition of a key, which must not be empty. The hold's context derives from ctx.
// HoldKey does not block. It returns nil if this node does not own the partition, if it is releasing the partition,
// or if the topology does not list the workload for this node yet.
func (m *Manager) HoldKey(ctx context.Context, w topology.Workload, key string) *Hold {
	return m.beginHold(ctx, &Hold{workload: w, key: key})
}

// HoldPartition is like HoldKey for the partition with the given index, which must exist.
func (m *Manager) HoldPartition(ctx context.Context, w topology.Workload, partition int) *Hold {
	return m.beginHold(ctx, &Hold{workload: w, Token: Token{Partition: partition}})
}

func (m *Manager) beginHold(ctx context.Context, h *Hold) *Hold {
	m.holds.mu.Lock()
	defer m.holds.mu.Unlock()
	v := m.view.Load()
	// A move sets Releasing only if the node's record has a workload.
	if v == nil || m.lifetime.Err() != nil || !v.topology.Node(v.nodeID).Declares(h.workload) {
		return nil
	}
	p := h.partitionIn(v)
	if v.roles[p.Index] != rolePrimary || !m.holds.admits(h, p) || !v.hasStableLease() {
		return nil
	}
	h.Token = Token{PartitionID: p.ID, Partition: p.Index, Epoch: p.Epoch}
	h.partitionCount = len(v.roles)
	h.registration = v.registration
	h.set = &m.holds
	h.ctx, h.cancel = context.WithCancelCause(ctx)
	h.ended = make(chan struct{})
	m.holds.holds[h] = struct{}{}
	return h
}

// CancelLostHolds cancels the holds of each partition that this node loses, and all holds shortly before the lease
// expires. It runs until the node stops, and then cancels the rest.
func (m *Manager) CancelLostHolds() {
	_ = m.WaitUntil(m.lifetime, func() (bool, error) { // The error only says that the node has stopped.
		// Read the view under the lock, so that it is not older than any hold.
		current := sync.OnceValues(func() (*view, bool) {
			v := m.view.Load()
			return v, v.hasStableLease()
		})
		cancelHolds(m.holds.filter(func(h *Hold) bool {
			v, stable := current()
			return !stable || !h.survivesIn(v)
		}))
		return false, nil
	})
	cancelHolds(m.holds.filter(anyHold))
}

func anyHold(*Hold) bool { return true }

// Release ends the holds of p, whose Move.Releasing must be set in the published topology. It first cancels the jobs
// and waits for them, while requests continue. It then blocks new requests until the move ends, and waits for those in
// flight. Every wait has a timeout. Cancel ctx if the move is aborted; the requests then continue.
func (m *Manager) Release(ctx context.Context, p *topology.Partition) {
	inPartition := func(h *Hold) bool {
		return h.Covers(p.Index) && (h.key == "" || h.partitionIn(m.view.Load()).Index == p.Index)
	}
	m.releaseJobs(ctx, inPartition)
	m.holds.mu.Lock()
	m.holds.closedBy[p.Index] = max(m.holds.closedBy[p.Index], p.Move.Session)
	m.holds.mu.Unlock()
	m.releaseRequests(ctx, inPartition)
}

// ReleaseAll is Release for all partitions of a stopping node. It ends jobs and requests concurrently, so that a slow
// job cannot use up the time of the requests. When it returns, every hold is canceled, and no other can begin.
func (m *Manager) ReleaseAll(ctx context.Context) {
	m.holds.mu.Lock()
	m.holds.stopping = true
	m.holds.mu.Unlock()
	var jobs sync.WaitGroup
	jobs.Go(func() { m.releaseJobs(ctx, anyHold) })
	m.releaseRequests(ctx, anyHold)
	jobs.Wait()
	cancelHolds(m.holds.filter(anyHold))
}

func (m *Manager) releaseJobs(ctx context.Context, match func(*Hold) bool) {
	jobs := m.holds.filter(func(h *Hold) bool { return !h.isRequest() && match(h) })
	m.cancelAndAwait(ctx, jobs, jobReleaseTimeout)
}

func (m *Manager) releaseRequests(ctx context.Context, match func(*Hold) bool) {
	requests := m.holds.filter(func(h *Hold) bool { return h.isRequest() && match(h) })
	// A request can become a stream at any time, so each round checks again.
	for range requestReleaseTimeout / streamReleaseTimeout {
		requests = awaitHolds(ctx, requests, streamReleaseTimeout)
		if len(requests) == 0 || ctx.Err() != nil {
			return
		}
		for _, h := range requests {
			if h.isStream.Load() {
				h.cancel(topology.ErrNotPrimary)
			}
		}
	}
	m.cancelAndAwait(ctx, requests, cancelTimeout)
}

// cancelAndAwait cancels the holds and waits for them. It abandons those that outlast the timeout, so that they do not
// delay later moves too.
func (m *Manager) cancelAndAwait(ctx context.Context, holds []*Hold, timeout time.Duration) {
	cancelHolds(holds)
	remaining := awaitHolds(ctx, holds, timeout)
	if ctx.Err() != nil {
		return
	}
	for _, h := range remaining {
		m.holds.remove(h)
		m.config.Logger.Warn("handover continues without waiting for a job or handler: "+
			"it should return when its context is canceled",
			string(h.workload.Kind), h.workload.Name, "partition", h.Token.PartitionID)
	}
}

func cancelHolds(holds []*Hold) {
	for _, h := range holds {
		h.cancel(topology.ErrNotPrimary)
	}
}

// awaitHolds waits until the holds have ended, the timeout expires or ctx is done. It returns those that remain.
func awaitHolds(ctx context.Context, holds []*Hold, timeout time.Duration) (remaining []*Hold) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for _, h := range holds {
		wakeup.Wait(ctx, h.ended)
		select {
		case <-h.ended:
		default:
			remaining = append(remaining, h)
		}
	}
	return remaining
}
