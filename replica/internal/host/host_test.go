package host

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
	"github.com/skshohagmiah/clusterkit/replica/internal/nodelog"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// errFatal stands in for the end of the process, which leaves the same behind.
var errFatal = errors.New("this is no number to add")

// counter adds what it is given, but for 0, and has some weight that only snapshots carry. A
// weak one cannot add more than 100 either.
type counter struct {
	sum  uint64
	weak bool
}

func (c *counter) Apply(es []replog.Entry) ([]any, error) {
	answers := make([]any, len(es))
	for i, e := range es {
		if len(e.Change) > 0 {
			if e.Change[0] == 0 || c.weak && e.Change[0] > 100 {
				return nil, errFatal
			}
			c.sum += uint64(e.Change[0])
		}
		answers[i] = c.sum
	}
	return answers, nil
}

func (c *counter) Snapshot() func(io.Writer) error {
	sum := c.sum
	return func(w io.Writer) error { return binary.Write(w, binary.LittleEndian, sum) }
}

func (c *counter) Restore(r io.Reader) error { return binary.Read(r, binary.LittleEndian, &c.sum) }

// hosts are those of a cluster of real nodes.
type hosts struct {
	*lab.Lab[*Host]
	disks map[string]*disk.Lossy // by node; nil for Volatile ones
	order *rand.Rand
	bulk  int // of a change
	// opened is how many states were made: by a start, for each partition that the node
	// has, and for each copy.
	opened *atomic.Int64
}

func virtual(t *testing.T, n, keep int, test func(l hosts)) { run(t, n, keep, nil, test) }

// durable runs a test on nodes whose disks lose what was not synced.
func durable(t *testing.T, n int, test func(l hosts)) {
	run(t, n, 0, make(map[string]*disk.Lossy), test)
}

func run(t *testing.T, n, keep int, disks map[string]*disk.Lossy, test func(l hosts)) {
	opened := new(atomic.Int64)
	lab.Run(t, n, disks == nil, func(ck *clusterkit.ClusterKit) *Host {
		open := func(int) (State, error) {
			opened.Add(1)
			return &counter{weak: ck.GetMyNodeID() == "node-3"}, nil
		}
		c := Config{Kit: ck, Name: "counter", Open: open, Keep: keep, LogSize: nodelog.MinSize, Splits: true}
		c.Blocks = ck.GetMyNodeID()[5]%2 == 1 // both ways to apply are in every cluster
		if disks != nil {
			d := disks[ck.GetMyNodeID()]
			if d == nil {
				d = disk.NewLossy()
				d.Takes = 3 * time.Millisecond
				disks[ck.GetMyNodeID()] = d
			}
			c.Disk = d
		}
		h := New(c)
		ck.Attach(h)
		return h
	}, func(l *lab.Lab[*Host]) {
		test(hosts{l, disks, rand.New(rand.NewPCG(7, 7)), 1, opened}) //#nosec G404 -- histories are to be repeated
	})
}

// cut has the power of nodes go at one moment.
func (l hosts) cut(nodes ...int) {
	for _, i := range nodes {
		id := l.Running()[i].Kit.GetMyNodeID()
		l.disks[id] = l.disks[id].Restart(l.order)
		l.Crash(i)
	}
}

// call is one that a client has made of a counter.
type call struct {
	from, to time.Duration
	add      bool
	value    uint64 // what it was told
	unknown  bool
}

// history is what the clients of one partition saw.
type history struct {
	mu    sync.Mutex
	calls []call
}

func (h *history) note(c call) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.calls = append(h.calls, c)
}

// check finds what no single counter would have answered: each addition of one has a
// sum of its own, higher than all that were known when it began, and a read has one
// that is no lower, and no higher than the additions that had begun.
func (h *history) check(t *testing.T) (answered int) {
	t.Helper()
	byEnd := slices.Clone(h.calls)
	slices.SortFunc(byEnd, func(a, b call) int { return int(a.to - b.to) })
	sums := make(map[uint64]bool)
	for _, c := range h.calls {
		if c.unknown {
			continue
		}
		answered++
		known, begun := uint64(0), uint64(0)
		for _, o := range byEnd {
			if o.to < c.from && !o.unknown {
				known = max(known, o.value)
			}
			if o.add && o.from <= c.to {
				begun++
			}
		}
		if c.add && (sums[c.value] || c.value <= known) || c.value < known || c.value > begun {
			t.Errorf("%+v: %d was known before, %d additions had begun", c, known, begun)
		}
		if c.add {
			sums[c.value] = true
		}
	}
	return answered
}

// clients call all partitions until ctx ends.
func (l hosts) clients(ctx context.Context, n int, all []history) *sync.WaitGroup {
	var running sync.WaitGroup
	for k := range n {
		order := rand.New(rand.NewPCG(uint64(k), 1)) //#nosec G404 -- histories are to be repeated
		running.Go(func() {
			for ctx.Err() == nil {
				p := order.IntN(len(all))
				c := call{from: l.Now(), add: order.IntN(2) == 0}
				err := l.call(p, &c)
				if c.to = l.Now(); err == nil || c.unknown {
					all[p].note(c)
				}
				time.Sleep(time.Duration(order.IntN(10)) * time.Millisecond)
			}
		})
	}
	return &running
}

