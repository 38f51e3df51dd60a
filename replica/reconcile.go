package replica

import (
	"container/heap"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/once"
)

// ErrDeposed: the call was made with the context of a Reconcile function, and another node
// may lead its key by now. Nothing was done.
var ErrDeposed = errors.New("replica: another node reconciles the key by now")

const (
	// reconcileAtOnce is how many functions of Reconcile run on a node at a time.
	reconcileAtOnce = 64
	// Who fails is called again after the first, and then ever later up to the last.
	againFirst, againLast = 100 * time.Millisecond, 30 * time.Second
	// leadAgain is how often the lease is looked at, and partitions that this node begins to lead.
	leadAgain = 50 * time.Millisecond
)

// Reconcile has f bring the world in line with the values of a table: it runs on the node
// that leads a key, after each change of it, when the time has passed that it returned, and
// again when it has failed. When another node begins to lead, it runs there for all keys. So
// each value is seen at least once, unless the next one follows at once, and what f does must
// bear repetition: give others Tx.Seq, or an ID from the value. It runs once at a time per
// key.
//
// It is not called for a key that was removed. To undo something, note that in the value, and
// remove the key when it is done.
//
// Ctx ends when another node leads the key, and within 50 ms when one may, since this node's
// lease has ended; a change that is made with it is ErrDeposed from then on. Call Reconcile after
// New and before ck.Start, on every node and once for a table.
func (t *Table[S]) Reconcile(f func(ctx context.Context, key string, s S) (again time.Duration, err error)) {
	inside, ok := t.asker.way.(interface{ kit() *clusterkit.ClusterKit })
	if !ok {
		return // a program outside the cluster leads nothing
	}
	inside.kit().Attach(new(core)).(*core).duties.declare(t.name,
		func(ctx context.Context, key string) (again time.Duration, err error) {
			defer func() {
				switch p := recover().(type) {
				case nil:
				case broke:
					if err = p.error; errors.Is(err, errConflict) { // f has read of a Map that changed
						again, err = time.Nanosecond, nil
					}
				default:
					err = fmt.Errorf("it panicked: %v", p)
				}
			}()
			l, err := t.load(ctx, key, once.Call{})
			if err != nil || l.was.absent {
				return 0, err
			}
			return f(ctx, key, l.s)
		})
}

// duties are the keys of this node that are to be reconciled.
type duties struct {
	wake chan struct{} // cap 1

	mu     sync.Mutex
	tables map[string]func(ctx context.Context, key string) (again time.Duration, err error)
	terms  map[int]*term // by partition
	queue  byTime
	// running are the rows for which a function runs, be it of a term that is over.
	running map[string]bool
}

// term is a time in which this node leads a partition.
type term struct {
	partition int
	epoch     uint64
	kit       *clusterkit.ClusterKit
	ctx       context.Context
	end       context.CancelFunc
	duties    map[string]*duty // by row
}

type termKey struct{}

// duty is a key that is due at some time.
type duty struct {
	row     string
	of      *term
	at      time.Time
	place   int // in the queue; -1: not in it
	changed bool
	failed  time.Duration // the last pause after a failure
}

func (d *duties) declare(table string, f func(context.Context, string) (time.Duration, error)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.tables == nil {
		d.tables = make(map[string]func(context.Context, string) (time.Duration, error))
		d.running = make(map[string]bool)
		d.terms, d.wake = make(map[int]*term), make(chan struct{}, 1)
	}
	d.tables[table] = f
}

// changed takes note that a row has changed, on a replica of its partition.
func (d *duties) changed(partition int, row string) {
	if d.tables == nil { // which is settled before the node starts
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if of := d.terms[partition]; of != nil {
		d.due(of, row, time.Now())
	}
}

// due has a row reconciled at some time, or earlier. The caller holds the lock.
func (d *duties) due(of *term, row string, at time.Time) {
	table, _ := split([]byte(row))
	if d.tables[table] == nil {
		return
	}
	one := of.duties[row]
	switch {
	case one == nil:
		one = &duty{row: row, of: of, at: at}
		of.duties[row] = one
		heap.Push(&d.queue, one)
	case one.place < 0: // it runs
		one.changed = true
	case at.Before(one.at):
		one.at = at
		heap.Fix(&d.queue, one.place)
	}
	wakeup.Signal(d.wake)
}

// reconcile runs duties until ctx ends.
func (c *core) reconcile(ctx context.Context) {
	d := &c.duties
	if d.tables == nil {
		return
	}
	c.host.Go(c.lead)
	turns := make(chan struct{}, reconcileAtOnce)
	for {
		d.mu.Lock()
		wait := time.Hour
		var next *duty
		if len(d.queue) > 0 {
			if wait = time.Until(d.queue[0].at); wait <= 0 {
				next = d.take()
			}
		}
		d.mu.Unlock()
		if next != nil {
			select {
			case turns <- struct{}{}:
				c.host.Go(func(context.Context) { defer func() { <-turns }(); c.run(next) })
			case <-ctx.Done():
				return
			}
			continue
		}
		select {
		case <-d.wake:
		case <-time.After(wait):
		case <-ctx.Done():
			return
		}
	}
}

// take returns the first duty, which runs from now on; nil if that has to wait for one of an earlier
// term. The caller holds the lock.
func (d *duties) take() *duty {
	first := d.queue[0]
	if d.running[first.row] {
		first.at = time.Now().Add(leadAgain)
		heap.Fix(&d.queue, 0)
		return nil
	}
	d.running[first.row] = true
	return heap.Pop(&d.queue).(*duty)
}

// wait reports whether a function is to run for a key of a partition, some time.
func (d *duties) wait(partition int) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.terms[partition] != nil && len(d.terms[partition].duties) > 0
}

