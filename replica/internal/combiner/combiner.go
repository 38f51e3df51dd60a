package combiner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/tracing"
)

// Combiner queues modifications by key, and runs them in rounds. Its methods may be called concurrently.
type Combiner struct {
	config Config
	// idle signals that queues has become empty.
	idle chan struct{}

	// mu guards queues, and the stage and round of all modifications.
	mu sync.Mutex
	// queues has an entry for each key whose goroutine runs.
	queues map[protocol.Key][]*Modification
}

// Config holds the dependencies of a combiner. Spawn and Send are required.
type Config struct {
	// Spawn runs a task on a new goroutine. It reports false if the combiner's owner is closed.
	Spawn func(task func()) bool
	// Send delivers a request to the primary of a key, as Router.SendByKey does.
	Send func(ctx context.Context, name string, request *protocol.Request, response *protocol.Response) error
	// Slots is nil if the functions run on their callers' goroutines. Otherwise it returns the semaphore that
	// a round holds while it runs the functions of a table.
	Slots func(table string, forClients bool) chan struct{}
}

// New returns an idle combiner.
func New(config Config) *Combiner {
	return &Combiner{config: config, idle: make(chan struct{}, 1), queues: make(map[protocol.Key][]*Modification)}
}

// State is the state of a key during a round.
type State struct {
	Exists bool
	Value  []byte
	// TTL is as in protocol.Mutation.
	TTL time.Duration
	// Revision is that of the stored value, or 0 if the round has replaced it.
	Revision uint64
	// Seq and Clock are the values that replica.KeyState reports.
	Seq   uint64
	Clock time.Duration
	// Shared points to a variable in which the functions of a round may cache work, such as a decoded value. The round
	// does not restore it when it drops the state of a function, so a reader must check that it still fits Value.
	Shared *any
}

// Set replaces the value and the TTL setting of the key.
func (s *State) Set(value []byte, ttl time.Duration) {
	*s = State{Exists: true, Value: value, TTL: ttl, Seq: s.Seq, Clock: s.Clock, Shared: s.Shared}
}

// Delete removes the key.
func (s *State) Delete() { *s = State{Seq: s.Seq, Clock: s.Clock, Shared: s.Shared} }

