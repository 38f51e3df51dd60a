package hooks

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Source is where the dispatcher reads what is wanted.
type Source interface {
	// Topology returns the newest applied topology.
	Topology() *topology.Topology
	// Subscribe returns a cap-1 channel that is woken after each change, and
	// the function that ends the subscription.
	Subscribe() (<-chan struct{}, func())
}

// Acker has an acknowledgement committed. It may fail: it is asked again
// until the topology shows that the assignment has changed.
type Acker interface {
	Ack(ctx context.Context, a topology.Ack) error
}

// Config says for whom assignments are delivered, and how. Fields that name
// no default are required.
type Config struct {
	// NodeID, UUID and Incarnation name this node. The upper 32 bits of Incarnation count its
	// starts: after the first, earlier runs may have been told anything (see adopt).
	// UUID, Incarnation and Acker may be given later, by SetSelf.
	NodeID      string
	UUID        string
	Incarnation uint64
	Source      Source
	Acker       Acker
	// Parallel is how many hooks run at a time. Default 16.
	Parallel int
	// GiveUpAttempts and GiveUpAfter say when a copy is given up: when its hook
	// has failed so often, and for so long, although there was a replica to
	// copy from. The replica is in error then, and its partition goes
	// elsewhere. Default 10 attempts and a minute.
	GiveUpAttempts int
	GiveUpAfter    time.Duration
	Logger         *slog.Logger
}

const (
	defaultParallel       = 16
	defaultGiveUpAttempts = 10
	defaultGiveUpAfter    = time.Minute
	// backoffMin and backoffMax bound the pause before another call.
	backoffMin = 50 * time.Millisecond
	backoffMax = 10 * time.Second
	// ackAgain is the pause before an acknowledgement that was taken and has
	// shown no effect is sent again.
	ackAgain = time.Second
	// ackTry bounds one attempt to acknowledge, so that a cluster without a
	// leader does not hold every slot.
	ackTry = 5 * time.Second
)

// Dispatcher delivers assignments to hooks. Its methods may be called
// concurrently, from hooks as well.
type Dispatcher struct {
	c Config

	mu          sync.Mutex
	transitions []TransitionFunc   // only ever appended to, so that jobs may share them
	changes     []ChangeFunc       // likewise
	topology    *topology.Topology // newest that was looked at; nil until this incarnation is registered
	deliveries  map[int]*delivery  // of partitions that are or were of concern
	queue       []int              // partitions that wait for a slot
	running     int
	wg          *sync.WaitGroup // of Run; nil before and after
	ctx         context.Context // of Run
	stats       topology.HookStats
}

// New returns a dispatcher without hooks; Run runs it.
func New(c Config) *Dispatcher {
	c.Parallel = cmp.Or(c.Parallel, defaultParallel)
	c.GiveUpAttempts = cmp.Or(c.GiveUpAttempts, defaultGiveUpAttempts)
	c.GiveUpAfter = cmp.Or(c.GiveUpAfter, defaultGiveUpAfter)
	return &Dispatcher{c: c, deliveries: make(map[int]*delivery)}
}

// SetSelf says which life of the node this is, and who has its acknowledgements
// committed. Call it before Run.
func (d *Dispatcher) SetSelf(uuid string, incarnation uint64, acker Acker) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.c.UUID, d.c.Incarnation, d.c.Acker = uuid, incarnation, acker
}

// OnTransition adds a hook. One that is added after Run began is told of all
// assignments that are held, as Resumed; the other hooks are not told again. It
// does not wait for that.
func (d *Dispatcher) OnTransition(f TransitionFunc) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.transitions = append(d.transitions, f)
	d.repeat()
}

// OnPartitionChange adds a hook of the plain form; see OnTransition.
func (d *Dispatcher) OnPartitionChange(f ChangeFunc) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.changes = append(d.changes, f)
	d.repeat()
}

// repeat makes every assignment that is held be delivered to a new hook. The caller
// holds mu.
func (d *Dispatcher) repeat() {
	if d.wg == nil || d.topology == nil {
		return
	}
	for i, b := range d.deliveries {
		if b.delivered.Role != topology.RoleNone {
			b.resumed = true
		}
		d.schedule(i)
	}
	for _, p := range d.topology.Partitions {
		if b, known := d.deliveries[p.Index]; known {
			b.told = copies(d.topology, p, d.c.NodeID, false)
		}
		d.touch(nil, p)
	}
}

// Stats returns the counters. It does not block for long.
func (d *Dispatcher) Stats() topology.HookStats {
	d.mu.Lock()
	defer d.mu.Unlock()
	s := d.stats
	s.Running = d.running
	for _, b := range d.deliveries {
		if b.state == queued || b.state == pausing && !b.acked {
			s.Waiting++
		}
		if !b.since.IsZero() {
			s.Oldest = max(s.Oldest, time.Since(b.since).Seconds())
		}
	}
	return s
}

