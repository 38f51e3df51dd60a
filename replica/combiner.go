package replica

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

const (
	// maxRoundTime is how long a round keeps adding modifications. It is well below the engine's turn timeout.
	maxRoundTime = 20 * time.Millisecond
	// maxRoundBytes limits the values and results in one write. With one more of each, it fits in
	// protocol.MaxWriteBytes.
	maxRoundBytes = 512 << 10
	// maxSlotWait is how long a round waits for a slot before it sheds its members. Their callers retry.
	maxSlotWait = 5 * time.Second
	// releaseTimeout limits the attempt to end an unused turn. It is the engine's turn timeout.
	releaseTimeout = 250 * time.Millisecond
)

// combiner runs read-modify-write cycles. Update uses it in the calling process, and Method on the primary.
//
// The modifications that wait for one key form a round: one read, each function in the order of arrival,
// and one write. The read takes a turn at the primary, so the rounds of different processes rarely conflict.
// A round that conflicts runs again.
//
// A caller must not notice that it shares a round:
//   - The write has a mutation for each change, so each gets a revision and a watch event.
//   - Each function works on a copy of the state. The round drops the copy if the function fails, or if its
//     caller has left before it returns.
//   - The primary refuses a whole write because of one stale, repeated or fenced call, since the later values
//     depend on that call's. The round therefore removes such calls before any function runs; see screen.
//   - A failed write fails only the members that would have failed alone; see distributeFailure.
//   - The requests carry no member's context, and last as long as any member waits. A round that ends without
//     a write releases its turn.
type combiner struct {
	spawn func(task func()) bool
	// send delivers a request to the primary of a key, as router.sendByKey does.
	send func(ctx context.Context, name string, request *protocol.Request, response *protocol.Response) error
	// slots is nil if the functions run on their callers' goroutines. Otherwise it returns the semaphore that
	// a round holds while it runs the functions of a table.
	slots func(table string, forClients bool) chan struct{}
	// idle signals that queues has become empty.
	idle chan struct{}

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
	c.idle = make(chan struct{}, 1)
	c.queues = make(map[protocol.Key][]*modification)
}

// keyState is the state of a key during a round.
type keyState struct {
	exists bool
	value  []byte
	// ttl is as in protocol.Mutation.
	ttl time.Duration
	// revision is that of the stored value, or 0 if the round has replaced it.
	revision uint64
	// seq and clock are the values for Tx.
	seq   uint64
	clock time.Duration
}

// stage is the progress of a modification.
type stage uint8