// Check returns ErrConditionFailed unless the key meets a condition. The revision is as in protocol.Mutation.
func (s *State) Check(condition protocol.Condition, revision uint64) error {
	wantsAbsent := condition == protocol.IfAbsent || (condition == protocol.IfRevision && revision == 0)
	switch {
	case wantsAbsent && s.Exists:
		return fmt.Errorf("%w: the key exists", tableerr.ErrConditionFailed)
	case condition == protocol.IfExists && !s.Exists:
		return fmt.Errorf("%w: the key does not exist", tableerr.ErrConditionFailed)
	case condition == protocol.IfRevision && s.Revision != revision:
		return fmt.Errorf("%w: the key does not have revision %d", tableerr.ErrConditionFailed, revision)
	}
	return nil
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

// Modification is one read-modify-write of a key. Key, Call, Apply and Finish are required.
// The combiner owns it after Enqueue.
type Modification struct {
	Key  protocol.Key
	Call protocol.Call
	// Deadline is zero if there is none. The combiner does not enforce it: the caller must call Abandon.
	Deadline time.Time
	// Routing has the routing fields for the requests, if Config.Send does not set them.
	Routing Routing
	// NeedsRevision makes a successful modification the last of its round. The response to a write, and to
	// a repetition of its calls, has only the last revision. That revision is also below every later State.Seq.
	NeedsRevision bool
	// Apply changes the state and returns the call's result. It may run in several rounds. It must not modify
	// the bytes of State.Value. See also ErrSkipped.
	Apply func(state *State) (result []byte, err error)
	// Finish receives the outcome. It is called once, and must not block.
	Finish func(Outcome)
	// Span is that of the call, or nil.
	Span trace.Span
	// ForClient means that a client has caused the call. Client is set if this node has authenticated it.
	ForClient bool
	Client    *access.Client

	stage stage
	round *round
	// abandonErr is set if Abandon has interrupted the round.
	abandonErr error
	// applyErr is the error of Apply in the current round.
	applyErr error
	// changesKey and addsData describe the effect of Apply in the current round.
	changesKey, addsData bool
	// screened means that the primary has found no reason to refuse the call.
	screened bool
	// failedByOthers means that a write has failed because of other participants. Such modifications form their
	// own round, so that new arrivals cannot fail them again and again.
	failedByOthers bool
	// conflicts counts the rounds that have had a conflict. priority, without claims, is what the next one needs.
	conflicts int
	priority  protocol.Priority
}

// Routing holds the fields of a protocol.Request that select its partition.
type Routing struct {
	router.Shard
	TopologyVersion uint64
}

func (r Routing) request() protocol.Request {
	return protocol.Request{Partition: r.Partition, PartitionCount: r.Count, TopologyVersion: r.TopologyVersion}
}

// ErrSkipped is the error with which Modification.Apply leaves its round. It must first call Combiner.Finish or
// Combiner.Abandon.
var ErrSkipped = errors.New("the modification was skipped")

// Outcome is the result of a modification. At most one of its errors is set.
type Outcome struct {
	// Response has the status. If that is StatusOK or StatusDuplicate, it also has Result and Revision.
	Response protocol.Response
	// ApplyErr is the error of Apply. The primary has confirmed that the state that caused it was current.
	ApplyErr error
	// SendErr is the error of Config.Send.
	SendErr error
	// abandonErr is the reason for Abandon. The status is then StatusUnknown or StatusOverloaded.
	abandonErr error
}

// round is one read and one write.
type round struct {
	participants []*Modification
	// active counts the participants that are not done.
	active int
	// sending is true while the round waits for the primary. Canceling the round ends that promptly.
	sending bool
	cancel  context.CancelCauseFunc
}

// Enqueue starts a modification. If Config.Spawn fails, it reports false and never calls m.Finish.
func (c *Combiner) Enqueue(m *Modification) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	queue, running := c.queues[m.Key]
	if !running && !c.config.Spawn(func() { c.run(m.Key) }) {
		return false
	}
	c.queues[m.Key] = append(queue, m)
	return true
}

// Abandon finishes a modification promptly, because its caller has left. If no other caller waits for
// its round, Abandon interrupts the round instead, so that the outcome is as precise as possible.
func (c *Combiner) Abandon(m *Modification, reason error) {
	c.mu.Lock()
	if m.stage != stageDone && m.round != nil && m.round.active == 1 && m.round.sending {
		m.round.cancel(reason)
		m.abandonErr = reason
		c.mu.Unlock()
		return
	}
	outcome := Outcome{abandonErr: reason}
	outcome.Response = protocol.Response{Status: protocol.StatusOverloaded, Message: "the request was canceled"}
	if m.stage == stageApplied {
		outcome.Response.Status = protocol.StatusUnknown
	}
	wasActive := c.markDone(m)
	finish := m.Finish
	if m.round == nil {
		// The queue keeps m while a function blocks the key. It must not keep the request too.
		m.Call = protocol.Call{}
		m.Apply = nil
		m.Finish = nil
	}
	c.mu.Unlock()
	if wasActive {
		finish(outcome)
	}
}

