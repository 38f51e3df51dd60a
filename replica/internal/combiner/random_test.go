package combiner_test

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

const (
	// defaultSeeds is enough to reach each required event many times.
	defaultSeeds   = 60
	callers        = 16
	callsPerCaller = 12
)

var (
	seedsFlag = flag.Uint64("seeds", defaultSeeds, "number of random histories")
	seedFlag  = flag.Uint64("seed", 0, "run only this history")
)

// This test runs real routers and combiners against a model of the cluster, in virtual time. When all delayed messages
// have arrived, it compares the outcome of each call with the logs. The bubble fails if a goroutine is left.
//
// A seed determines the calls, the fault rate, and the times of failovers and splits. It does not determine the jitter
// of the router or the order of goroutines, so a failure may need several runs to recur.
func TestRandomFaults_KeepAllGuarantees(t *testing.T) {
	first, count := uint64(1), *seedsFlag
	if *seedFlag != 0 {
		first, count = *seedFlag, 1
	}
	reached := &coverage{counts: make(map[event]int)}
	for seed := first; seed < first+count; seed++ {
		passed := t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { runHistory(t, seed, reached) })
		})
		if !passed {
			t.Fatalf("rerun with -count 100 -failfast -args -seed %d", seed)
		}
	}
	for _, e := range requiredEvents() {
		t.Logf("%6d %s", reached.counts[e], e)
		if reached.counts[e] == 0 && count >= defaultSeeds {
			t.Errorf("no history has reached %q", e)
		}
	}
}

func runHistory(t *testing.T, seed uint64, reached *coverage) {
	script := newRandom(seed, 0)
	c := newCluster(t, newRandom(seed, 1), reached)
	defer c.closeClients()
	calls := runWithFaults(c, script)
	calls = append(calls, runWithoutFaults(c)...)
	c.closeClients()
	c.background.Wait()

	for _, call := range calls {
		checkEnd(t, call)
	}
	for _, name := range keyNames {
		effects := checkLog(c, name, calls)
		for _, call := range calls {
			if slices.Contains(call.keys, name) {
				reached.add(outcomeEvent(call.kind, checkOutcome(t, call, name, effects)))
			}
		}
	}
}

func (c *cluster) closeClients() {
	for _, cl := range c.clients {
		cl.tasks.Close()
	}
}

// runWithFaults runs concurrent callers until all have finished. It may close the second client.
func runWithFaults(c *cluster, script random) (calls []*call) {
	c.faultPercent.Store(pick[int32](script, 1, 3, 10))
	var running sync.WaitGroup
	for caller := range callers {
		var own []*call
		for sequence := range callsPerCaller {
			own = append(own, randomCall(script, c.clients[caller%len(c.clients)], caller, sequence))
		}
		calls = append(calls, own...)
		running.Go(func() {
			for _, call := range own {
				call.run()
			}
		})
	}
	if script.percent(30) {
		delay := script.upTo(2 * time.Second)
		running.Go(func() {
			time.Sleep(delay)
			c.clients[1].closedAt = time.Now()
			c.clients[1].tasks.Close()
		})
	}
	finished := make(chan struct{})
	go func() {
		running.Wait()
		close(finished)
	}()

	interval := pick(script, 100*time.Millisecond, 500*time.Millisecond)
	stuck := time.After(2 * time.Minute)
	for {
		select {
		case <-time.After(script.upTo(interval)):
			c.disturb(script)
		case <-finished:
			return calls
		case <-stuck:
			c.t.Fatal("a call has not ended")
		}
	}
}

// runWithoutFaults checks that the faults have left no key or slot blocked.
func runWithoutFaults(c *cluster) (calls []*call) {
	c.faultPercent.Store(0)
	c.mu.Lock()
	c.fullUntil = time.Time{}
	c.assignPrimaries(nodes[0])
	c.mu.Unlock()
	for _, kind := range kinds {
		last := &call{kind: kind, client: c.clients[0], keys: []string{"a"}, timeout: time.Minute}
		last.ID = "last " + string(kind)
		last.run()
		if err := last.errs["a"]; err != nil {
			c.t.Errorf("%v failed without a fault: %v", last, err)
		}
		calls = append(calls, last)
	}
	return calls
}