const (
	// stageWaiting has no effect in any write that may be in flight.
	stageWaiting stage = iota
	// stageApplied has succeeded, and is part of the current round's write.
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
	// needsRevision makes a successful modification the last of its round. The response to a write, and to
	// a repetition of its calls, has only the last revision. That revision is also below every later Tx.Seq.
	needsRevision bool
	// apply changes the state and returns the call's result.
	// The error errSkipped means that the modification is done.
	apply func(state *keyState) (result []byte, err error)
	// finish receives the outcome. It is called once, and must not block.
	finish func(modificationOutcome)
	// span is that of the call, or nil.
	span trace.Span
	// forClient means that a client has caused the call. client is set if this node has authenticated it.
	forClient bool
	client    *access.Client

	stage stage
	round *round
	// abandonErr is set if abandon has interrupted the round.
	abandonErr error
	// applyErr is the error of apply in the current round.
	applyErr error
	// changesKey and addsData describe the effect of apply in the current round.
	changesKey, addsData bool
	// screened means that the primary has found no reason to refuse the call.
	screened bool
	// spared means that a write has failed because of other members. Such modifications form their own round,
	// so that new arrivals cannot fail them again and again.
	spared bool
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
	// active counts the members that are not done.
	active int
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
		if m.round.active == 0 {
			m.round.cancel(context.Canceled)
		}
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

func (c *combiner) finishAll(members []*modification, outcome modificationOutcome) {
	for _, m := range members {
		c.finish(m, outcome)
	}
}

// run executes the rounds of a key until its queue is empty.
func (c *combiner) run(key protocol.Key) {
	for {
		r, ctx := c.startRound(key)
		if r == nil {
			return
		}
		c.runRound(r.withSpan(ctx), key, r)
		r.cancel(nil)
		c.endRound(key, r)
	}
}

// awaitIdle waits until no round runs. It reports false if ctx is done first.
func (c *combiner) awaitIdle(ctx context.Context) bool {
	for {
		c.mu.Lock()
		isIdle := len(c.queues) == 0
		c.mu.Unlock()
		if isIdle || !wakeup.Wait(ctx, c.idle) {
			return isIdle
		}
	}
}

// startRound takes the next modifications from the queue. If there are none, it removes the queue.
func (c *combiner) startRound(key protocol.Key) (*round, context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := &round{}
	r.members, c.queues[key] = selectMembers(c.queues[key])
	if len(r.members) == 0 {
		delete(c.queues, key)
		if len(c.queues) == 0 {
			wakeup.Signal(c.idle)
		}
		return nil, nil
	}
	for _, m := range r.members {
		m.round = r
	}
	r.active = len(r.members)
	ctx, cancel := context.WithCancelCause(withPin(context.Background(), r.members[0].clusterID))
	r.cancel = cancel
	if !slices.ContainsFunc(r.members, func(m *modification) bool { return !m.forClient }) {
		ctx = markForClient(ctx)
	}
	return r, roundContext{Context: ctx, deadline: r.lastDeadline()}
}

// selectMembers divides a queue into the members of the next round and the rest. It drops those that are done.
// A repetition of a member waits, because the primary must see the member's outcome before it evaluates that.
// The calls of the members fit in one write, which screen relies on.
func selectMembers(queue []*modification) (members, rest []*modification) {
	idempotencyKeys := make(map[string]bool)
	hasRetry := false
	size := 0
	for ; len(queue) > 0 && len(members)+len(rest) < protocol.MaxItems && size <= maxRoundBytes; queue = queue[1:] {
		m := queue[0]
		if m.stage == stageDone {
			continue
		}
		if len(members) > 0 && (m.clusterID != members[0].clusterID || m.spared != members[0].spared) {
			break
		}
		hasRetry = hasRetry || m.call.Attempt > 0
		hasSameID := func(other *modification) bool { return other.call.ID == m.call.ID }
		if idempotencyKeys[m.call.IdempotencyKey] || (hasRetry && slices.ContainsFunc(members, hasSameID)) {
			rest = append(rest, m)
			continue
		}
		if m.call.IdempotencyKey != "" {
			idempotencyKeys[m.call.IdempotencyKey] = true
		}
		members = append(members, m)
		size += m.call.Size(m.key)
	}
	if len(rest) == 0 {
		return members, queue
	}
	return members, append(rest, queue...)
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
}

func (c *combiner) runRound(ctx context.Context, key protocol.Key, r *round) {
	newest := slices.MaxFunc(r.members, func(a, b *modification) int {
		return cmp.Compare(a.routing.topologyVersion, b.routing.topologyVersion)
	})
	if !c.screen(ctx, key, r, newest.routing) {
		return
	}
	turn := newTurnID()
	if !c.readAndWrite(ctx, key, r, newest.routing, turn) {
		c.releaseTurn(key, newest.routing, turn)
	}
}

// mayBeRefused reports whether the primary may refuse a write because of the call alone. A call has an epoch
// if another router has sent it. The other calls get theirs from send, so they cannot be stale.
func mayBeRefused(call *protocol.Call) bool {
	return call.Epoch != 0 || call.IdempotencyKey != "" || call.Fence.Epoch != 0
}

// screen asks the primary which members it would refuse, and finishes those. It reports whether the round
// should continue. Correctness does not depend on it, because the primary checks the write too.
func (c *combiner) screen(ctx context.Context, key protocol.Key, r *round, route routing) bool {
	if len(r.members) == 1 {
		return true
	}
	request := route.request()
	request.Op = protocol.OpWrite
	request.Write.Scope = key
	var checked []*modification
	for _, m := range r.members {
		if !m.screened && mayBeRefused(&m.call) {
			checked = append(checked, m)
		}
	}
	if len(checked) == 0 {
		return true
	}
	request.Write.Calls = make([]protocol.Call, len(checked))
	for i, m := range checked {
		request.Write.Calls[i] = m.call
		request.Write.Calls[i].Failed = true
		request.Write.Calls[i].Result = nil
	}
	check := c.exchange(ctx, r, key.Name, &request)
	response := &check.response
	if check.sendErr != nil || (response.Status != protocol.StatusOK && !response.Status.ConcernsCall()) {
		c.finishAll(checked, check)
		return false
	}
	for _, refusal := range response.Refusals {
		if refusal.Call >= len(checked) {
			continue
		}
		c.finish(checked[refusal.Call], modificationOutcome{response: protocol.Response{
			Status: refusal.Status, Message: refusal.Message, Result: refusal.Result, Revision: refusal.Revision,
			TopologyVersion: response.TopologyVersion, Epoch: response.Epoch, Position: response.Position,
		}})
	}
	for _, m := range checked {
		m.screened = !response.More
	}
	return !response.More && ctx.Err() == nil
}

// readAndWrite performs the read, the functions and the write. It reports false if the round may still hold its turn.
func (c *combiner) readAndWrite(
	ctx context.Context, key protocol.Key, r *round, route routing, turn uint64,
) (turnEnded bool) {
	request := route.request()
	request.Op = protocol.OpGetForUpdate
	request.Keys = []protocol.Key{key}
	request.Turn = turn
	read := c.exchange(ctx, r, key.Name, &request)
	if read.sendErr == nil && read.response.Status == protocol.StatusOK {
		_, read.sendErr = onlyRecord(&read.response)
	}
	if read.sendErr != nil || read.response.Status != protocol.StatusOK {
		c.finishAll(r.members, read)
		return read.sendErr == nil
	}

	valueBytes := int64(len(read.response.Records[0].Value))
	charged, ok := c.reserveValue(r, valueBytes)
	if !ok {
		return false
	}
	defer charged.Release(access.Bytes, valueBytes)

	d := newDraft(key, r.members, &read.response)
	if c.slots == nil {
		c.applyMembers(d)
	} else {
		c.applyInSlot(ctx, d)
	}
	if len(d.applied) == 0 || ctx.Err() != nil {
		return false
	}
	charged.Charge(access.Bytes, int64(d.size))
	defer charged.Release(access.Bytes, int64(d.size))
	request.Op = protocol.OpWrite
	request.Keys = nil
	request.Write = d.write
	written := c.exchange(ctx, r, key.Name, &request)
	if written.response.Status.ConcernsCall() {
		for _, m := range r.members {
			m.screened = false // The primary reports only the first refused call, and there may be others.
		}
	}
	c.distribute(d.applied, d.write.Calls, written)
	return written.sendErr == nil
}

// reserveValue counts the value that a round has read toward the limit of the first member whose client has room,
// and returns that client. It refuses the members before that one, and reports false if none is left.
func (c *combiner) reserveValue(r *round, bytes int64) (*access.Client, bool) {
	for _, m := range r.members {
		err := m.client.Reserve(access.Bytes, bytes)
		if err == nil {
			return m.client, true
		}
		refusal := protocol.Response{Status: protocol.StatusTooManyBytes, Message: err.Error()}
		c.finish(m, modificationOutcome{response: refusal})
	}
	return nil, false
}

// newTurnID returns a value for protocol.Request.Turn.
func newTurnID() uint64 {
	return rand.Uint64() //#nosec G404 -- a turn protects nothing
}

// releaseTurn ends a turn with an empty write, in the background. Otherwise the next rounds or transactions of all
// processes would wait for its timeout.
func (c *combiner) releaseTurn(key protocol.Key, route routing, turn uint64) {
	c.spawn(func() {
		// The metrics would count an exceeded deadline as a failed call of the application.
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		defer time.AfterFunc(releaseTimeout, cancel).Stop()
		request := route.request()
		request.Op = protocol.OpWrite
		request.Write = protocol.Write{Scope: key, Turn: turn, Calls: []protocol.Call{{Failed: true}}}
		_ = c.send(ctx, key.Name, &request, &protocol.Response{}) // After an error the turn times out.
	})
}

// draft is the write of a round while its functions run.
type draft struct {
	// state is what the next function starts with.
	state keyState
	write protocol.Write
	// size is write.Size().
	size int
	// applied has the member of each call in write. pending are the members whose functions may still run.
	applied, pending []*modification
}

func newDraft(key protocol.Key, members []*modification, read *protocol.Response) *draft {
	record := read.Records[0]
	d := &draft{pending: members}
	d.state = keyState{
		exists: record.Exists, value: record.Value, revision: record.Revision,
		seq: read.Revision + 1, clock: read.Clock,
	}
	if record.Exists {
		d.state.ttl = cmp.Or(record.TTL, protocol.NoTTL)
	}
	d.write = protocol.Write{
		Scope: key, Turn: read.Turn, ReadEpoch: read.Epoch, Reads: []protocol.Read{{Key: key, Index: read.ReadIndex}},
	}
	if !members[0].needsRevision {
		expected := min(len(members), 1+maxRoundBytes/(1+len(record.Value)))
		d.write.Calls = make([]protocol.Call, 0, expected)
		d.write.Mutations = make([]protocol.Mutation, 0, expected)
	}
	return d
}

// add adds the call of a member whose function has produced next and result, or err.
func (d *draft) add(m *modification, next *keyState, result []byte, err error) {
	key := d.write.Scope
	call := m.call
	call.Result = result
	call.Failed = err != nil
	d.write.Calls = append(d.write.Calls, call)
	d.applied = append(d.applied, m)
	d.size += call.Size(key)

	m.applyErr = err
	m.changesKey = err == nil && (d.state.exists || next.exists)
	m.addsData = err == nil && (next.exists || (!m.changesKey && call.IdempotencyKey != ""))
	if m.changesKey {
		mutation := protocol.Mutation{Key: key, Delete: !next.exists, Value: next.value, TTL: next.ttl}
		d.write.Mutations = append(d.write.Mutations, mutation)
		d.size += mutation.Size()
		d.state = *next
	}
	d.state.seq++
	if d.size > maxRoundBytes || (m.needsRevision && err == nil) {
		d.pending = nil
	}
}

// applyMembers runs the pending functions until the draft is complete. A member stays at the front of d.pending
// while its function runs.
func (c *combiner) applyMembers(d *draft) {
	started := time.Now()
	for len(d.pending) > 0 && (len(d.applied) == 0 || time.Since(started) <= maxRoundTime) {
		m := d.pending[0]
		next := d.state
		var result []byte
		err := errSkipped
		if c.setStage(m, stageWaiting) {
			result, err = m.apply(&next)
		}
		d.pending = d.pending[1:]
		changesNothing := err == nil && !d.state.exists && !next.exists
		if changesNothing && m.needsRevision && len(d.write.Mutations) > 0 {
			// A repetition would report the revision of the other members' changes, so m starts the next round.
			d.pending = nil
			return
		}
		if err != errSkipped && (err != nil || c.setStage(m, stageApplied)) {
			d.add(m, &next, result, err)
		}
	}
}

// applyInSlot is applyMembers for functions that have no goroutine of their own. One guard for the round
// costs less than one for each function.
func (c *combiner) applyInSlot(ctx context.Context, d *draft) {
	slots := c.slots(d.write.Scope.Table, isForClient(ctx))
	if !acquireSlot(ctx, slots) {
		c.finishAll(d.pending, modificationOutcome{response: protocol.Response{
			Status: protocol.StatusOverloaded, Message: "too many methods of the table are running: make them faster",
		}})
		return
	}
	defer func() { <-slots }()
	for len(d.pending) > 0 {
		err := guard.Run(func() { c.applyMembers(d) })
		if err == nil {
			return
		}
		m := d.pending[0]
		d.pending = d.pending[1:]
		d.add(m, nil, nil, newMethodError(faultAsPanicked(err)))
	}
}

// acquireSlot waits for room in a semaphore. It gives up halfway to the deadline, so that the callers get
// a refusal instead of an unknown outcome.
func acquireSlot(ctx context.Context, slots chan<- struct{}) bool {
	select {
	case slots <- struct{}{}:
		return true
	default:
	}
	limit := maxSlotWait
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2)
	}
	select {
	case slots <- struct{}{}:
		return true
	case <-time.After(limit):
	case <-ctx.Done():
	}
	return false
}

// setStage reports false, and changes nothing, if the modification is done.
func (c *combiner) setStage(m *modification, next stage) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m.stage == stageDone {
		return false
	}
	m.stage = next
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
			if !m.changesKey {
				outcome.response.Revision = 0
			}
			c.finish(m, outcome)
		}
	default:
		c.distributeFailure(applied, write)
	}
}

// distributeFailure finishes the members that a failed write concerns. The others run again. That is safe for
// a member whose function has failed, because it has no effect even if the write has one. It is also safe for
// a delete after ErrFull, unless an earlier attempt may have succeeded.
func (c *combiner) distributeFailure(applied []*modification, write modificationOutcome) {
	err := cmp.Or(write.sendErr, responseError(&write.response))
	isFull := errors.Is(err, ErrFull) && !errors.Is(err, ErrUnknown)
	isConcerned := func(m *modification) bool { return m.applyErr == nil && (m.addsData || !isFull) }
	concernsAll := !slices.ContainsFunc(applied, isConcerned)
	for _, m := range applied {
		if concernsAll || isConcerned(m) {
			c.finish(m, write)
		} else {
			m.spared = true
		}
	}
}
