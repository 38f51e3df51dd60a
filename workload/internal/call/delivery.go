package call

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/hooks/revocation"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/exchange"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// minRetryDelay and maxRetryDelay bound the delay between attempts while the topology does not change.
const (
	minRetryDelay = 2 * time.Millisecond
	maxRetryDelay = 100 * time.Millisecond
)

// Item is one call of a function, or the part of a query for one partition.
type Item struct {
	// Key is the text whose hash selects the partition. It is empty in a query.
	Key      string
	Argument []byte
	// Result is the encoded result once the call has returned, unless Err is set.
	Result []byte
	// Err is the error of the item. An item that has one before the call is invalid, and is not sent.
	Err error

	status status
	// In a query, the item stands for the keys whose hash is partition modulo partitions. After a split, its parts
	// take its place.
	partition, partitions int
	parts                 []Item
}

// Call runs the function for the items, and sets their results. It returns when ctx is done, at the latest.
func (f *Function) Call(ctx context.Context, items []Item) {
	pooled := f.service.scratch.itemRefs.getZeros(len(items))
	defer f.service.scratch.itemRefs.put(pooled)
	valid := (*pooled)[:0]
	for i := range items {
		if items[i].Err == nil {
			valid = append(valid, &items[i])
		}
	}
	if invalid := len(items) - len(valid); invalid > 0 {
		f.counts[outcomeInvalid].Add(uint64(invalid))
	}
	ctx, span := f.service.tracer.start(ctx, trace.SpanKindClient, f.Name, f.service.host.NodeID, len(items))
	f.deliver(ctx, valid)
	if span != nil {
		f.service.tracer.end(span, topology.CountFunc(items, func(item Item) bool { return item.Err != nil }))
	}
}

// Ask runs the query for every partition. It returns the encoded answers in the order of their partitions, and the
// errors of the others by index. If the node knows no partitions, the only error has the index 0.
func (f *Function) Ask(ctx context.Context, argument []byte) (answers []Answer, missing map[int]error) {
	ctx, span := f.service.tracer.start(ctx, trace.SpanKindClient, f.Name, f.service.host.NodeID, 1)
	all := &Item{Argument: argument, partitions: 1}
	f.deliver(ctx, []*Item{all})
	missing = make(map[int]error)
	count := max(len(f.service.host.Ownership.Topology().Partitions), 1)
	for queue := []*Item{all}; len(queue) > 0; queue = queue[1:] {
		item := queue[0]
		for i := range item.parts {
			queue = append(queue, &item.parts[i])
		}
		var covered []int
		for p := item.partition; item.parts == nil && p < count; p += item.partitions {
			covered = append(covered, p)
		}
		if item.Err == nil && item.parts == nil {
			answers = append(answers, Answer{Partitions: covered, Result: item.Result})
			continue
		}
		for _, p := range covered {
			missing[p] = item.Err
		}
	}
	slices.SortFunc(answers, func(a, b Answer) int { return cmp.Compare(a.Partitions[0], b.Partitions[0]) })
	if span != nil {
		f.service.tracer.end(span, len(missing))
	}
	return answers, missing
}

// Answer is the result of a query for one partition.
type Answer struct {
	// Partitions has the index of that partition, followed by those that have been split from it since.
	Partitions []int
	Result     []byte
}

// delivery is the caller's side of one call.
type delivery struct {
	function *Function
	host     *attach.WorkloadHost
	ctx      context.Context
	trace    []byte
	batches  sync.WaitGroup // those that other goroutines follow
}

// batch has the items of one owner, in their order, or those that lack an owner for one reason.
// Invariant: the unfinished items of one key are all in the same batch.
type batch struct {
	destination
	topology *topology.Topology // by which the items were divided
	lane     int                // the partition of the first item
	items    []*Item
	// waitingSince is when the items began to wait for an owner, or zero. attempts counts the failures since then.
	waitingSince time.Time
	attempts     int
}

func (f *Function) deliver(ctx context.Context, items []*Item) {
	if len(items) == 0 {
		return
	}
	s := f.service
	d := &delivery{function: f, host: &s.host, ctx: ctx, trace: injectTrace(ctx)}
	// A stopping node waits for the call. It is no part of a request of ctx, which may make several concurrently.
	defer s.host.Requests.Begin(context.Background(), inflight.Grace{Period: f.Grace.Period}).End()
	if s.refusesCalls.Load() {
		d.fail(items, topology.ErrUnavailable, errStopping)
		return
	}
	d.follow(d.divide(batch{items: items}))
	d.batches.Wait()
}

