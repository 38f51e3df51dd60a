package machine

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/progress"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// Results
//
// The engine recognizes a repeated call, and returns the index of its command. It cannot return the result, because
// that exists only after the commit. Suppose that node-1 commits a deposit as command 900, and crashes. The caller's
// router repeats the call at node-2, whose engine finds it in the log. Node-2 has applied 900 too, and has kept the
// result in memory, so the caller sees no difference.
//
// An application may repeat a call with an idempotency key minutes later. For such a call, the primary therefore stores
// the result in a second write before it responds. If neither place has it, the response says that the command has
// taken effect, and that its result is gone.

const (
	// maxBacklogTime is how much work a primary accepts ahead of its applier. At least minBacklog and at most
	// maxBacklog commands may wait, and newBacklog before the first one has shown how long it takes.
	maxBacklogTime                     = time.Second
	minBacklog, newBacklog, maxBacklog = 2, 64, 8192
	// A primary refuses commands if its log has logLimitFactor times localLog.retainBytes, and logLimitMargin more.
	logLimitFactor = 4
	logLimitMargin = 8 << 20
	// Health reports refusals that have recurred for overloadTime, until there has been none for that long.
	overloadTime = 10 * time.Second
	// resultTimeout limits the write or the read of a stored result.
	resultTimeout = 2 * time.Second
)

// Proposal is a command between its admission and its response. Its methods may be called concurrently.
type Proposal struct {
	replica *replica
	key     string
	// hasIdempotencyKey means that the result has to be stored.
	hasIdempotencyKey bool
	respond           func(protocol.Response)

	mu sync.Mutex
	// committed is the engine's response, once that has an index.
	committed                protocol.Response
	isCanceled, hasResponded bool
}

// Admit decides whether the primary accepts a write with a protocol.LogCommand. The write must have the machine's name
// in storage. Admit returns either a refusal, or a proposal for which the caller submits the write to the engine and
// then calls Appended. The proposal calls respond exactly once, which must not block.
func (m *Manager) Admit(request *protocol.Request, respond func(protocol.Response)) (*Proposal, protocol.Response) {
	write := &request.Write
	t := m.host.Topology()
	r := m.replica(write.Scope.Table, request.Partition)
	isPrimary := request.PartitionCount == len(t.Partitions) && request.Partition < len(t.Partitions) &&
		t.Partitions[request.Partition].Primary == m.host.ID()
	if r == nil || !isPrimary {
		return nil, refusal(protocol.StatusRedirect, "node %s does not run the partition's primary", m.host.ID())
	}
	if !r.machine.isDeclared() {
		return nil, refusal(protocol.StatusUnknownTable,
			"node %s does not declare the state machine %q: deploy it on all nodes before using it",
			m.host.ID(), r.machine.record.Name)
	}
	if err := guard.Call(func() error { return r.machine.Check(write.Log.Data) }); err != nil {
		return nil, refusal(protocol.StatusUndecodable, "node %s cannot decode the command: %v", m.host.ID(), err)
	}
	if response := r.leader.admit(t, write.Calls[0].ID); response.Status != protocol.StatusOK {
		if t.Version < request.TopologyVersion { // The caller may know of a promotion or a repair.
			response.Status = protocol.StatusRedirect
		}
		return nil, response
	}
	return &Proposal{
		replica: r, key: write.Scope.Name, hasIdempotencyKey: write.Calls[0].IdempotencyKey != "", respond: respond,
	}, protocol.Response{}
}

func refusal(status protocol.Status, format string, args ...any) protocol.Response {
	return protocol.Response{Status: status, Message: fmt.Sprintf(format, args...)}
}

