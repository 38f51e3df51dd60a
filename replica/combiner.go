package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

const (
	// maxRoundTime is how long a round keeps adding modifications. It is well below the engine's turn timeout.
	maxRoundTime = 20 * time.Millisecond
	// maxRoundBytes limits the results in one write. With one more result and the value, it fits in
	// protocol.MaxWriteBytes.
	maxRoundBytes = 512 << 10
)

// combiner runs read-modify-write cycles. Update uses it in the calling process, and Method on the primary.
//
// The modifications that wait for one key form a round: one read, each function in the order of arrival,
// and one write. The read takes a turn at the primary, so the rounds of different processes rarely conflict.
// A round that conflicts runs again.
type combiner struct {
	spawn func(task func()) bool
	// send delivers a request to the primary of a key, as router.sendByKey does.
	send func(ctx context.Context, name string, request *protocol.Request, response *protocol.Response) error

	// mu guards queues, and the stage and round of all modifications.
	mu sync.Mutex
	// queues has an entry for each key whose goroutine runs.
	queues map[protocol.Key][]*modification
}

func (c *combiner) init(
	spawn func(func()) bool, send func(context.Context, string, *protocol.Request, *protocol.Response) error,
) {
	c.spawn = spawn
	c.send = send
	c.queues = make(map[protocol.Key][]*modification)
}

// keyState is the state of a key during a round.
type keyState struct {
	exists bool
	value  []byte
	// ttl is as in protocol.Mutation.
	ttl time.Duration
	// revision is that of the stored value. changed means that the round has replaced it.
	revision uint64
	changed  bool
	// seq and clock are the values for Tx.
	seq   uint64
	clock time.Duration
}

// stage is the progress of a modification.
type stage uint8

const (
	// stageWaiting has no effect in any write that may be in flight.
	stageWaiting stage = iota
	// stageApplied is part of the current round's write.
	stageApplied
	stageDone
)

// modification is one read-modify-write of a key.
type modification struct {
	key  protocol.Key
	call protocol.Call
	// deadline is zero if there is none.
	deadline time.Time
	// clusterID is the cluster that the call is pinned to, or "". The members of a round have the same one.
	clusterID string
	// routing has the routing fields for the requests, if send does not set them.
	routing routing
	// needsRevision makes a successful modification the last of its round. A write has one revision, and
	// that must not identify a later value than the caller's.
	needsRevision bool
	// apply changes the state and returns the call's result. After an error the state must be unchanged.
	// The error errSkipped means that it has finished the modification, or that the caller has left.
	apply func(state *keyState) (result []byte, err error)
	// finish receives the outcome. It is called once, and must not block.
	finish func(modificationOutcome)
	// span is that of the call, or nil.
	span trace.Span

	stage stage
	round *round
	// abandonErr is set if abandon has interrupted the round.
	abandonErr error
	// applyErr is the error of apply in the current round.
	applyErr error
}

// routing holds the fields of a protocol.Request that select its partition.
type routing struct {
	shard
	topologyVersion uint64
}

func (r routing) request() protocol.Request {
	return protocol.Request{Partition: r.partition, PartitionCount: r.count, TopologyVersion: r.topologyVersion}
}

var errSkipped = errors.New("the modification was skipped")

// modificationOutcome is the result of a modification. At most one of its errors is set.
type modificationOutcome struct {
	// response has the status. If that is StatusOK or StatusDuplicate, it also has Result and Revision.
	response protocol.Response
	// applyErr is the error of apply. The primary has confirmed that the state that caused it was current.
	applyErr error
	// sendErr is the error of send.
	sendErr error
	// abandonErr is the reason for abandon. The status is then StatusUnknown or StatusOverloaded.
	abandonErr error
}

// round is one read and one write.
type round struct {
	members []*modification
	// applying is the member whose function runs. Only the round's goroutine uses it.
	applying *modification
	// active counts the members that are not done.
	active int
	// hasRetry means that a member is not the first attempt of its call.
	hasRetry bool
	// sending is true while the round waits for the primary. Canceling the round ends that promptly.
	sending bool
	cancel  context.CancelCauseFunc
}

// enqueue starts a modification. It reports false if the router is closed.
func (c *combiner) enqueue(m *modification) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	queue, running := c.queues[m.key]
	if !running && !c.spawn(func() { c.run(m.key) }) {
		return false
	}
	c.queues[m.key] = append(queue, m)
	return true
}

