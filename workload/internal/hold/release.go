package hold

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/workload/internal/quiesce"
)

// A release looks at its holds often right after it has changed something, because short requests end then, and new
// ones may be waiting. It looks less often while it waits for long ones.
const (
	minReleasePoll = time.Millisecond
	maxReleasePoll = 50 * time.Millisecond
)

// unwritableGrace limits the requests of a primary whose disk is full or stuck. They may be waiting for that disk, and
// the partition accepts no writes until it has moved.
const unwritableGrace = 3 * time.Second

// gate admits the requests of a partition that is being released. Set.mu guards its fields.
type gate struct {
	session  uint64 // of the move; 0 for a stopping node
	heldBack quiesce.Routes
	// isShut is true once the release has ended. Requests then wait for the next owner instead.
	isShut bool
	// holds has the holds that the release has not yet seen end.
	holds []*Hold
}

// add makes the release of g wait for h.
func (g *gate) add(h *Hold) {
	g.holds = append(g.holds, h)
	h.isAwaited.Store(true)
}

// release executes the decisions of a quiesce.Release.
type release struct {
	set    *Set
	gate   *gate
	limits func() inflight.Limits
	// isPatient returns the current value of quiesce.Observation.Patient.
	isPatient      func() bool
	began          time.Time
	jobsCanceledAt time.Time // zero until then
}

// Release ends the holds of p, whose move must be in StageRelease in the published topology. Package quiesce describes
// the steps. Afterwards the partition admits no request until the move ends. Cancel ctx if the move is aborted; the
// requests then continue. A split ends only the jobs, because the keys of the requests stay on this node.
func (s *Set) Release(ctx context.Context, p *topology.Partition, limits func() inflight.Limits) {
	g := &gate{session: p.Move.Session}
	s.mu.Lock()
	if later := s.gates[p.Index]; later != nil && later.session > g.session {
		s.mu.Unlock()
		return
	}
	if !p.Move.IsSplit() {
		s.gates[p.Index] = g
	}
	for h := range s.holds {
		if h.Uses(p.Index) && (!p.Move.IsSplit() || !h.isRequest()) {
			g.add(h)
		}
	}
	s.mu.Unlock()

	isPatient := func() bool {
		self := s.ownership.Topology().Node(s.nodeID)
		isOptional := p.Move.Reason == topology.ReasonBalance || p.Move.Reason == topology.ReasonLoad ||
			p.Move.Reason == topology.ReasonSingleton
		return isOptional && self != nil && self.CanStayPrimary()
	}
	limits = s.shortenIfUnwritable(limits)
	(&release{set: s, gate: g, limits: limits, isPatient: isPatient, began: time.Now()}).run(ctx)
}

// shortenIfUnwritable returns limits whose deadline is at most unwritableGrace after they first see that this node
// cannot write. The result is not safe for concurrent use.
func (s *Set) shortenIfUnwritable(limits func() inflight.Limits) func() inflight.Limits {
	var deadline time.Time
	return func() inflight.Limits {
		self := s.ownership.Topology().Node(s.nodeID)
		if deadline.IsZero() && self != nil && self.Impaired() &&
			(self.Impairment == topology.ImpairmentDiskFull || self.Suspension.Fitness() == topology.Stuck) {
			deadline = time.Now().Add(unwritableGrace)
		}
		l := limits()
		if !deadline.IsZero() && (l.Deadline.IsZero() || deadline.Before(l.Deadline)) {
			l.Deadline = deadline
		}
		return l
	}
}

// CancelJobs cancels the jobs of a stopping node, and lets no other begin. It does not wait.
func (s *Set) CancelJobs() {
	s.mu.Lock()
	s.refusesJobs = true
	s.mu.Unlock()
	cancelHolds(s.filter(func(h *Hold) bool { return !h.isRequest() }))
}

// HasCanceledJobs reports whether CancelJobs has been called.
func (s *Set) HasCanceledJobs() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.refusesJobs
}

// ReleaseAll is Release for all partitions that a stopping node still has. When it returns, every hold is canceled,
// and no other can begin.
func (s *Set) ReleaseAll(ctx context.Context, limits func() inflight.Limits) {
	s.CancelJobs()
	g := new(gate)
	s.mu.Lock()
	s.stopGate = g
	for h := range s.holds {
		g.add(h)
	}
	s.mu.Unlock()

	(&release{set: s, gate: g, limits: limits, isPatient: func() bool { return false }, began: time.Now()}).run(ctx)
	s.shut(g)
	cancelHolds(s.filter(anyHold))
}

