package ownership

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// A hold ties a job or a routed request to this node's ownership of a partition.
//
// Suppose that a handler needs another 300 ms when the leader starts to move its partition, and that it will write to
// that partition. If the node were revoked first, the write would wait for the next primary, which would wait for the
// handler. A planned move therefore enters StageRelease, and waits for Release. The node remains the serving primary
// for those 300 ms, and is revoked only afterwards.
//
// If the node loses the partition without warning, CancelLostHolds cancels the hold before a successor job starts.
//
// Invariant: Release sees every hold of its partition. Under holdSet.mu, it lists the holds and installs a gate. A
// later hold is admitted under the same lock, with a view that is loaded under it, and joins the list of that gate.

// The reasons why a hold cannot begin.
var (
	// ErrHeldBack means that a release is waiting for earlier requests. The release has limits of its own.
	ErrHeldBack = errors.New("the owner of the key is handing it over")
	errNotOwner = errors.New("the partition of the key has no primary")
)

// Hold is one run of a workload on the owner of a partition. Its methods are safe for concurrent use.
type Hold struct {
	// Token is the partition's fencing token when the hold began.
	Token Token

	workload       topology.Workload
	key            string // "" if the hold is for the whole partition
	partitionCount int    // when the hold began
	registration   uint64
	began          time.Time
	request        *inflight.Request // nil for a job
	jobGrace       time.Duration     // 0 for the default

	manager *Manager
	ctx     context.Context
	cancel  context.CancelCauseFunc
	ended   chan struct{}
}

// Context returns the context of the work. Its cause is topology.ErrNotPrimary if the ownership is ending.
func (h *Hold) Context() context.Context { return h.ctx }

// Covers reports whether the partition is that of the hold, or has been split from it since the hold began.
func (h *Hold) Covers(partition int) bool { return partition%h.partitionCount == h.Token.Partition }

// End reports that the work has returned. Call it exactly once.
func (h *Hold) End() {
	h.cancel(nil)
	h.manager.holds.remove(h)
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

// uses reports whether the work may touch keys of a partition of v.
func (h *Hold) uses(v *view, partition int) bool {
	return h.Covers(partition) && (h.key == "" || h.partitionIn(v).Index == partition)
}

// survivesIn reports whether v lets the work continue, provided that v.allowsWork.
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
	// gates has the gate of the latest move of each partition.
	gates map[int]*gate
	// stopGate is set by ReleaseAll, and applies to all partitions.
	stopGate    *gate
	refusesJobs bool // set by CancelJobs
}

// admit adds h to the set, unless p is being released and does not admit it. The caller holds s.mu.
func (s *holdSet) admit(h *Hold, p *topology.Partition) error {
	isReleasing := p.Move.IsReleasing()
	if !h.isRequest() && (isReleasing || s.refusesJobs) {
		return errNotOwner
	}
	gates := make([]*gate, 0, 2)
	if s.stopGate != nil {
		gates = append(gates, s.stopGate)
	}
	if g := s.gates[p.Index]; isReleasing && g != nil && g.session == p.Move.Session {
		gates = append(gates, g)
	}
	for _, g := range gates {
		if g.isShut {
			return errNotOwner
		}
		if g.heldBack.Contains(h.workload.Name) {
			return ErrHeldBack
		}
	}
	for _, g := range gates {
		g.holds = append(g.holds, h)
	}
	s.holds[h] = struct{}{}
	return nil
}

// shut makes a gate refuse all requests, and returns the holds that its release has not seen end.
func (s *holdSet) shut(g *gate) []*Hold {
	s.mu.Lock()
	defer s.mu.Unlock()
	remaining := g.holds
	*g = gate{session: g.session, isShut: true}
	return remaining
}

// remove reports whether the set had h.
func (s *holdSet) remove(h *Hold) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, had := s.holds[h]
	delete(s.holds, h)
	return had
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