// abandon finishes a modification promptly, because its caller has left. If no other caller waits for
// its round, abandon interrupts the round instead, so that the outcome is as precise as possible.
func (c *combiner) abandon(m *modification, reason error) {
	c.mu.Lock()
	if m.stage != stageDone && m.round != nil && m.round.active == 1 && m.round.sending {
		m.round.cancel(reason)
		m.abandonErr = reason
		c.mu.Unlock()
		return
	}
	outcome := modificationOutcome{abandonErr: reason}
	outcome.response = protocol.Response{Status: protocol.StatusOverloaded, Message: "the request was canceled"}
	if m.stage == stageApplied {
		outcome.response.Status = protocol.StatusUnknown
	}
	wasActive := c.markDone(m)
	finish := m.finish
	if m.round == nil {
		// The queue keeps m while a function blocks the key. It must not keep the request too.
		m.call = protocol.Call{}
		m.apply = nil
		m.finish = nil
	}
	c.mu.Unlock()
	if wasActive {
		finish(outcome)
	}
}

// markDone reports false if the modification was done already. The caller holds c.mu.
func (c *combiner) markDone(m *modification) bool {
	if m.stage == stageDone {
		return false
	}
	m.stage = stageDone
	if m.round != nil {
		m.round.active--
	}
	return true
}

func (c *combiner) finish(m *modification, outcome modificationOutcome) {
	c.mu.Lock()
	wasActive := c.markDone(m)
	finish := m.finish
	c.mu.Unlock()
	if wasActive {
		finish(outcome)
	}
}

// run executes the rounds of a key until its queue is empty.
func (c *combiner) run(key protocol.Key) {
	var r *round
	defer func() {
		if r != nil && r.applying != nil {
			c.resume(key, r)
		}
	}()
	for {
		var ctx context.Context
		r, ctx = c.startRound(key)
		if r == nil {
			return
		}
		c.runRound(r.withSpan(ctx), key, r)
		r.cancel(nil)
		c.endRound(key, r)
	}
}

var errMethodExited = fmt.Errorf("%w: it called runtime.Goexit", ErrPanicked)

// resume continues the rounds of a key after a function has ended their goroutine with runtime.Goexit.
// The interrupted round has written nothing, so its other members run again.
func (c *combiner) resume(key protocol.Key, r *round) {
	c.finish(r.applying, exitOutcome(r.applying.call))
	r.cancel(nil)
	c.endRound(key, r)
	if !c.spawn(func() { c.run(key) }) {
		c.run(key) // The router is closed, so the remaining rounds fail promptly.
	}
}

// exitOutcome returns the outcome of a call whose function has called runtime.Goexit. Only a write finds out
// whether an earlier attempt has taken effect, so the outcome of a retry is unknown.
func exitOutcome(call protocol.Call) modificationOutcome {
	if call.Attempt == 0 {
		return modificationOutcome{applyErr: errMethodExited}
	}
	response := protocol.Response{Status: protocol.StatusForgotten, Message: errMethodExited.Error()}
	return modificationOutcome{response: response}
}

// startRound takes the next modifications from the queue. If there are none, it removes the queue.
func (c *combiner) startRound(key protocol.Key) (*round, context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := &round{}
	queue := c.queues[key]
	for ; len(queue) > 0 && len(r.members) < protocol.MaxItems; queue = queue[1:] {
		m := queue[0]
		if m.stage == stageDone {
			continue
		}
		if r.hasRepetitionOf(m) || (len(r.members) > 0 && m.clusterID != r.members[0].clusterID) {
			break
		}
		m.round = r
		r.members = append(r.members, m)
	}
	if len(r.members) == 0 {
		delete(c.queues, key)
		return nil, nil
	}
	c.queues[key] = queue
	r.active = len(r.members)
	ctx, cancel := context.WithCancelCause(withPin(context.Background(), r.members[0].clusterID))
	r.cancel = cancel
	return r, roundContext{Context: ctx, deadline: r.lastDeadline()}
}

// hasRepetitionOf reports whether the primary must see the outcome of a member before it evaluates m.
func (r *round) hasRepetitionOf(m *modification) bool {
	if m.call.IdempotencyKey == "" && m.call.Attempt == 0 && !r.hasRetry {
		return false
	}
	r.hasRetry = r.hasRetry || m.call.Attempt > 0
	return slices.ContainsFunc(r.members, func(other *modification) bool {
		sameKey := m.call.IdempotencyKey != "" && m.call.IdempotencyKey == other.call.IdempotencyKey
		return sameKey || m.call.ID == other.call.ID
	})
}

func (r *round) lastDeadline() (last time.Time) {
	for _, m := range r.members {
		if m.deadline.IsZero() {
			return time.Time{}
		}
		if m.deadline.After(last) {
			last = m.deadline
		}
	}
	return last
}

// roundContext tells the primary how long the last member waits. It needs no timer, because that member
// cancels the round when it leaves.
type roundContext struct {
	context.Context
	deadline time.Time
}

func (c roundContext) Deadline() (time.Time, bool) { return c.deadline, !c.deadline.IsZero() }