// admit counts a new command, or returns why the replica cannot take one now.
func (l *leader) admit(t *topology.Topology, call protocol.CallID) protocol.Response {
	r := l.replica
	r.mu.Lock()
	defer r.mu.Unlock()
	if response := l.unavailableLocked(t); response.Status != protocol.StatusOK {
		return response
	}
	limit := newBacklog
	if r.commands > 0 {
		limit = int(min(max(minBacklog, maxBacklogTime/max(r.commandTime, 1)), maxBacklog))
	}
	if l.admitted+r.feed.backlog() >= limit || r.feed.bytes >= maxFeedBytes/2 || r.feed.lag() > 2*maxBacklogTime {
		return l.shedLocked("has too many commands to apply")
	}
	if l.role != nil {
		if r.log.isFullLocked() {
			reason := explainLaggard(l.role.tracker)
			return refusal(protocol.StatusOverloaded, "the log of the %v is full: %s", r, reason)
		}
		if slow := l.role.tracker.Admit(call); slow != "" {
			return l.shedLocked("waits for node " + slow + ", which is slower")
		}
	}
	l.admitted++
	return protocol.Response{}
}

// shedLocked refuses a command because of a slow Apply, and records that for health.
func (l *leader) shedLocked(reason string) protocol.Response {
	if time.Since(l.overloadedAt) > overloadTime {
		l.overloadedSince = time.Now()
	}
	l.overloadedAt = time.Now()
	return refusal(protocol.StatusOverloaded, "the %v %s", l.replica, reason)
}

func explainLaggard(tracker *progress.Tracker) string {
	node, report := tracker.Laggard()
	switch report.Activity {
	case progress.Undeclared:
		return "node " + node + " needs it, and does not declare the machine: deploy the machine there"
	case progress.Applying:
		return "node " + node + " needs it, and has not finished its Sync or its snapshot"
	}
	return "node " + node + ` needs it, and does not apply it: "clusterkit status" shows why`
}

// unavailableLocked returns why the primary's machine serves no calls, or the zero Response.
func (l *leader) unavailableLocked(t *topology.Topology) protocol.Response {
	r := l.replica
	var problem string
	switch f := cmp.Or(r.faultLocked(), r.comparer.faultLocked()); {
	case r.phase == PhaseCopying:
		problem = "has no state that fits its log"
	case f != nil:
		problem = "has stopped (" + f.text + ")"
	case l.mayDiscardLocked(t.Partitions[r.partition]):
		problem = "is about to discard commands"
	case r.isBlockedLocked():
		return refusal(protocol.StatusOverloaded, "the %v %s", r, slowRead)
	case r.phase != PhaseApplying:
		return refusal(protocol.StatusOverloaded, "the %v is %s", r, r.phase)
	case r.hasStandingLocked(verdict.Pending):
		return refusal(protocol.StatusOverloaded, "the %v %s", r, awaitsComparison)
	case r.awaitsUpgradeLocked(t):
		return refusal(protocol.StatusOverloaded, "the %v is about to migrate", r)
	case !r.hasCaughtUp:
		// A replay may still find that the log has lost commands. A new one would then be discarded with the rest.
		return refusal(protocol.StatusOverloaded, "the %v is replaying its log", r)
	default:
		return protocol.Response{}
	}
	p := t.Partitions[r.partition]
	isStop := func(problem topology.ServiceProblem) bool { return problem.Kind == topology.ProblemMachineStopped }
	mayTakeOver := func(other topology.Replica) bool {
		// A mark without a problem is that of a pending replica; see comparer.mustYield.
		yields := other.MachineStopped && t.Active(other.Node) &&
			!slices.ContainsFunc(t.Node(other.Node).Problems, isStop)
		return other.Node != p.Primary && (other.Intact() || yields)
	}
	mayCopy := r.phase == PhaseCopying && r.copier.failures.unoffered < conclusiveCopies
	if slices.ContainsFunc(p.Replicas, mayTakeOver) || mayCopy || l.mayDiscardLocked(p) {
		return refusal(protocol.StatusRedirect, "the %v %s", r, problem)
	}
	return refusal(protocol.StatusMachineStopped, "the %v %s, and no other replica can take over: %s",
		r, problem, l.adviceLocked(p))
}

