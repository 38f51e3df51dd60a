// Package hold ties a job, a call or a routed request to this node's ownership of a partition.
// The package is not public API.
//
// Suppose that a handler needs another 300 ms when the leader starts to move its partition, and that it will write to
// that partition. If the node were revoked first, the write would wait for the next primary, which would wait for the
// handler. A planned move therefore enters StageRelease, and waits for [Set.Release]. The node remains the serving
// primary for those 300 ms, and is revoked only afterwards.
//
// If the node loses the partition without warning, CancelLost cancels the hold before a successor job starts.
//
// Invariant: Release sees every hold of its partition. Under Set.mu, it lists the holds and installs a gate. A
// later hold is admitted under the same lock, with a view that is loaded under it, and joins the list of that gate.
package hold

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// splitQueryTimeout is how long a split waits for a query. All partitions wait too, and the leader soon gives up.
const splitQueryTimeout = 250 * time.Millisecond

// ErrHeldBack means that a release is waiting for earlier requests. The release has limits of its own.
var ErrHeldBack = errors.New("the owner of the key is handing it over")

// Hold is one run of a workload on the owner of a partition. Its methods are safe for concurrent use.
type Hold struct {
	Claim

	workload  topology.Workload
	began     time.Time
	request   *inflight.Request // nil for a job
	jobGrace  time.Duration     // 0 for the default
	isQuery   bool
	isAwaited atomic.Bool  // by a release
	accesses  atomic.Int32 // see EnterState
	// hasChanged and hasMissedSplit record what the work has done with states; see Scope.
	hasChanged, hasMissedSplit atomic.Bool

	scope  Scope
	ctx    context.Context
	cancel context.CancelCauseFunc
	ended  chan struct{}
}

// Context returns the context of the work. Its cause is topology.ErrNotPrimary if the ownership is ending.
func (h *Hold) Context() context.Context { return &h.scope }

// AwaitLease waits until the node has a lease for the hold, which proves that no other node has become the owner.
// It returns the cause of the hold's context if that is canceled first. It does not block while the node has a lease.
//
// A hold may outlast the lease; see package lease. A route calls AwaitLease before it sends anything to the client,
// so a client never gets a response that a former owner has produced after its successor has started.
func (h *Hold) AwaitLease() error {
	if h.HasLease() {
		return nil
	}
	if err := h.set.ownership.WaitUntil(h.ctx, func() (bool, error) { return h.HasLease(), nil }); err != nil {
		<-h.ctx.Done() // A node that stops cancels all holds.
		return context.Cause(h.ctx)
	}
	return nil
}

// IsAwaited reports whether a move or a stop waits for the hold. Work that has several steps then takes a new hold for
// each, so that it can continue on the next owner.
func (h *Hold) IsAwaited() bool { return h.isAwaited.Load() }

// End reports that the work has returned. Call it exactly once.
func (h *Hold) End() {
	h.cancel(nil)
	h.set.remove(h)
	close(h.ended)
}

func (h *Hold) isRequest() bool { return h.workload.Kind == topology.WorkloadRoute }

// Set has the holds of one node, and implements attach.Handover. It is safe for concurrent use.
type Set struct {
	nodeID    string
	ownership *ownership.Manager
	logger    *slog.Logger

	mu    sync.Mutex
	holds map[*Hold]struct{}
	// gates has the gate of the latest move of each partition.
	gates map[int]*gate
	// stopGate is set by ReleaseAll, and applies to all partitions.
	stopGate    *gate
	refusesJobs bool // set by CancelJobs
}

// NewSet returns an empty Set. logger receives warnings about work that delays a move.
func NewSet(nodeID string, manager *ownership.Manager, logger *slog.Logger) *Set {
	return &Set{
		nodeID: nodeID, ownership: manager, logger: logger,
		holds: make(map[*Hold]struct{}), gates: make(map[int]*gate),
	}
}