// Run delivers until ctx ends, and returns when no hook runs any more. A hook
// that does not heed its context holds Run up, for StopWithin. Run is called once.
// It returns nil.
func (d *Dispatcher) Run(ctx context.Context) error {
	changed, unsubscribe := d.c.Source.Subscribe()
	defer unsubscribe()
	var wg sync.WaitGroup
	d.mu.Lock()
	d.wg, d.ctx = &wg, ctx
	d.mu.Unlock()
	defer d.wait(&wg)
	d.reconcile()
	for wakeup.Wait(ctx, changed) {
		d.reconcile()
	}
	return nil
}

// wait ends what runs and waits for it.
func (d *Dispatcher) wait(wg *sync.WaitGroup) {
	d.mu.Lock()
	d.wg, d.queue = nil, nil
	var late []string
	for i, b := range d.deliveries {
		switch b.state {
		case pausing:
			b.retry.Stop()
		case working:
			late = append(late, topology.Name(i))
		}
	}
	d.mu.Unlock()
	if !await(d.ctx, wg.Wait) {
		slices.Sort(late)
		d.c.Logger.Warn("hooks still run: they should return when their context ends", "partitions", late)
	}
}

// reconcile schedules the partitions whose assignment may have changed. Until this
// incarnation is registered, assignments are those of an earlier life; the first
// look after that goes over all partitions.
func (d *Dispatcher) reconcile() {
	t := d.c.Source.Topology()
	if !registered(t, topology.Node{ID: d.c.NodeID, UUID: d.c.UUID, Incarnation: d.c.Incarnation}) {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	before := d.topology
	d.topology = t
	if before == nil {
		d.adopt()
	}
	for _, c := range topology.Diff(before, t) {
		d.touch(c.Before, c.After)
	}
}

// adopt begins a life of the node. An earlier one may have been told anything,
// and have left data of any partition behind: so all are told what they are now,
// those that this node is nothing to included. The caller holds mu.
func (d *Dispatcher) adopt() {
	if d.c.Incarnation>>32 <= 1 {
		return
	}
	for _, p := range d.topology.Partitions {
		d.deliveries[p.Index] = &delivery{resumed: true, told: copies(d.topology, p, d.c.NodeID, false)}
	}
}

// touch schedules one partition if it is of concern. before is what was
// looked at last, or nil: then copies that are over are history. The caller
// holds mu.
func (d *Dispatcher) touch(before, p *topology.Partition) {
	if before == nil && p.Epoch == 0 {
		return // nobody has had it: there is no data, and this node may take writes of it before it could be told so
	}
	b, known := d.deliveries[p.Index]
	if !known {
		told := copies(d.topology, before, d.c.NodeID, true)
		if before == nil {
			told = copies(d.topology, p, d.c.NodeID, false)
		}
		news := len(d.changes) > 0 && !slices.Equal(told, copies(d.topology, p, d.c.NodeID, true))
		if p.Replica(d.c.NodeID) == nil && !news {
			return
		}
		b = &delivery{delivered: topology.Assignment{Role: topology.RoleNone}, told: told}
		d.deliveries[p.Index] = b
	}
	if b.cancel != nil && d.assignment(p) != b.assignment {
		b.cancel()
	}
	d.schedule(p.Index)
}

// assignment returns what the newest topology wants of this node. The caller holds mu.
func (d *Dispatcher) assignment(p *topology.Partition) topology.Assignment {
	return d.topology.Assignment(d.topology.Node(d.c.NodeID), p)
}

// schedule queues a partition, and starts it when there is a slot. The caller
// holds mu.
func (d *Dispatcher) schedule(i int) {
	if d.wg == nil {
		return
	}
	b, wanted := d.deliveries[i], d.assignment(d.topology.Partitions[i])
	if b.since.IsZero() && wanted != b.delivered {
		b.since = time.Now()
	}
	switch b.state {
	case working:
		b.again = true
		return
	case queued:
		return
	case pausing:
		if wanted == b.assignment {
			return // the pause before the next try goes on
		}
		b.retry.Stop()
	}
	b.state = queued
	d.queue = append(d.queue, i)
	d.fill()
}

// fill starts queued partitions while there are slots. The caller holds mu.
func (d *Dispatcher) fill() {
	for d.wg != nil && d.running < d.c.Parallel && len(d.queue) > 0 {
		i := d.queue[0]
		d.queue = d.queue[1:]
		b := d.deliveries[i]
		b.state, b.again = working, false
		d.running++
		d.wg.Go(func() { d.work(i, b) })
	}
}

// release gives a slot back. The caller holds mu.
func (d *Dispatcher) release(b *delivery, now state) {
	b.state, b.cancel = now, nil
	d.running--
	d.fill()
}