// adviceLocked returns the ways out for a primary's machine that serves no calls.
func (l *leader) adviceLocked(p *topology.Partition) string {
	r := l.replica
	switch f := r.faultLocked(); {
	case r.phase == PhaseCopying:
		return fmt.Sprintf(`repair the cause, or run "clusterkit promote %s %s", which discards the log and %s`,
			p.Primary, p.ID, r.state.DescribeRestart(r.machine.Syncs))
	case f != nil && f.index != 0:
		return fmt.Sprintf(`deploy a build that can apply the command, or run "clusterkit machine skip %s %s %d"`,
			r.machine.record.Name, p.ID, f.index)
	}
	return "repair the cause"
}

// Appended continues with the engine's response. It does not block.
func (p *Proposal) Appended(response protocol.Response) {
	r := p.replica
	r.mu.Lock()
	r.leader.admitted--
	r.mu.Unlock()
	if response.Status != protocol.StatusOK && response.Status != protocol.StatusDuplicate {
		p.respond(response)
		return
	}
	p.mu.Lock()
	p.committed = response
	isCanceled := p.isCanceled
	p.mu.Unlock()
	if isCanceled {
		p.Cancel()
	}
	r.await(response.Revision, p.applied)
}

// Cancel responds without waiting for the result. Call it after the engine's own Cancel. The result is still stored.
func (p *Proposal) Cancel() {
	p.mu.Lock()
	p.isCanceled = true
	isCommitted := p.committed.Revision != 0
	p.mu.Unlock()
	if isCommitted && p.replica.awaitsRead.Load() {
		p.finish(protocol.StatusUnknown, Result{Problem: "the command is in the log, and " + slowRead})
	} else if isCommitted {
		p.finish(protocol.StatusUnknown, Result{Problem: "the command is in the log, and was not applied in time"})
	}
}

// finish responds, unless the proposal has done that.
func (p *Proposal) finish(status protocol.Status, result Result) {
	p.mu.Lock()
	response, hasResponded := p.committed, p.hasResponded
	p.hasResponded = true
	p.mu.Unlock()
	if !hasResponded {
		response.Status, response.Result, response.Message = status, result.Value, result.Problem
		p.respond(response)
	}
}

func (p *Proposal) finishWith(result Result) {
	if result.Problem != "" {
		p.finish(protocol.StatusDuplicateWithoutResult, result)
	} else {
		p.finish(p.committed.Status, result)
	}
}

// applied is the proposal's waiter.
func (p *Proposal) applied(isApplied bool) {
	r := p.replica
	r.mu.Lock()
	result, isKnown := r.results.find(p.committed.Revision)
	r.mu.Unlock()
	isStorable := result.Problem == "" && len(result.Value) <= protocol.MaxRememberedResultBytes
	unknown := Result{Problem: "the command is in the log, and its machine has stopped"}
	switch {
	case !isApplied:
		p.finish(protocol.StatusUnknown, unknown)
	case isKnown && !(p.hasIdempotencyKey && isStorable):
		p.finishWith(result)
	case !r.manager.spawn(func() { p.finishFromStorage(result, isKnown) }):
		p.finish(protocol.StatusUnknown, unknown)
	}
}

// finishFromStorage stores a known result, or looks for one that is not known.
func (p *Proposal) finishFromStorage(result Result, isKnown bool) {
	if isKnown {
		// The caller gets the result even if this fails. The other replicas still have it in memory.
		_, _ = p.exchangeResult(protocol.Call{Result: result.Value})
		p.finishWith(result)
		return
	}
	var wasDiscarded bool
	_, err := p.replica.log.read(func(log format.CommandLog, iterator kv.Iterator) (err error) {
		wasDiscarded, err = log.WasDiscarded(iterator, p.committed.Revision, p.committed.Revision)
		return err
	})
	var stored protocol.Response
	if err == nil && !wasDiscarded && p.hasIdempotencyKey {
		stored, err = p.exchangeResult(protocol.Call{Failed: true})
	}
	switch {
	case err != nil:
		p.finish(protocol.StatusUnknown, Result{Problem: "looking for the result failed: " + err.Error()})
	case wasDiscarded:
		p.finish(protocol.StatusDiscarded, Result{})
	case stored.Status == protocol.StatusDuplicate && len(stored.Refusals) == 1:
		p.finishWith(Result{Value: stored.Refusals[0].Result})
	default:
		p.finish(protocol.StatusDuplicateWithoutResult, Result{})
	}
}