// endRound puts the members that are not done back at the front of the queue.
func (c *combiner) endRound(key protocol.Key, r *round) {
	var again, left []*modification
	c.mu.Lock()
	for _, m := range r.members {
		m.round = nil
		if m.stage == stageDone {
			continue
		}
		m.stage = stageWaiting
		again = append(again, m)
		if m.abandonErr != nil {
			left = append(left, m)
		}
	}
	if len(again) > 0 {
		c.queues[key] = append(again, c.queues[key]...)
	}
	c.mu.Unlock()
	for _, m := range left {
		c.abandon(m, m.abandonErr)
	}
}

// exchange sends a request for a round.
func (c *combiner) exchange(
	ctx context.Context, r *round, name string, request *protocol.Request,
) (outcome modificationOutcome) {
	c.setSending(r, true)
	outcome.sendErr = c.send(ctx, name, request, &outcome.response)
	c.setSending(r, false)
	return outcome
}

func (c *combiner) setSending(r *round, sending bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r.sending = sending
	if r.active == 0 {
		r.cancel(context.Canceled)
	}
}

func (c *combiner) runRound(ctx context.Context, key protocol.Key, r *round) {
	newest := slices.MaxFunc(r.members, func(a, b *modification) int {
		return cmp.Compare(a.routing.topologyVersion, b.routing.topologyVersion)
	})
	request := newest.routing.request()
	request.Op = protocol.OpGetForUpdate
	request.Keys = []protocol.Key{key}
	read := c.exchange(ctx, r, key.Name, &request)
	if read.sendErr == nil && read.response.Status == protocol.StatusOK {
		_, read.sendErr = onlyRecord(&read.response)
	}
	if read.sendErr != nil || read.response.Status != protocol.StatusOK {
		for _, m := range r.members {
			c.finish(m, read)
		}
		return
	}

	write, applied := c.applyMembers(key, r, &read.response)
	if len(applied) == 0 {
		return // The turn times out.
	}
	request.Op = protocol.OpWrite
	request.Keys = nil
	request.Write = write
	c.distribute(applied, write.Calls, c.exchange(ctx, r, key.Name, &request))
}

// applyMembers runs the functions of a round. It returns their write, and the members in the order of its calls.
func (c *combiner) applyMembers(
	key protocol.Key, r *round, read *protocol.Response,
) (write protocol.Write, applied []*modification) {
	record := read.Records[0]
	state := keyState{exists: record.Exists, value: record.Value, revision: record.Revision, clock: read.Clock}
	if record.Exists {
		state.ttl = cmp.Or(record.TTL, protocol.NoTTL)
	}
	write = protocol.Write{
		Scope: key, Turn: read.Turn, ReadEpoch: read.Epoch, Reads: []protocol.Read{{Key: key, Index: read.ReadIndex}},
	}
	started := time.Now()
	size := 0
	for _, m := range r.members {
		if len(applied) > 0 && (size > maxRoundBytes || time.Since(started) > maxRoundTime) {
			break
		}
		if !c.markApplied(m) {
			continue
		}
		state.seq = read.Revision + uint64(len(applied)) + 1
		r.applying = m
		result, err := m.apply(&state)
		r.applying = nil
		if err == errSkipped {
			continue
		}
		m.applyErr = err
		call := m.call
		call.Result = result
		call.Failed = err != nil
		size += call.Size(key)
		write.Calls = append(write.Calls, call)
		applied = append(applied, m)
		// If a later member deleted the new key, the write would change nothing and leave no entry for retries.
		created := state.exists && !record.Exists
		if created || (m.needsRevision && !call.Failed) {
			break
		}
	}
	if state.changed {
		write.Mutations = []protocol.Mutation{{Key: key, Delete: !state.exists, Value: state.value, TTL: state.ttl}}
	}
	return write, applied
}

// markApplied reports false if the modification is done.
func (c *combiner) markApplied(m *modification) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m.stage == stageDone {
		return false
	}
	m.stage = stageApplied
	return true
}

// distribute finishes the members that the outcome of a write decides. The others run again.
func (c *combiner) distribute(applied []*modification, calls []protocol.Call, write modificationOutcome) {
	response := &write.response
	status := response.Status
	// If send has retried the write, finding one of its calls in the log means that the whole write is there.
	if write.sendErr == nil && response.Retried && calls[0].Attempt > applied[0].call.Attempt {
		status = protocol.StatusOK
	}
	switch {
	case write.sendErr == nil && status == protocol.StatusConflict:
	case write.sendErr == nil && status.ConcernsCall() && response.Call < len(applied):
		c.finish(applied[response.Call], write)
	case write.sendErr == nil && status == protocol.StatusOK:
		for i, m := range applied {
			outcome := modificationOutcome{applyErr: m.applyErr, response: *response}
			outcome.response.Status = protocol.StatusOK
			outcome.response.Result = calls[i].Result
			c.finish(m, outcome)
		}
	default:
		for _, m := range applied {
			c.finish(m, write)
		}
	}
}
