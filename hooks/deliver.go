package hooks

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// job is one delivery, decided under the lock and carried out without it.
type job struct {
	partition   int
	assignment  topology.Assignment
	call        bool // the assignment, or a hook, is new: call the hooks
	ack         topology.AckStep
	detail      string // of an AckFailed
	transition  Transition
	own         transfer         // this node's copy, for ChangeFuncs
	transitions []TransitionFunc // those that have not succeeded with this assignment
	changes     []ChangeFunc     // likewise
	news        []transfer       // copies of other nodes
	listeners   []ChangeFunc     // for news
}

// result is what became of a job.
type result struct {
	transitions, changes int   // hooks that succeeded
	err                  error // of the hook that did not
	ended                bool  // its context had: superseded, or the node stops
	ack                  error // why the acknowledgement was not taken
}

// transfer is a copy that a node must make, as ChangeFuncs are told of it.
type transfer struct {
	partitionID string
	from, to    *topology.Node
}

func transferTo(t *topology.Topology, p *topology.Partition, node string) transfer {
	c := transfer{partitionID: p.ID, to: t.Node(node)}
	if sources := t.Sources(p, node); len(sources) > 0 {
		c.from = sources[0]
	}
	return c
}

// work delivers what one partition wants until it is at rest or must wait.
func (d *Dispatcher) work(i int, b *delivery) {
	for {
		ctx, cancel := context.WithCancel(d.ctx)
		j, ok := d.next(i, b, cancel)
		if !ok {
			cancel()
			return
		}
		res := d.run(ctx, j)
		res.ended = ctx.Err() != nil
		cancel()
		if !d.done(b, j, res) {
			return
		}
	}
}

// next decides what is to be done for a partition. When nothing is, it gives
// the slot back and returns false.
func (d *Dispatcher) next(i int, b *delivery, cancel context.CancelFunc) (job, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	b.again = false
	j := job{partition: i}
	if d.ctx.Err() == nil {
		d.decide(&j, b)
	}
	if !j.call && j.ack == "" && len(j.news) == 0 {
		b.since = time.Time{}
		d.release(b, resting)
		return job{}, false
	}
	b.cancel = cancel
	if j.call {
		d.begin(&j, b)
	}
	return j, true
}

// decide fills in the job. The caller holds mu.
func (d *Dispatcher) decide(j *job, b *delivery) {
	t := d.topology
	p := t.Partitions[j.partition]
	j.assignment = d.assignment(p)
	b.take(j.assignment)
	j.transitions, j.changes = pending(j.assignment, d.transitions[b.transitions:], d.changes[b.changes:])
	j.call = due(b.delivered, b.begun, j.assignment, len(j.transitions)+len(j.changes))
	j.transition = transition(t, d.c.NodeID, p, b.before, j.assignment)
	if j.call || b.acked {
		j.ack = ackStep(j.assignment)
	}
	if b.gaveUp != "" {
		j.call, j.ack, j.detail = false, topology.AckFailed, b.gaveUp
	}
	if len(d.changes) == 0 {
		return
	}
	j.own, j.listeners = transferTo(t, p, d.c.NodeID), d.changes
	now := copies(t, p, d.c.NodeID, true)
	for _, c := range now {
		if !slices.Contains(b.told, c) {
			j.news = append(j.news, transferTo(t, p, c.node))
		}
	}
	b.told = now
}

// done takes the result of a job, and reports whether to look again at once.
func (d *Dispatcher) done(b *delivery, j job, res result) bool {
	if res.err != nil && !res.ended { // what nobody wants any more may fail
		d.c.Logger.Warn("hook failed", "partition", j.transition.PartitionID,
			"role", string(j.assignment.Role), "attempt", j.transition.Attempt, "error", res.err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	b.cancel = nil
	b.transitions, b.changes = b.transitions+res.transitions, b.changes+res.changes
	newest := d.assignment(d.topology.Partitions[j.partition])
	if res.err != nil {
		if newest != j.assignment || d.giveUp(b, j, res.err) {
			return true
		}
		d.later(j.partition, b, pauseBefore(b.attempt))
		return false
	}
	if j.call {
		b.delivered, b.begun = j.assignment, topology.Assignment{}
		b.resumed, b.attempt, b.since = false, 0, time.Time{}
		if newest != j.assignment {
			b.since = time.Now()
		}
	}
	b.acked = j.ack != ""
	switch {
	case !b.acked || b.again:
		return true
	case res.ack != nil:
		b.ackAttempt++
		d.later(j.partition, b, pauseBefore(b.ackAttempt))
	default:
		// The topology answers, by a new assignment, or the acknowledgement is lost.
		d.later(j.partition, b, ackAgain)
	}
	return false
}

// later gives the slot back and queues the partition again after a pause. The
// caller holds mu.
func (d *Dispatcher) later(i int, b *delivery, pause time.Duration) {
	if d.wg == nil {
		d.release(b, resting) // Run ends: nothing may outlive it
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(pause, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if b.state == pausing && b.retry == timer {
			b.state = resting
			d.schedule(i)
		}
	})
	b.retry = timer
	d.release(b, pausing)
}

// run calls the hooks and has the success acknowledged.
func (d *Dispatcher) run(ctx context.Context, j job) (res result) {
	for _, n := range j.news {
		for _, f := range j.listeners {
			// On other nodes than the target this is news, not work: what
			// fails here is the application's to see to.
			if err := d.tell(f, n); err != nil {
				d.c.Logger.Error("hook panicked", "partition", j.transition.PartitionID, "error", err)
			}
		}
	}
	if j.call {
		if d.callAll(ctx, j, &res); res.err != nil {
			return res
		}
	}
	if j.ack == "" {
		return res
	}
	try, cancel := context.WithTimeout(ctx, ackTry)
	defer cancel()
	res.ack = d.c.Acker.Ack(try, topology.Ack{
		Partition: j.partition, Node: d.c.NodeID, Incarnation: d.c.Incarnation, Session: j.assignment.Session,
		Step: j.ack, Detail: j.detail,
	})
	if res.ack != nil && ctx.Err() == nil {
		d.c.Logger.Debug("acknowledgement failed and will be sent again",
			"partition", j.transition.PartitionID, "error", res.ack)
	}
	return res
}

// callAll calls every hook that the assignment concerns, until one fails. A hook
// that was superseded has not succeeded, whatever it returned: its data may be
// of a session that is over.
func (d *Dispatcher) callAll(ctx context.Context, j job, res *result) {
	for _, f := range j.transitions {
		tr := j.transition.clone()
		if res.err = cmp.Or(d.call(func() error { return f(ctx, tr) }), ctx.Err()); res.err != nil {
			return
		}
		res.transitions++
	}
	for _, f := range j.changes {
		if res.err = cmp.Or(d.tell(f, j.own), ctx.Err()); res.err != nil {
			return
		}
		res.changes++
	}
}

// tell calls a ChangeFunc, with nodes that it may write to.
func (d *Dispatcher) tell(f ChangeFunc, c transfer) error {
	return d.call(func() error {
		f(c.partitionID, copyNode(c.from), copyNode(c.to))
		return nil
	})
}

// call runs user code, and counts what becomes of it.
func (d *Dispatcher) call(f func() error) error {
	panicked, err := guard(f)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stats.Calls++
	if err != nil {
		d.stats.Failures++
	}
	if panicked {
		d.stats.Panics++
	}
	return err
}