// markDone reports false if the modification was done already. The caller holds c.mu.
func (c *Combiner) markDone(m *Modification) bool {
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

// Finish passes an outcome to m.Finish, unless the modification is done already.
func (c *Combiner) Finish(m *Modification, outcome Outcome) {
	c.mu.Lock()
	wasActive := c.markDone(m)
	finish := m.Finish
	c.mu.Unlock()
	if wasActive {
		finish(outcome)
	}
}

func (c *Combiner) finishAll(participants []*Modification, outcome Outcome) {
	for _, m := range participants {
		c.Finish(m, outcome)
	}
}

// run executes the rounds of a key until its queue is empty.
func (c *Combiner) run(key protocol.Key) {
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

// AwaitIdle waits until no round runs. It reports false if ctx is done first. Only one goroutine may wait.
func (c *Combiner) AwaitIdle(ctx context.Context) bool {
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
func (c *Combiner) startRound(key protocol.Key) (*round, context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := &round{}
	r.participants, c.queues[key] = selectParticipants(c.queues[key])
	if len(r.participants) == 0 {
		delete(c.queues, key)
		if len(c.queues) == 0 {
			wakeup.Signal(c.idle)
		}
		return nil, nil
	}
	for _, m := range r.participants {
		m.round = r
	}
	r.active = len(r.participants)
	ctx, cancel := context.WithCancelCause(context.Background())
	r.cancel = cancel
	if !slices.ContainsFunc(r.participants, func(m *Modification) bool { return !m.ForClient }) {
		ctx = policy.MarkForClient(ctx)
	}
	return r, roundContext{Context: ctx, deadline: r.lastDeadline()}
}

// selectParticipants divides a queue into the participants of the next round and the rest. It drops those that are
// done. A repetition of a participant waits, because the primary must see the participant's outcome before it evaluates
// that. The calls of the participants fit in one write, which screen relies on.
func selectParticipants(queue []*Modification) (participants, rest []*Modification) {
	idempotencyKeys := make(map[string]bool)
	hasRetry := false
	size := 0
	for ; len(queue) > 0; queue = queue[1:] {
		if len(participants)+len(rest) >= protocol.MaxItems || size > maxRoundBytes {
			break
		}
		m := queue[0]
		if m.stage == stageDone {
			continue
		}
		if len(participants) > 0 && m.failedByOthers != participants[0].failedByOthers {
			break
		}
		hasRetry = hasRetry || m.Call.Attempt > 0
		hasSameID := func(other *Modification) bool { return other.Call.ID == m.Call.ID }
		if idempotencyKeys[m.Call.IdempotencyKey] || (hasRetry && slices.ContainsFunc(participants, hasSameID)) {
			rest = append(rest, m)
			continue
		}
		if m.Call.IdempotencyKey != "" {
			idempotencyKeys[m.Call.IdempotencyKey] = true
		}
		participants = append(participants, m)
		size += m.Call.Size(m.Key)
	}
	if len(rest) == 0 {
		return participants, queue
	}
	return participants, append(rest, queue...)
}

func (r *round) lastDeadline() (last time.Time) {
	for _, m := range r.participants {
		if m.Deadline.IsZero() {
			return time.Time{}
		}
		if m.Deadline.After(last) {
			last = m.Deadline
		}
	}
	return last
}

// roundContext tells the primary how long the last participant waits. It needs no timer, because that participant
// cancels the round when it leaves.
type roundContext struct {
	context.Context
	deadline time.Time
}

func (c roundContext) Deadline() (time.Time, bool) { return c.deadline, !c.deadline.IsZero() }

// endRound puts the participants that are not done back at the front of the queue.
func (c *Combiner) endRound(key protocol.Key, r *round) {
	var again, left []*Modification
	c.mu.Lock()
	for _, m := range r.participants {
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
		c.Abandon(m, m.abandonErr)
	}
}

// setStage reports false, and changes nothing, if the modification is done.
func (c *Combiner) setStage(m *Modification, next stage) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m.stage == stageDone {
		return false
	}
	m.stage = next
	return true
}

// withSpan returns the context for the requests of a round. They continue the trace of the first sampled participant.
func (r *round) withSpan(ctx context.Context) context.Context {
	var parent trace.Span
	for _, m := range r.participants {
		parent = tracing.Join(parent, m.Span)
	}
	if parent == nil {
		return ctx
	}
	return trace.ContextWithSpan(ctx, parent)
}
