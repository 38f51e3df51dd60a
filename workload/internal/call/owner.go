package call

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/exchange"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/workload/internal/hold"
)

// catchUpTimeout is how long an owner waits for the caller's topology. The caller may know a newer one by then.
const catchUpTimeout = 100 * time.Millisecond

// group has the tasks of one partition, in their order.
type group struct {
	function *Function
	request  *inflight.Request
	// partition is an index below partitions, which was their number when the tasks were grouped.
	partition, partitions int
	tasks                 []*task
}

// serve is the owner's side of a message, from this node or another.
func (s *Service) serve(ctx context.Context, message exchange.Message, respond func(exchange.Message)) {
	h, pooled, err := decodeRequest(message[0], &s.scratch.tasks)
	if err != nil {
		return // The caller gets exchange.ErrNoResponse.
	}
	tasks := *pooled
	ctx, span := s.tracer.start(extractTrace(ctx, h.trace), trace.SpanKindServer, h.name, s.host.NodeID, len(tasks))
	if f, refusal, err := s.admit(ctx, h); err != nil {
		body := []byte(err.Error())
		for i := range tasks {
			tasks[i].status, tasks[i].body = refusal, body
		}
	} else {
		request := s.host.Requests.Begin(ctx, f.Grace)
		defer request.End() // A stopping node also waits until the caller has the response.
		sorted := s.scratch.taskRefs.getZeros(len(tasks))
		s.runGroups(f.group(request, h, tasks, *sorted))
		s.scratch.taskRefs.put(sorted)
	}
	if span != nil {
		hasFailed := func(t task) bool { return t.status != statusDone && t.status != statusRetry }
		s.tracer.end(span, topology.CountFunc(tasks, hasFailed))
	}
	response := encodeResponse(tasks)
	s.scratch.tasks.put(pooled)
	respond(response)
}