// HoldRequest begins a hold for a request on the partition of a key, which must not be empty. Its context derives
// from ctx. HoldRequest does not block. It returns ErrHeldBack if the request should wait for a release. It returns
// another error if this node does not own the partition, or if the topology does not list the route for this node yet.
func (m *Manager) HoldRequest(
	ctx context.Context, route topology.Workload, key string, request *inflight.Request,
) (*Hold, error) {
	return m.beginHold(ctx, &Hold{workload: route, key: key, request: request})
}

// HoldSingleton is like HoldRequest for a singleton and its home partition, and returns nil instead of an error. grace
// is how long a planned move waits for the canceled job, or 0 for the default.
func (m *Manager) HoldSingleton(ctx context.Context, singleton topology.Workload, grace time.Duration) *Hold {
	h, _ := m.beginHold(ctx, &Hold{workload: singleton, jobGrace: grace})
	return h
}

// HoldPartition is like HoldSingleton for a job and the partition with the given index, which must exist.
func (m *Manager) HoldPartition(ctx context.Context, job topology.Workload, partition int, grace time.Duration) *Hold {
	h, _ := m.beginHold(ctx, &Hold{workload: job, Token: Token{Partition: partition}, jobGrace: grace})
	return h
}

func (m *Manager) beginHold(ctx context.Context, h *Hold) (*Hold, error) {
	m.holds.mu.Lock()
	defer m.holds.mu.Unlock()
	v := m.view.Load()
	// A move enters StageRelease only if the node's record has a workload.
	if v == nil || m.lifetime.Err() != nil || !v.topology.Node(v.nodeID).Declares(h.workload) {
		return nil, errNotOwner
	}
	if h.workload.Kind == topology.WorkloadSingleton {
		h.Token.Partition = v.topology.SingletonHome(h.workload.Name).Index
	}
	p := h.partitionIn(v)
	if v.roles[p.Index] != rolePrimary || !v.mayBegin(h.workload, p.Index) {
		return nil, errNotOwner
	}
	if !m.isPromoted(ctx, v, p.Index) {
		return nil, errNotPromoted
	}
	if err := m.holds.admit(h, p); err != nil {
		return nil, err
	}
	h.Token = Token{PartitionID: p.ID, Partition: p.Index, Epoch: p.Epoch}
	h.partitionCount = len(v.roles)
	h.registration = v.registration
	h.began = time.Now()
	h.manager = m
	h.ctx, h.cancel = context.WithCancelCause(ctx)
	h.ended = make(chan struct{})
	return h, nil
}

// CancelLostHolds cancels the holds of each partition that this node loses, and all holds when it has had no lease
// for Failover.RideThrough. It runs until the node stops, and then cancels the rest.
func (m *Manager) CancelLostHolds() {
	_ = m.WaitUntil(m.lifetime, func() (bool, error) { // The error only says that the node has stopped.
		// Read the view under the lock, so that it is not older than any hold.
		current := sync.OnceValues(func() (*view, bool) {
			v := m.view.Load()
			return v, v.allowsWork()
		})
		cancelHolds(m.holds.filter(func(h *Hold) bool {
			v, allowed := current()
			return !allowed || !h.survivesIn(v)
		}))
		return false, nil
	})
	cancelHolds(m.holds.filter(anyHold))
}

// AwaitHoldsOf waits until the jobs and requests that began in a registration have returned, and reports whether they
// did before ctx was done. The published topology must show that the registration has ended.
func (m *Manager) AwaitHoldsOf(ctx context.Context, registration uint64) bool {
	for _, h := range m.holds.filter(func(h *Hold) bool { return h.registration == registration }) {
		if !wakeup.Wait(ctx, h.ended) {
			return false
		}
	}
	return true
}

func anyHold(*Hold) bool { return true }

func cancelHolds(holds []*Hold) {
	for _, h := range holds {
		h.cancel(topology.ErrNotPrimary)
	}
}

// awaitHolds waits until the holds have ended, the timeout expires or ctx is done.
func awaitHolds(ctx context.Context, holds []*Hold, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for _, h := range holds {
		wakeup.Wait(ctx, h.ended)
	}
}