// run calls the function for a key.
func (c *core) run(one *duty) {
	d := &c.duties
	table, key := split([]byte(one.row))
	again, err := d.tables[table](one.of.ctx, key)
	d.mu.Lock()
	defer d.mu.Unlock()
	if delete(d.running, one.row); one.of.ctx.Err() != nil {
		return // another node's, or forgotten already
	}
	switch changed := one.changed; {
	case err != nil:
		if one.failed == 0 {
			c.logger.Warn("a value could not be reconciled, and will be tried again",
				"table", table, "key", key, "error", err)
		}
		one.failed = min(max(againFirst, 2*one.failed), againLast)
		one.at = time.Now().Add(one.failed)
	case changed:
		one.at, one.failed = time.Now(), 0
	case again > 0:
		one.at, one.failed = time.Now().Add(again), 0
	default:
		delete(one.of.duties, one.row)
		return
	}
	one.changed = false
	heap.Push(&d.queue, one)
	wakeup.Signal(d.wake)
}

// lead begins and ends terms until ctx ends.
func (c *core) lead(ctx context.Context) {
	for version, pending := uint64(0), false; ctx.Err() == nil; {
		if now := c.ck.Snapshot(); pending || now.Version != version || c.lapsed() {
			version, pending = now.Version, c.begins(ctx)
		}
		wait, cancel := context.WithTimeout(ctx, leadAgain)
		_ = c.ck.WaitVersion(wait, version+1) // or it is time to look again
		cancel()
	}
}

// lapsed reports whether there are terms, and no lease: a node that is cut off does not hear that
// others lead.
func (c *core) lapsed() bool {
	c.duties.mu.Lock()
	defer c.duties.mu.Unlock()
	for partition := range c.duties.terms { // all have the same lease
		return !c.ck.IsPrimary(c.ck.Snapshot().Partitions[partition])
	}
	return false
}

// begins takes partitions over that this node leads, and lets others go. It reports whether
// some are to be looked at again.
func (c *core) begins(ctx context.Context) (pending bool) {
	for _, p := range c.ck.Snapshot().Partitions {
		mine := p.Serving() == c.ck.GetMyNodeID()
		c.duties.mu.Lock()
		of := c.duties.terms[p.Index]
		if of != nil && (!mine || !c.ck.IsPrimary(p) || of.epoch != p.Epoch) {
			c.duties.end(of)
			of = nil
		}
		c.duties.mu.Unlock()
		if mine && of == nil {
			pending = !c.ck.IsPrimary(p) || !c.begin(ctx, p) || pending
		}
	}
	return pending
}

// begin has all keys of a partition reconciled, if it serves already.
func (c *core) begin(ctx context.Context, p *clusterkit.Partition) bool {
	of := &term{partition: p.Index, epoch: p.Epoch, kit: c.ck, duties: make(map[string]*duty)}
	of.ctx, of.end = context.WithCancel(context.WithValue(ctx, termKey{}, of))
	err := c.host.Read(p, func(s host.State) { // beside which nothing changes
		c.duties.mu.Lock()
		defer c.duties.mu.Unlock()
		c.duties.terms[p.Index] = of
		now := time.Now()
		s.(*rows).all.Scan(func(row string, _ row) bool { c.duties.due(of, row, now); return true })
	})
	if err != nil {
		c.duties.mu.Lock()
		defer c.duties.mu.Unlock()
		c.duties.end(of)
	}
	return err == nil
}

// end ends a term. The caller holds the lock.
func (d *duties) end(of *term) {
	of.end()
	if d.terms[of.partition] == of {
		delete(d.terms, of.partition)
	}
	for _, one := range of.duties {
		if one.place >= 0 {
			heap.Remove(&d.queue, one.place)
		}
	}
}

// deposed says why a call with the context of a Reconcile function is refused.
func deposed(ctx context.Context) error {
	of, ok := ctx.Value(termKey{}).(*term)
	if ok && (of.ctx.Err() != nil || of.epoch != of.kit.Snapshot().Partitions[of.partition].Epoch) {
		return ErrDeposed
	}
	return nil
}

// byTime is a heap, the earliest first.
type byTime []*duty

func (q byTime) Len() int           { return len(q) }
func (q byTime) Less(i, j int) bool { return q[i].at.Before(q[j].at) }
func (q byTime) Swap(i, j int)      { q[i], q[j] = q[j], q[i]; q[i].place, q[j].place = i, j }

// Push is for package heap.
func (q *byTime) Push(x any) {
	x.(*duty).place = len(*q)
	*q = append(*q, x.(*duty))
}

// Pop is for package heap.
func (q *byTime) Pop() any {
	last := len(*q) - 1
	one := (*q)[last]
	(*q)[last], one.place = nil, -1
	*q = (*q)[:last]
	return one
}
