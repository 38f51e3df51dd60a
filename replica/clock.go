package replica

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
)

// clocks tell the time of partitions that this node leads: it goes on from that of the
// last change, and stands still while nobody leads, or has a lease.
type clocks struct {
	mu    sync.Mutex
	began map[int]began
}

// began is when this node began to lead a partition.
type began struct {
	epoch uint64
	at    time.Time
	clock uint64
}

// now returns a partition's clock, in milliseconds. Last is that of its last change.
func (c *clocks) now(p *clusterkit.Partition, last uint64) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	b, ok := c.began[p.Index]
	now := b.clock + uint64(time.Since(b.at).Milliseconds()) //#nosec G115 -- time does not go back
	if !ok || b.epoch != p.Epoch || now < last {
		if c.began == nil {
			c.began = make(map[int]began)
		}
		c.began[p.Index] = began{p.Epoch, time.Now(), last}
		return last
	}
	return now
}

// stand takes back the time that has passed for the partitions which this node has no lease for.
func (c *clocks) stand(ck *clusterkit.ClusterKit, passed time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := ck.Snapshot()
	for i, b := range c.began {
		switch p := t.Partitions[i]; {
		case p.Epoch != b.epoch:
			delete(c.began, i)
		case !ck.IsPrimary(p):
			b.at = b.at.Add(min(passed, time.Since(b.at)))
			c.began[i] = b
		}
	}
}

// compareEvery is how often a node that takes changes asks another one for the date.
const compareEvery = time.Minute

// calendar is the date as far as two nodes agree that it has come. Answers are forgotten by it, and calls
// of before refused for good: one machine that is a year ahead would have all refused for a year.
type calendar struct {
	machine func() time.Time
	used    chan struct{} // cap 1
	other   atomic.Pointer[opinion]
}

// opinion is the date that another node has told, and when.
type opinion struct {
	date uint64
	at   time.Time
}

// date is this machine's, in milliseconds.
func (c *calendar) date() uint64 { return uint64(max(0, c.machine().UnixMilli())) } //#nosec G115 -- not negative

// now returns the date in milliseconds; 0 while nobody has confirmed one.
func (c *calendar) now() uint64 {
	if len(c.used) == 0 {
		wakeup.Signal(c.used)
	}
	o := c.other.Load()
	if o == nil {
		return 0
	}
	return min(c.date(), o.date+millis(time.Since(o.at)))
}

// keepTime looks after the clocks and the calendar until ctx ends.
func (c *inside) keepTime(ctx context.Context) {
	started := time.Now()
	for asked := (time.Time{}); wakeup.Sleep(ctx, sweepEvery); {
		c.clocks.stand(c.ck, sweepEvery)
		if len(c.calendar.used) == 0 || time.Since(asked) < compareEvery {
			continue
		}
		<-c.calendar.used
		asked = time.Now()
		c.host.Go(func(ctx context.Context) {
			if told, ok := c.askDate(ctx, time.Since(started)); ok {
				c.calendar.other.Store(&opinion{told, time.Now()})
			}
		})
	}
}

// askDate returns the date of one of the next two nodes. A node that is alone believes its own when it has
// been up for as long as answers are remembered: one that was wrong at the start is mended by then.
func (c *inside) askDate(ctx context.Context, up time.Duration) (uint64, bool) {
	t, self := c.ck.Snapshot(), c.ck.GetMyNodeID()
	nodes := slices.DeleteFunc(slices.Clone(t.Nodes), func(n *clusterkit.Node) bool { return !t.Active(n.ID) })
	at := slices.IndexFunc(nodes, func(n *clusterkit.Node) bool { return n.ID == self })
	if len(nodes) < 2 {
		return c.calendar.date(), up >= remember
	}
	ctx, cancel := context.WithTimeout(ctx, sweepEvery)
	defer cancel()
	next := 1 + int(up/compareEvery)%min(2, len(nodes)-1)
	reply, err := c.host.Call(ctx, nodes[(at+next)%len(nodes)].ID, -1, []byte{askDate})
	r := fields.Reader{B: reply}
	told, _, date := r.Take(1), r.Uvarint(), r.Uvarint()
	return date, err == nil && !r.Bad && told[0] == tellDone
}