// divide divides the items of b by their owners. It returns one of the batches, and starts to follow the others.
func (d *delivery) divide(b batch) batch {
	s := d.function.service
	o := observation{
		self: d.host.NodeID, topology: d.host.Ownership.Topology(), function: d.function.Workload(),
		hasLease: d.host.Ownership.HasRequiredLease(), isStopping: s.stopping.Load(),
		hasStopped: d.host.Lifetime.Err() != nil || d.host.Ownership.StrandedErr() != nil,
		refusal: func(t *topology.Topology, partition int) error {
			return revocation.Refusal(d.ctx, t.ClusterID, partition)
		},
	}
	batches := o.divide(b.items)
	for i := range batches {
		// The end of a handover is progress, after which the wait begins again.
		if !errors.Is(b.reason, errMoving) || errors.Is(batches[i].reason, errMoving) {
			batches[i].waitingSince, batches[i].attempts = b.waitingSince, b.attempts
		}
	}
	for _, other := range batches[1:] {
		d.batches.Add(1)
		s.workers.Run(d.host.Lifetime, func() {
			defer d.batches.Done()
			d.follow(other)
		})
	}
	return batches[0]
}

// follow returns when each item of b has an outcome, or belongs to a batch that another goroutine follows.
func (d *delivery) follow(b batch) {
	for {
		reason := b.reason
		if b.owner != "" {
			b.items, reason = d.send(&b)
		}
		if len(b.items) == 0 {
			return
		}
		if reason == nil {
			b.waitingSince, b.attempts = time.Time{}, 0
		} else if err := d.pause(&b, reason); err != nil {
			d.fail(b.items, topology.ErrUnavailable, err)
			return
		}
		b = d.divide(b)
	}
}

// pause waits until another attempt may succeed. It returns an error if there is no time for one.
func (d *delivery) pause(b *batch, reason error) error {
	b.waitingSince, b.attempts = cmp.Or(b.waitingSince, time.Now()), b.attempts+1
	if time.Since(b.waitingSince) >= b.timeout {
		return reason
	}
	ctx, cancel := context.WithTimeout(d.ctx, wakeup.Backoff(b.attempts, minRetryDelay, maxRetryDelay))
	defer cancel()
	// The error is usually the end of the delay. The next attempt notices if the node has stopped.
	_ = d.host.Ownership.WaitUntil(ctx, func() (bool, error) {
		return d.host.Ownership.Topology().Version != b.topology.Version, nil
	})
	if err := d.ctx.Err(); err != nil {
		return fmt.Errorf("%w: %w", reason, err)
	}
	return nil
}

// send sends as many items of b as fit in a message, and records their outcomes. It returns the items that remain, and
// the reason why the owner has returned some of them, if it has.
func (d *delivery) send(b *batch) (remaining []*Item, reason error) {
	f := d.function
	h := header{name: f.Name, codecs: f.Codecs, trace: d.trace, version: b.topology.Version}
	if f.IsQuery {
		h.partitions = len(b.topology.Partitions)
	}
	request, used := f.service.scratch.requests.get(), 0
	*request, used = appendRequest(*request, h, b.items)
	sent, unsent := b.items[:used], b.items[used:]
	began := time.Now()
	response, err := d.exchange(b.owner, b.lane, request)
	if errors.Is(err, rpc.ErrNotSent) {
		return b.items, fmt.Errorf("%s: %w", b.owner, err)
	}
	if err == nil {
		err = decodeResponse(response, sent)
	}
	if err != nil {
		d.fail(sent, topology.ErrUnknown, fmt.Errorf("%s: %w", b.owner, err))
	} else {
		remaining, reason = d.record(b.owner, sent)
	}
	if !b.waitingSince.IsZero() { // The time on the owner does not count. It may have held the items back for a move.
		b.waitingSince = b.waitingSince.Add(time.Since(began))
	}
	if len(unsent) > 0 {
		remaining = append(remaining, d.withoutOvertakers(sent, unsent)...)
	}
	return remaining, reason
}