func (l hosts) call(p int, c *call) error {
	n := l.Primary(p)
	if n == nil {
		return ErrNotPrimary
	}
	if !c.add {
		return n.App.Read(n.Kit.Snapshot().Partitions[p], func(s State) { c.value = s.(*counter).sum })
	}
	sum, err := l.add(n, p, false)
	c.unknown, c.value = errors.Is(err, ErrUnknown), sum
	return err
}

// add adds one as the primary of a partition, and returns the sum.
func (l hosts) add(n *lab.Node[*Host], p int, frees bool) (uint64, error) {
	type answer struct {
		sum any
		err error
	}
	answered := make(chan answer, 1)
	n.App.Propose(n.Kit.Snapshot().Partitions[p], append([]byte{1}, make([]byte, l.bulk)...), frees,
		func(sum any, err error) { answered <- answer{sum, err} })
	select {
	case a := <-answered:
		if a.err != nil {
			return 0, a.err
		}
		return a.sum.(uint64), nil
	case <-time.After(3 * time.Second):
		return 0, ErrUnknown
	}
}

// TestFaults: while nodes are killed, cut off, stopped and started again, every
// partition answers as one counter would that nothing befalls.
func TestFaults(t *testing.T) {
	virtual(t, 4, 0, func(l hosts) {
		all := make([]history, 6)
		ctx, stop := context.WithCancel(l.T.Context())
		running := l.clients(ctx, 8, all)
		time.Sleep(time.Second)
		killed := l.Now()
		l.Crash(2)
		time.Sleep(3 * time.Second)
		l.Start(2)
		l.Healthy()
		l.Net.Isolate("10.0.0.3")
		time.Sleep(4 * time.Second)
		l.Net.Heal()
		l.Healthy()
		l.Stop(4)
		time.Sleep(2 * time.Second)
		l.Crash(1)
		time.Sleep(3 * time.Second)
		stop()
		running.Wait()
		answered, pause := 0, time.Duration(0)
		for i := range all {
			answered += all[i].check(l.T)
			next := time.Hour
			for _, c := range all[i].calls {
				if c.add && !c.unknown && c.from > killed {
					next = min(next, c.to)
				}
			}
			pause = max(pause, next-killed)
		}
		if answered < 2000 {
			l.T.Errorf("%d calls were answered: too few to say anything", answered)
		}
		l.T.Logf("%d calls in %v; after kill -9 the first addition to the last partition was answered after %v",
			answered, l.Now(), pause)
	})
}

// TestSnapshots: a node that comes back when the log has moved on copies the state,
// while changes go on, and is a full replica afterwards.
func TestSnapshots(t *testing.T) {
	virtual(t, 3, 6*8*41, func(l hosts) {
		add := func(n int) (last uint64) {
			for range n {
				c := call{add: true}
				for l.call(0, &c) != nil {
					time.Sleep(10 * time.Millisecond)
				}
				last = c.value
			}
			return last
		}
		if got := add(100); got != 100 {
			l.T.Fatalf("the sum is %d, want 100", got)
		}
		l.Crash(3)
		add(50)
		l.Start(3)
		add(50)
		l.Healthy()
		time.Sleep(100 * time.Millisecond) // what is committed is told with the next message
		l.Crash(1)
		l.Crash(2) // no quorum is left, but what node 3 has is there
		p := l.Running()[3].App.part(0)
		p.mu.Lock()
		defer p.mu.Unlock()
		if got := p.state.(*counter).sum; got != 200 || p.log.Base().Index == 0 {
			l.T.Errorf("node 3 has %d, want 200, and a log from %v", got, p.log.Base())
		}
	})
}

// TestHandOver: planned moves answer every change.
func TestHandOver(t *testing.T) {
	virtual(t, 3, 0, func(l hosts) {
		all := make([]history, 6)
		ctx, stop := context.WithCancel(l.T.Context())
		running := l.clients(ctx, 8, all)
		for range 3 {
			for i := 1; i <= 3; i++ {
				n := l.Running()[i]
				for p := range all {
					move, cancel := context.WithTimeout(ctx, 5*time.Second)
					// it leads already, or another move is under way
					_ = n.Kit.Admin().MovePartition(move, fmt.Sprintf("partition-%d", p), "", n.Kit.GetMyNodeID())
					cancel()
				}
			}
			l.Healthy()
		}
		stop()
		running.Wait()
		moved := uint64(0)
		for _, p := range l.Running()[1].Kit.Snapshot().Partitions {
			moved += p.Epoch - 1
		}
		for i := range all {
			all[i].check(l.T)
			for _, c := range all[i].calls {
				if c.unknown {
					l.T.Errorf("partition %d: the outcome of %+v is unknown, and nobody died", i, c)
				}
			}
		}
		if moved < 6 {
			l.T.Errorf("%d moves: too few to say anything", moved)
		}
	})
}