// checkEnd checks that a call has ended by its deadline, its cancellation, or the closing of its client.
// Only its own function may delay it. Virtual time needs no tolerance.
func checkEnd(t *testing.T, c *call) {
	limit := c.started.Add(c.timeout)
	if closedAt := c.client.closedAt; !closedAt.IsZero() && closedAt.Before(limit) {
		limit = closedAt
	}
	limit = slices.MaxFunc([]time.Time{limit, c.started, c.functionEnded}, time.Time.Compare)
	if c.ended.After(limit) {
		t.Errorf("%v ended %v late", c, c.ended.Sub(limit))
	}
	if c.functionEnded.After(c.ended) {
		t.Errorf("%v returned before its function", c)
	}
	for _, cause := range causes {
		if errors.Is(c.errs[c.keys[0]], cause) {
			c.client.cluster.reached.add(event(cause.Error()))
		}
	}
}

// effect is a call's change to one key.
type effect struct {
	call     *call
	value    []byte
	revision uint64
}

// checkLog checks that no call or idempotency key has changed a key twice, and that each function has read the value
// that it replaced. It returns the effects by the IDs of their calls.
func checkLog(c *cluster, name string, calls []*call) map[string]effect {
	effects := make(map[string]effect)
	idempotencyKeys := make(map[string]bool)
	final := routes{primaries: c.primaries}
	var previous string
	for _, e := range c.primaries[final.Locate(name)].log {
		for i, m := range e.Mutations {
			if m.Key.Name != name {
				continue
			}
			id, read := decodeValue(m.Value)
			writer := calls[slices.IndexFunc(calls, func(c *call) bool { return c.ID == id })]
			switch {
			case effects[id].call != nil:
				c.t.Errorf("%v has changed key %s twice", writer, name)
			case writer.idempotencyKey != "" && idempotencyKeys[writer.idempotencyKey]:
				c.t.Errorf("%v has repeated another call's change of key %s", writer, name)
			case writer.Fails || writer.Panics:
				c.t.Errorf("%v has changed key %s although its function failed", writer, name)
			case (writer.kind == kindUpdate || writer.kind == kindMethod) && read != previous:
				c.t.Errorf("lost update of key %s: %v has read %q and replaced %q", name, writer, read, previous)
			}
			if e.Superseded() > 0 {
				c.reached.add(outcomeEvent(writer.kind, sharedRound))
			}
			effects[id] = effect{call: writer, value: m.Value, revision: e.revision - uint64(max(e.Superseded()-i, 0))}
			idempotencyKeys[writer.idempotencyKey] = true
			previous = id
			if m.Delete {
				previous = ""
			}
		}
	}
	return effects
}

// checkOutcome checks that a call has reported the truth about one key, and classifies its outcome.
func checkOutcome(t *testing.T, c *call, name string, effects map[string]effect) outcome {
	err := c.errs[name]
	_, applied := effects[c.ID]
	isUnknown, isUnavailable := errors.Is(err, tableerr.ErrUnknown), errors.Is(err, tableerr.ErrUnavailable)
	switch {
	case err == nil:
		return checkSuccess(t, c, name, effects)
	case isUnknown && isUnavailable:
		t.Errorf("%v has both outcomes: %v", c, err)
	case isUnknown && applied:
		return unknownWithEffect
	case isUnknown:
		return unknownWithoutEffect
	case applied:
		t.Errorf("%v has changed key %s, but returned: %v", c, name, err)
	case isUnavailable:
		return unavailable
	case c.Panics && errors.Is(err, tableerr.ErrPanicked):
		return panicked
	case c.Fails && errors.Is(err, errFunction):
		if _, read := decodeValue([]byte(err.Error())); read != "" && effects[read].call == nil {
			t.Errorf("%v has revealed a value that key %s never had: %v", c, name, err)
		}
		return failed
	case c.idempotencyKey != "" && errors.Is(err, tableerr.ErrKeyReused):
	case errors.Is(err, tableerr.ErrUnknownTable):
	default:
		t.Errorf("%v has returned an error without an outcome: %v", c, err)
	}
	return refused
}