// admit returns the function of a request, once this node has the caller's topology. If it cannot serve the request, it
// returns the status of all items, and the reason.
func (s *Service) admit(ctx context.Context, h header) (*Function, status, error) {
	s.mu.RLock()
	f := s.functions[h.name]
	s.mu.RUnlock()
	switch {
	case f == nil || f.NewRun == nil:
		return nil, statusRetry, errUndeclared
	case f.IsQuery != (h.partitions > 0) || f.Codecs != h.codecs:
		return nil, statusInvalid, errors.New("the owner declares this name in another way: " +
			"give a function or a query a new name if you change its kind, or the kind of its types")
	case s.host.Ownership.Topology().Version >= h.version:
		return f, statusDone, nil
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	if s.host.Ownership.WaitVersion(ctx, h.version) != nil {
		return nil, statusRetry, errBehind
	}
	return f, statusDone, nil
}

// group divides tasks by partition. The groups use the memory of sorted, which has an element for each task.
func (f *Function) group(request *inflight.Request, h header, tasks []task, sorted []*task) []group {
	t := f.service.host.Ownership.Topology()
	partitions := len(t.Partitions)
	if f.IsQuery {
		partitions = h.partitions
	} else {
		locator := hold.Locator(t, partitions)
		for i := range tasks {
			tasks[i].partition = locator.Locate(tasks[i].key)
		}
	}
	if len(tasks) == 1 {
		return []group{{f, request, tasks[0].partition, partitions, append(sorted[:0], &tasks[0])}}
	}
	// This is a counting sort. index first has the size of each group, and then its position.
	index := make([]int, partitions)
	for i := range tasks {
		index[tasks[i].partition]++
	}
	groups := make([]group, 0, min(len(tasks), partitions))
	for partition, size := range index {
		if size > 0 {
			index[partition] = len(groups)
			groups, sorted = append(groups, group{f, request, partition, partitions, sorted[:0:size]}), sorted[size:]
		}
	}
	for i := range tasks {
		g := &groups[index[tasks[i].partition]]
		g.tasks = append(g.tasks, &tasks[i])
	}
	return groups
}

// crew runs the groups of a message concurrently, with as few goroutines as that takes.
//
// Waking a goroutine costs as much as ten simple items. So each goroutine takes one group after the other, and wakes
// only one more. If all cores are busy, the first usually finishes alone. If the groups block, each soon has its own.
type crew struct {
	service    *Service
	groups     []group
	taken      atomic.Int64
	unfinished sync.WaitGroup
}

func (s *Service) runGroups(groups []group) {
	if len(groups) == 1 {
		groups[0].run()
		return
	}
	c := &crew{service: s, groups: groups}
	c.unfinished.Add(len(groups))
	c.work()
	c.unfinished.Wait()
}

func (c *crew) work() {
	for isFirst := true; ; isFirst = false {
		next := int(c.taken.Add(1))
		if next > len(c.groups) {
			return
		}
		if isFirst && next < len(c.groups) {
			c.service.workers.Run(c.service.host.Lifetime, c.work)
		}
		func() {
			defer c.unfinished.Done()
			c.groups[next-1].run()
		}()
	}
}

// run sets the status of each task. If the application ends the goroutine, the remaining ones keep statusUnknown.
func (g *group) run() {
	for len(g.tasks) > 0 {
		held, refusal, err := g.begin()
		if err != nil {
			setStatus(g.tasks, refusal, err)
			return
		}
		g.tasks = g.tasks[g.runUnder(held):]
	}
}

// runUnder runs the first tasks until a move waits for the hold, and ends that. It returns how many have a status.
func (g *group) runUnder(held *hold.Hold) (ran int) {
	defer held.End()
	began, meter := time.Now(), g.function.service.host.Ownership.Meter()
	run, size := g.function.NewRun(), len(g.tasks)
	if held.IsAwaited() {
		size = 1
	}
	scopes, results := make([]hold.Scope, size), make([]byte, 0, 4*size)
	for ; ran < size && held.Context().Err() == nil && (ran == 0 || !held.IsAwaited()); ran++ {
		t := g.tasks[ran]
		scopes[ran] = held.ForKey(t.key)
		meter.Count(g.partition, t.key)
		results = g.runTask(run, &scopes[ran], t, results)
	}
	if ran > 0 {
		meter.Observe(time.Since(began)/time.Duration(ran), 0)
		g.count(g.tasks[:ran])
		// Without a lease, a successor may have begun with an older state. The caller must not rely on the results
		// then.
		if held.AwaitLease() != nil {
			setStatus(g.tasks[:ran], statusUnknown, errOwnerLost)
		}
	}
	if held.Context().Err() != nil {
		setStatus(g.tasks[ran:], statusRetry, context.Cause(held.Context()))
		return len(g.tasks)
	}
	return ran
}

// count counts the tasks for which the function has run.
func (g *group) count(tasks []*task) {
	var counts tally
	for _, t := range tasks {
		if t.status == statusDone {
			counts[outcomeLocal]++
		} else if t.status != statusInvalid && t.status != statusRetry {
			counts[outcomeFailed]++
		}
	}
	g.function.count(&counts)
}

// runTask calls the function for t. Its result goes to the end of results, which runTask returns.
func (g *group) runTask(run Run, scope *hold.Scope, t *task, results []byte) []byte {
	held, extended := scope.Hold(), results
	err := guard.Call(func() (err error) {
		extended, err = run(scope, held.Token, t.argument, results)
		return err
	})
	if size := len(extended) - len(results); err == nil && size > MaxResultBytes {
		err = fmt.Errorf("the result has %d bytes: return at most %d", size, MaxResultBytes)
	}
	if held.MayRepeatOnHalves() {
		t.status, t.body = statusRetry, []byte("the partition has been split")
		return results
	}
	if err == nil {
		t.status, t.body = statusDone, extended[len(results):]
		return extended
	}
	if guard.FaultOf(err) != nil {
		g.function.service.host.Logger.Error("function panicked", "name", g.function.Name,
			"partition", held.Token.PartitionID, "error", guard.WithStack(err))
	}
	switch _, isRefusal := err.(*Refusal); { //nolint:errorlint // Only Run itself returns one.
	case isRefusal:
		t.status, t.body = statusInvalid, []byte(shorten(err.Error()))
	case scope.Err() != nil || !held.Survives(): // The function was interrupted, so its error says little.
		t.status, t.body = statusUnknown, []byte(shorten(err.Error()))
	default:
		t.status, t.body = statusFailed, encodeError(err)
	}
	return results
}

// begin returns a hold for the group. It waits while this node is about to serve the partition, or to hand it over,
// because it learns of either before the caller does. Otherwise it returns the status of the tasks, and the reason.
func (g *group) begin() (*hold.Hold, status, error) {
	held, err := g.tryBegin()
	if err == nil {
		return held, statusDone, nil
	}
	host, ctx := &g.function.service.host, g.request.Context()
	changed, unsubscribe := host.Ownership.Subscribe()
	defer unsubscribe()
	for waitingSince := time.Now(); ; {
		t := host.Ownership.Topology() // It is not newer than the one that refuses the hold.
		if held, err = g.tryBegin(); err == nil {
			return held, statusDone, nil
		}
		if len(t.Partitions) != g.partitions || t.Partitions[g.partition].Serving() != host.NodeID ||
			!host.Ownership.HasRequiredLease() || ctx.Err() != nil || host.Lifetime.Err() != nil {
			return nil, statusRetry, err
		}
		if errors.Is(err, hold.ErrHeldBack) {
			waitingSince = time.Now()
		}
		if time.Since(waitingSince) >= hold.TimeToServe(t, t.Partitions[g.partition]) {
			return nil, statusUnavailable, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
		case <-time.After(maxRetryDelay):
		}
	}
}

func (g *group) tryBegin() (*hold.Hold, error) {
	f := g.function
	held, err := f.service.holds.BeginCall(g.request.Context(), f.Workload(), g.partition, f.IsQuery, g.request)
	if err == nil && held.PartitionCount != g.partitions {
		held.End()
		return nil, ownership.ErrNotOwner
	}
	return held, err
}

func setStatus(tasks []*task, s status, reason error) {
	body := []byte(reason.Error())
	for _, t := range tasks {
		t.status, t.body = s, body
	}
}