// exchangeResult sends a call whose idempotency key stands for the command's result. The engine remembers the result of
// the first such call that has not Failed, and returns it to the later ones.
func (p *Proposal) exchangeResult(call protocol.Call) (response protocol.Response, err error) {
	r := p.replica
	ctx, cancel := context.WithTimeout(r.ctx, resultTimeout)
	defer cancel()
	router := r.manager.config.Router
	call.ID = router.NewCallID()
	call.IdempotencyKey = fmt.Sprint(protocol.ResultKeyPrefix, p.committed.Revision)
	call.Fingerprint = p.committed.Revision
	scope := protocol.Key{Table: r.machine.record.Name, Name: p.key}
	write := protocol.Write{Scope: scope, Calls: []protocol.Call{call}}
	err = router.SendByKey(ctx, p.key, &protocol.Request{Op: protocol.OpWrite, Write: write}, &response)
	return response, err
}

const (
	// A replica keeps its results for the protocol.IdempotencyWindow, but at most maxResultBytes. For minResultTime it
	// keeps up to resultBurstFactor times as much, so that the proposals of a batch find theirs.
	maxResultBytes    = 512 << 10
	minResultTime     = time.Second
	resultBurstFactor = 128
	// resultOverhead is the memory of a recentResult without its value.
	resultOverhead = 72
)

// recentResults has the results of the last commands, oldest first. The zero value is empty.
type recentResults struct {
	results []recentResult
	bytes   int
}

type recentResult struct {
	Result
	index uint64
	at    time.Time
}

// add keeps the result of a command that follows all others.
func (r *recentResults) add(index uint64, result Result, now time.Time) {
	if len(r.results) == cap(r.results) {
		// prune gives up the front of the array. With the 25 % that append adds, each result would move four times.
		r.results = slices.Grow(r.results, len(r.results))
	}
	r.results = append(r.results, recentResult{Result: result, index: index, at: now})
	r.bytes += resultOverhead + len(result.Value)
}

// clone returns a copy that shares only the values, which are immutable.
func (r *recentResults) clone() recentResults {
	return recentResults{results: slices.Clone(r.results), bytes: r.bytes}
}

func (r *recentResults) prune(now time.Time) {
	for len(r.results) > 0 {
		age := now.Sub(r.results[0].at)
		limit := maxResultBytes
		if age < minResultTime {
			limit *= resultBurstFactor
		}
		if age == 0 || (r.bytes <= limit && age < protocol.IdempotencyWindow) {
			return
		}
		r.bytes -= resultOverhead + len(r.results[0].Value)
		r.results[0] = recentResult{}
		r.results = r.results[1:]
	}
	r.results = nil
}

func (r *recentResults) find(index uint64) (Result, bool) {
	byIndex := func(result recentResult, index uint64) int { return cmp.Compare(result.index, index) }
	if i, found := slices.BinarySearchFunc(r.results, index, byIndex); found {
		return r.results[i].Result, true
	}
	return Result{}, false
}

// forgetAfter drops the results that follow a command, because the instance does not have them.
func (r *recentResults) forgetAfter(index uint64) {
	for n := len(r.results); n > 0 && r.results[n-1].index > index; n-- {
		r.bytes -= resultOverhead + len(r.results[n-1].Value)
		r.results = slices.Delete(r.results, n-1, n)
	}
}