func checkSuccess(t *testing.T, c *call, name string, effects map[string]effect) outcome {
	own, applied := effects[c.ID]
	result := c.response.Result
	if !applied {
		id, _ := decodeValue(result)
		first := effects[id]
		isRepetition := c.idempotencyKey != "" && first.call != nil && first.call.idempotencyKey == c.idempotencyKey
		if !isRepetition || c.response.Status != protocol.StatusDuplicate || !bytes.Equal(result, first.value) {
			t.Errorf("%v has succeeded with the result %q, but has not changed key %s", c, result, name)
		}
		return repeated
	}
	if (c.kind == kindUpdate || c.kind == kindMethod) && !bytes.Equal(result, own.value) {
		t.Errorf("%v has returned the result %q, want %q", c, result, own.value)
	}
	if c.needsRevision && c.response.Revision != own.revision {
		t.Errorf("%v has returned revision %d, want %d", c, c.response.Revision, own.revision)
	}
	return succeeded
}

// outcome classifies what has happened to a call.
type outcome string

const (
	succeeded            outcome = "succeeded"
	unavailable          outcome = "unavailable"
	unknownWithEffect    outcome = "unknown with an effect"
	unknownWithoutEffect outcome = "unknown without an effect"
	refused              outcome = "refused"
	repeated             outcome = "repeated an idempotency key"
	failed               outcome = "function failed"
	panicked             outcome = "function panicked"
	sharedRound          outcome = "shared a round"
)

// event is something that the histories must reach. Otherwise the checks would prove little.
type event string

const (
	faultNotSent          event = "request not sent"
	faultDroppedRequest   event = "request dropped"
	faultDroppedResponse  event = "response dropped"
	faultEarlyReset       event = "connection reset with the request in flight"
	faultDelay            event = "message delayed"
	faultRefusal          event = "request refused"
	faultCanceledOnNode   event = "request canceled on the node"
	faultCanceledInMethod event = "request canceled while its method runs"

	eventLateWrite    event = "write applied after its sender left"
	eventFoundReceipt event = "retry found its receipt"
	eventScreened     event = "screening refused a call"
	eventLostEntry    event = "failover lost an entry"
	eventNoPrimary    event = "partition had no primary"
	eventSplitBatch   event = "split during a batch"
)

// causes are errors that some call must return.
var causes = []error{context.Canceled, context.DeadlineExceeded, errClosed, tableerr.ErrFull}

func outcomeEvent(k kind, o outcome) event     { return event(string(k) + ": " + string(o)) }
func statusEvent(status protocol.Status) event { return event(fmt.Sprint("status ", status)) }

func requiredEvents() []event {
	events := []event{
		faultNotSent, faultDroppedRequest, faultDroppedResponse, faultEarlyReset, faultDelay, faultRefusal,
		faultCanceledOnNode, faultCanceledInMethod,
		eventLateWrite, eventFoundReceipt, eventScreened, eventLostEntry, eventNoPrimary, eventSplitBatch,
	}
	for _, status := range []protocol.Status{
		protocol.StatusUnknown, protocol.StatusRedirect, protocol.StatusOverloaded, protocol.StatusConflict,
		protocol.StatusKeyReused, protocol.StatusStaleCall, protocol.StatusForgotten,
	} {
		events = append(events, statusEvent(status))
	}
	for _, cause := range causes {
		events = append(events, event(cause.Error()))
	}
	for _, k := range kinds {
		for _, o := range []outcome{succeeded, unavailable, unknownWithEffect, unknownWithoutEffect, refused} {
			events = append(events, outcomeEvent(k, o))
		}
	}
	for _, o := range []outcome{repeated, failed, panicked, sharedRound} {
		events = append(events, outcomeEvent(kindUpdate, o), outcomeEvent(kindMethod, o))
	}
	return events
}

// coverage counts the events of all histories.
type coverage struct {
	mu     sync.Mutex
	counts map[event]int
}

func (c *coverage) add(e event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts[e]++
}

// random is a generator that is safe for concurrent use.
type random struct{ *rand.Rand }

func newRandom(seed, stream uint64) random {
	return random{rand.New(&lockedSource{source: rand.NewPCG(seed, stream)})}
}

func (r random) percent(n int) bool                     { return r.IntN(100) < n }
func (r random) upTo(limit time.Duration) time.Duration { return time.Duration(r.Int64N(int64(limit))) }

func pick[T any](r random, choices ...T) T { return choices[r.IntN(len(choices))] }

type lockedSource struct {
	mu     sync.Mutex
	source rand.Source
}

func (s *lockedSource) Uint64() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.source.Uint64()
}