// exchange passes a request to a node, which may be this one, and returns the response. It frees the request.
func (d *delivery) exchange(nodeID string, lane int, request *[]byte) (exchange.Message, error) {
	s := d.function.service
	if err := d.ctx.Err(); err != nil {
		return nil, fmt.Errorf("%w: %w", rpc.ErrNotSent, err)
	}
	if nodeID != d.host.NodeID {
		defer s.scratch.requests.put(request)
		return s.courier.Call(d.ctx, nodeID, lane, exchange.Message{*request})
	}
	// The function gets no values of the caller, as on another node. It has a goroutine of its own, because it may
	// outlast the deadline.
	ctx, cancel := withDeadlineOf(ownership.InheritPromotion(context.Background(), d.ctx), d.ctx)
	defer cancel()
	responses := make(chan exchange.Message, 1)
	s.workers.Run(d.host.Lifetime, func() {
		defer close(responses)
		s.serve(ctx, exchange.Message{*request}, func(response exchange.Message) { responses <- response })
		s.scratch.requests.put(request)
	})
	select {
	case response, ok := <-responses:
		if !ok {
			return nil, exchange.ErrNoResponse
		}
		return response, nil
	case <-d.ctx.Done():
		return nil, d.ctx.Err()
	}
}

func withDeadlineOf(ctx, other context.Context) (context.Context, context.CancelFunc) {
	if deadline, ok := other.Deadline(); ok {
		return context.WithDeadline(ctx, deadline)
	}
	return context.WithCancel(ctx)
}

// record turns the statuses of a response into errors. It returns the items to send again, and the first one's reason.
func (d *delivery) record(owner string, items []*Item) (returned []*Item, reason error) {
	var counts tally
	defer d.function.count(&counts)
	for _, item := range items {
		switch item.status {
		case statusDone, statusFailed:
			if item.status == statusFailed {
				item.Err = decodeError(item.Result)
			}
			if owner != d.host.NodeID {
				counts[outcomeForwarded]++
			}
		case statusRetry:
			if returned = append(returned, item); reason == nil {
				reason = fmt.Errorf("%s: %s", owner, item.Result)
			}
		case statusInvalid:
			item.Err = d.describe(topology.ErrInvalid, fmt.Errorf("%s: %s", owner, item.Result))
			counts[outcomeInvalid]++
		case statusUnavailable:
			item.Err = d.describe(topology.ErrUnavailable, d.withExpiry(fmt.Errorf("%s: %s", owner, item.Result)))
			counts[outcomeUnavailable]++
		case statusUnknown:
			item.Err = d.describe(topology.ErrUnknown, d.withExpiry(fmt.Errorf("%s: %s", owner, item.Result)))
			counts[outcomeUnknown]++
		}
	}
	return returned, reason
}

// withExpiry adds context.DeadlineExceeded to the cause of a response that has arrived just after the deadline.
func (d *delivery) withExpiry(cause error) error {
	if deadline, ok := d.ctx.Deadline(); ok && !time.Now().Before(deadline) {
		return fmt.Errorf("%w (%w)", cause, context.DeadlineExceeded)
	}
	return cause
}

// withoutOvertakers fails the unsent items that could run before a sent one of their key, and returns the others.
func (d *delivery) withoutOvertakers(sent, unsent []*Item) []*Item {
	mayRun := make(map[string]bool)
	for _, item := range sent {
		if item.Key != "" && item.status == statusUnknown {
			mayRun[item.Key] = true
		}
	}
	return slices.DeleteFunc(unsent, func(item *Item) bool {
		if mayRun[item.Key] {
			d.fail([]*Item{item}, topology.ErrUnavailable, errOvertaking)
		}
		return mayRun[item.Key]
	})
}

// fail gives items the outcome ErrUnavailable or ErrUnknown.
func (d *delivery) fail(items []*Item, verdict, cause error) {
	err, counted := d.describe(verdict, cause), outcomeUnavailable
	if verdict == topology.ErrUnknown { //nolint:errorlint // The caller passes one of two values.
		counted = outcomeUnknown
	}
	for _, item := range items {
		item.status, item.Err = statusUnknown, err
	}
	d.function.counts[counted].Add(uint64(len(items)))
}

func (d *delivery) describe(verdict, cause error) error {
	return outcome.Wrap(verdict, fmt.Errorf("call %q: %w", d.function.Name, cause))
}
