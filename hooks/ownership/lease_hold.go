package ownership

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// leaseHoldSet contains the holds that depend on the node's membership instead of a partition. Locks use them.
//
// After a failure, the cluster waits for the lease and the ride-through, so such work can watch the clock. A node that
// stops or leaves skips that wait. It must therefore cancel the work itself, before it tells the cluster.
type leaseHoldSet struct {
	mu    sync.Mutex
	holds map[*leaseHold]struct{}
	// Either flag refuses new holds. Only leaving can be cleared.
	stopping, leaving bool
}

type leaseHold struct {
	cancel context.CancelCauseFunc
	ended  chan struct{}
}

// HoldLease registers work that must end before this node stops or leaves. The node then calls cancel with ErrStopped,
// and waits briefly for a call of end. Both functions may be called repeatedly, and cancel must not block.
// HoldLease returns ErrStopped if the node has already canceled such work.
func (m *Manager) HoldLease(cancel context.CancelCauseFunc) (end func(), err error) {
	s := &m.leaseHolds
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopping || s.leaving {
		return nil, ErrStopped
	}
	h := &leaseHold{cancel: cancel, ended: make(chan struct{})}
	s.holds[h] = struct{}{}
	return sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.holds, h)
		close(h.ended)
	}), nil
}

// CancelLeaseHolds cancels the work of HoldLease, and permanently refuses more. It does not wait.
func (m *Manager) CancelLeaseHolds() {
	s := &m.leaseHolds
	s.mu.Lock()
	s.stopping = true
	s.mu.Unlock()
	s.cancelAll()
}

// SetLeaving with true is like CancelLeaseHolds, but refuses work only until a call with false.
func (m *Manager) SetLeaving(leaving bool) {
	s := &m.leaseHolds
	s.mu.Lock()
	s.leaving = leaving
	s.mu.Unlock()
	if leaving {
		s.cancelAll()
	}
}

// AwaitLeaseHolds waits until the work of HoldLease has ended, a second has passed, or ctx is done.
func (m *Manager) AwaitLeaseHolds(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, inflight.CancelTimeout)
	defer cancel()
	for _, h := range m.leaseHolds.list() {
		wakeup.Wait(ctx, h.ended)
	}
}

func (s *leaseHoldSet) cancelAll() {
	for _, h := range s.list() {
		h.cancel(ErrStopped)
	}
}

func (s *leaseHoldSet) list() []*leaseHold {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.holds))
}