// run returns when the holds have ended or were abandoned, or when ctx is done.
func (r *release) run(ctx context.Context) {
	steps := quiesce.New()
	var previous quiesce.Routes
	changedAt := r.began
	for {
		observation, jobs := r.observe()
		decision := steps.Next(observation)
		if decision.Done {
			r.finish(ctx)
			return
		}
		if decision.CancelJobs && r.jobsCanceledAt.IsZero() {
			r.jobsCanceledAt = time.Now()
			cancelHolds(jobs)
		}
		if held := decision.HeldBack; held.All != previous.All || !slices.Equal(held.Names, previous.Names) {
			r.holdBack(held, previous)
			previous, changedAt = held, time.Now()
			continue
		}
		if !wakeup.Sleep(ctx, min(max(time.Since(changedAt)/8, minReleasePoll), maxReleasePoll)) {
			return
		}
	}
}

// observe returns the state of the holds, and the jobs that have not returned. It forgets the holds that have ended.
func (r *release) observe() (quiesce.Observation, []*Hold) {
	limits := r.limits()
	o := quiesce.Observation{
		Patient: r.isPatient(), Deadline: quiesce.Never,
		Random: rand.Float64(), //#nosec G404 -- jitter needs no cryptographic randomness
	}
	if !limits.Deadline.IsZero() {
		o.Deadline = limits.Deadline.Sub(r.began)
	}
	o.Withdrawal = limits.Withdrawal.Sub(r.began)
	var jobs []*Hold
	r.set.mu.Lock()
	defer r.set.mu.Unlock()
	o.Now = time.Since(r.began)
	r.gate.holds = slices.DeleteFunc(r.gate.holds, func(h *Hold) bool {
		_, isRunning := r.set.holds[h]
		if h.isRequest() {
			o.Requests = append(o.Requests, quiesce.Request{
				Route: h.workload.Name, Began: h.began.Sub(r.began),
				Grace: h.request.GracePeriod(limits.DefaultGrace), Ended: !isRunning,
			})
		} else if isRunning {
			jobs = append(jobs, h)
			grace := cmp.Or(h.jobGrace, limits.DefaultGrace)
			o.HasJobs = o.HasJobs || r.jobsCanceledAt.IsZero() || time.Since(r.jobsCanceledAt) < grace
		}
		return !isRunning
	})
	return o, jobs
}

// holdBack applies a decision to the gate. It wakes the waiting requests if some of them may now begin.
func (r *release) holdBack(routes, previous quiesce.Routes) {
	r.set.mu.Lock()
	r.gate.heldBack = routes
	r.set.mu.Unlock()
	isAdmitted := func(route string) bool { return !routes.Contains(route) }
	if (previous.All && !routes.All) || slices.ContainsFunc(previous.Names, isAdmitted) {
		r.set.ownership.NotifySubscribers()
	}
}

// finish cancels the requests that have outlasted their grace periods, and waits for them. It abandons the holds that
// still remain, so that they do not delay later moves too. The gate holds new requests back until then, because those
// that find it shut wait only a few seconds for the next owner.
func (r *release) finish(ctx context.Context) {
	s := r.set
	s.mu.Lock()
	requests := slices.DeleteFunc(slices.Clone(r.gate.holds), func(h *Hold) bool { return !h.isRequest() })
	s.mu.Unlock()
	periods := make([]time.Duration, len(requests))
	for i, h := range requests {
		periods[i] = h.request.GracePeriod(inflight.CancelTimeout) // Only an explicit period applies twice.
		if !h.request.IsStream() {
			s.logger.Warn("handover cancels a request that has outlasted its grace period: "+
				"use WithGracePeriod or a later deadline for Shutdown", "route", h.workload.Name)
		}
	}
	canceledAt := time.Now()
	cancelHolds(requests)
	awaitHolds(ctx, requests, inflight.CancelTimeout)
	for i, h := range requests {
		r.awaitUntil(ctx, h, canceledAt.Add(periods[i]))
	}
	remaining := s.shut(r.gate)
	if ctx.Err() != nil {
		return
	}
	for _, h := range remaining {
		if s.remove(h) {
			s.logger.Warn("handover continues without waiting for a job or handler: "+
				"it should return when its context is canceled",
				string(h.workload.Kind), h.workload.Name, "partition", h.Token.PartitionID)
		}
	}
}

// awaitUntil waits for a hold until the given time, or until an earlier Limits.Deadline, which a stop can still set.
func (r *release) awaitUntil(ctx context.Context, h *Hold, end time.Time) {
	for ctx.Err() == nil && time.Now().Before(end) {
		if deadline := r.limits().Deadline; !deadline.IsZero() && time.Now().After(deadline) {
			return
		}
		select {
		case <-h.ended:
			return
		case <-time.After(maxReleasePoll):
		}
	}
}