// admit adds h to the set, unless p is being released and does not admit it. The caller holds s.mu.
func (s *Set) admit(h *Hold, p *topology.Partition) error {
	isReleasing := p.Move.IsReleasing()
	if !h.isRequest() && (isReleasing || s.refusesJobs) {
		return ownership.ErrNotOwner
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
			return ownership.ErrNotOwner
		}
		if g.heldBack.Contains(h.workload.Name) {
			return ErrHeldBack
		}
	}
	for _, g := range gates {
		g.add(h)
	}
	s.holds[h] = struct{}{}
	return nil
}

// shut makes a gate refuse all requests, and returns the holds that its release has not seen end.
func (s *Set) shut(g *gate) []*Hold {
	s.mu.Lock()
	defer s.mu.Unlock()
	remaining := g.holds
	*g = gate{session: g.session, isShut: true}
	return remaining
}

// remove reports whether the set had h.
func (s *Set) remove(h *Hold) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, had := s.holds[h]
	delete(s.holds, h)
	return had
}

// filter returns the holds that match. It calls match with s.mu held.
func (s *Set) filter(match func(*Hold) bool) []*Hold {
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

// BeginRequest begins a hold for a request on the partition of a key, which must not be empty. Its context derives
// from ctx. BeginRequest does not block. It returns ErrHeldBack if the request should wait for a release. Its other
// errors are those of ownership.Manager.Claim.
func (s *Set) BeginRequest(
	ctx context.Context, route topology.Workload, key string, request *inflight.Request,
) (*Hold, error) {
	return s.begin(ctx, &Hold{workload: route, request: request}, key, 0)
}

// BeginCall is like BeginRequest for the items of a function in the partition with the given index, or for a query.
func (s *Set) BeginCall(
	ctx context.Context, function topology.Workload, partition int, isQuery bool, request *inflight.Request,
) (*Hold, error) {
	return s.begin(ctx, &Hold{workload: function, request: request, isQuery: isQuery}, "", partition)
}

// BeginJob is like BeginRequest for a job and the partition with the given index, and returns nil instead of an error.
// A singleton gets its home, whatever the index is. grace is how long a planned move waits for the canceled job, or 0
// for the default.
func (s *Set) BeginJob(ctx context.Context, job topology.Workload, partition int, grace time.Duration) *Hold {
	h, _ := s.begin(ctx, &Hold{workload: job, jobGrace: grace}, "", partition)
	return h
}

func (s *Set) begin(ctx context.Context, h *Hold, key string, partition int) (*Hold, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	claim, p, err := s.claim(ctx, h.workload, key, partition)
	if err != nil {
		return nil, err
	}
	if err := s.admit(h, p); err != nil {
		return nil, err
	}
	h.Claim = claim
	h.began = time.Now()
	h.scope = Scope{hold: h, key: key}
	h.ctx, h.cancel = context.WithCancelCause(ctx)
	h.ended = make(chan struct{})
	return h, nil
}

// CancelLost cancels the holds of each partition that this node loses, and all holds when its ride-through
// ends. It runs until ctx is done or the node stops, and then cancels the rest.
func (s *Set) CancelLost(ctx context.Context) {
	_ = s.ownership.WaitUntil(ctx, func() (bool, error) { // The error only says that the node has stopped.
		// Ask under the lock, so that the answer is not older than any hold.
		allowsWork := sync.OnceValue(s.ownership.AllowsWork)
		cancelHolds(s.filter(func(h *Hold) bool { return !allowsWork() || !h.Survives() }))
		return false, nil
	})
	cancelHolds(s.filter(anyHold))
}

// Demote implements attach.Handover.
func (s *Set) Demote(ctx context.Context, partition int, isSplit bool) {
	holds := s.filter(func(h *Hold) bool { return h.Uses(partition) && (!isSplit || !h.isRequest()) })
	cancelHolds(holds)
	awaitHolds(ctx, holds, inflight.CancelTimeout)
	if isSplit {
		awaitHolds(ctx, s.filter(func(h *Hold) bool { return h.isQuery && h.Uses(partition) }), splitQueryTimeout)
	}
}

// AwaitRegistration implements attach.Handover.
func (s *Set) AwaitRegistration(ctx context.Context, registration uint64) bool {
	for _, h := range s.filter(func(h *Hold) bool { return h.Registration == registration }) {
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
