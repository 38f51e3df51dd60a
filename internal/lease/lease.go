package lease

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/layers"
)

// Streams carries lease streams between cluster ports.
type Streams interface {
	// Accept waits for the next stream that another node opens. It returns an error
	// when the port is closed.
	Accept() (net.Conn, error)
	// Dial opens a stream to a cluster port.
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// Consensus is what leases need of Raft. Its methods are called concurrently
// and must not block.
type Consensus interface {
	// Term returns this node's current Raft term, read now: once a vote was
	// given for a term, no lower one is returned.
	Term() uint64
	// Leading reports whether this node leads and has applied everything that
	// was committed before its term.
	Leading() (term uint64, ok bool)
	// Voters returns the UUIDs of the voters in the newest configuration.
	Voters() []string
	// Leader returns the UUID of the leader and its address, and Before the UUID of the
	// one before; "" if there is none that this node knows.
	Leader() (uuid, addr string)
	Before() string
}

// Topology is what leases need of the applied topology.
type Topology interface {
	// Nodes returns the active nodes, this one included.
	Nodes() []Node
	// Registration returns the Raft index at which this node became active at
	// its incarnation, or 0 while it is not.
	Registration() uint64
}

// Config is what Leases are made of. All fields but Speaks and Shortest are required.
type Config struct {
	Self    Incarnation
	Streams Streams
	// Speaks says why what comes on a stream is not the word of any of the nodes with
	// these UUIDs, or nil. Default: everybody is who he says.
	Speaks    func(conn net.Conn, uuids ...string) error
	Consensus Consensus
	Topology  Topology
	Clock     Clock
	// Shortest replaces the constant of that name while this node leads: Least to Longest.
	Shortest time.Duration
	// Fit reports whether this node can do what a primary must; while it
	// cannot, it asks for no lease, and the one that it holds runs out. It must
	// not block.
	Fit func() bool
	// Wake signals that anything of Consensus or Topology may have changed.
	Wake <-chan struct{}
	// Quiet is called now and then while no leader asks this node; see Silent. It must not block.
	Quiet func()
	// Changed is called when this node's lease begins or ends, and on the
	// leader when another node's has ended. It must not block.
	Changed func()
	Logger  *slog.Logger
}

const (
	// dialWithin bounds the opening of a stream, and its hello once more. It
	// grows up to farWithin where it is not enough, as with TLS to another
	// continent; not at first, since a packet that opens a stream and is lost
	// is sent again by the next attempt sooner than by the kernel.
	dialWithin = 500 * time.Millisecond
	farWithin  = 4 * dialWithin
	// redialAfter is the pause before a stream is opened again that failed, or ended sooner.
	redialAfter = 100 * time.Millisecond
)

// Leases is one node's part in granting and holding. Its methods may be called
// concurrently.
type Leases struct {
	c     Config
	valid atomic.Pointer[window]

	mu       sync.Mutex // of what a holder and a voter have
	holder   holder
	record   record
	duration time.Duration // how long leases last, by the leader that asked last
	asked    time.Duration // when that was
	alarm    *time.Timer   // has this node look whether it is asked, and holds a lease
	voters   []string      // as seen last
	since    time.Duration // since when no others were seen
	meter    *meter
	was      bool // Valid, as told last

	lead leader
}

// New returns a node's leases; Run runs them.
func New(c Config) *Leases {
	now := c.Clock.Now()
	c.Shortest = cmp.Or(c.Shortest, Shortest)
	if c.Speaks == nil {
		c.Speaks = func(net.Conn, ...string) error { return nil }
	}
	return &Leases{
		c: c, record: newRecord(now), duration: c.Shortest, asked: now, since: now, meter: newMeter(c.Clock),
		alarm: time.NewTimer(silentAfter(Shortest)),
		lead:  leader{links: make(map[Incarnation]*link), timer: time.NewTimer(0), news: make(chan struct{}, 1)},
	}
}

// Valid reports whether this node holds a lease now that was granted for the
// registration. It costs one atomic load, and one reading of the processor's counter,
// about 10 ns, where that can be had, or a time.Now elsewhere. It does not allocate.
func (l *Leases) Valid(registration uint64) bool {
	return l.valid.Load().holds(registration, l.c.Clock)
}

// Remaining returns what is left of the lease, by the exact clock; 0 without one.
func (l *Leases) Remaining() time.Duration {
	w := l.valid.Load()
	if w == nil {
		return 0
	}
	return max(0, w.lease.Until-l.c.Clock.Now())
}

// Release gives the lease up, and asks for no other: this node is about to stop.
func (l *Leases) Release() {
	l.mu.Lock()
	l.holder.Release()
	l.valid.Store(nil)
	l.mu.Unlock()
	l.tell()
}

// request returns a new request, with the time taken before it is sent; 0 for
// a node that is not fit, which asks for nothing.
func (l *Leases) request() uint64 {
	if !l.c.Fit() {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.holder.Request(l.c.Clock.Now())
}

// confirm returns this node's Raft term, with which it answers a round of a
// leader's term that grants leases of duration d, and what is left of those of earlier
// leaders.
func (l *Leases) confirm(leader uint64, d time.Duration) (term uint64, left time.Duration) {
	l.mu.Lock()
	asked := l.c.Clock.Now()
	l.asked, l.duration = asked, d
	l.record.answer(leader, d, asked)
	l.alarm.Reset(silentAfter(d)) // it never runs off while all is well, and wakes nobody
	l.mu.Unlock()
	term = l.c.Consensus.Term()
	l.mu.Lock()
	defer l.mu.Unlock()
	return term, l.record.left(leader, asked)
}

// electorate returns the voters, and since when this node has seen no others.
func (l *Leases) electorate() electorate {
	voters := l.c.Consensus.Voters()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(voters, l.voters) {
		l.voters, l.since = voters, l.c.Clock.Now()
	}
	return electorate{Voters: voters, Since: l.since, Self: l.c.Self.UUID}
}

// granted takes a grant for this node.
func (l *Leases) granted(request, registration uint64, d time.Duration) {
	applied := l.c.Topology.Registration()
	l.mu.Lock()
	lease := l.holder.Granted(request, registration, applied, d)
	if old := l.valid.Load(); lease != (Lease{}) && (old == nil || old.lease != lease) {
		l.valid.Store(l.meter.window(lease))
	}
	l.mu.Unlock()
	l.tell()
}

// tell calls Changed when the lease has begun or ended since it was told last.
func (l *Leases) tell() {
	for {
		is := l.Valid(l.c.Topology.Registration())
		l.mu.Lock()
		changed := is != l.was
		l.was = is
		l.mu.Unlock()
		if !changed {
			return
		}
		// And once more: what was told may have been overtaken by another call.
		l.c.Changed()
	}
}

// expire forgets a lease that is over. By the clock it is over already; a
// counter that was reset while the machine slept might come by the lease's
// window again one day.
func (l *Leases) expire() {
	if w := l.valid.Load(); w != nil && l.c.Clock.Now() >= w.lease.Until {
		l.valid.CompareAndSwap(w, nil)
	}
	l.tell()
}

// Run asks for this node's lease, and grants others theirs while it leads. It
// blocks until ctx has ended and Streams is closed, and returns when everything
// it started has ended.
func (l *Leases) Run(ctx context.Context) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer l.alarm.Stop()
	tasks.Go(func() { l.accept(ctx, &tasks) })
	tasks.Go(func() { l.watch(ctx, &tasks) })
	l.rounds(ctx, &tasks)
	return nil
}

// accept serves the streams that others open.
func (l *Leases) accept(ctx context.Context, tasks *sync.WaitGroup) {
	for {
		conn, err := l.c.Streams.Accept()
		if err != nil {
			return // the port is closed
		}
		if ctx.Err() != nil {
			_ = conn.Close()
			return
		}
		tasks.Go(func() { l.serve(ctx, conn) })
	}
}

// serve answers one leader's pings and takes its grants, until the stream ends.
func (l *Leases) serve(ctx context.Context, conn net.Conn) {
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_ = conn.SetDeadline(time.Now().Add(farWithin))
	in := newReader(conn)
	hello, err := in.next()
	if err == nil && hello.kind == frameCall {
		l.called(ctx, conn, hello.who)
		return
	}
	if err != nil || hello.kind != frameHello || hello.who != l.c.Self {
		return // meant for another life of this address
	}
	if l.c.Speaks(conn, l.c.Consensus.Voters()...) != nil {
		return // only a voter can lead
	}
	if _, err := conn.Write(frame{kind: frameHello, who: l.c.Self, loaded: hello.loaded}.append(nil)); err != nil {
		return
	}
	_ = conn.SetDeadline(time.Time{})
	_ = layers.GiveUp(conn)
	var out []byte
	for {
		f, err := in.next()
		if err != nil {
			return
		}
		switch f.kind {
		case framePing:
			pong := frame{kind: framePong, round: f.round, loaded: f.loaded, request: l.request()}
			pong.term, pong.d = l.confirm(f.term, f.d)
			out = pong.append(out[:0])
			if _, err := conn.Write(out); err != nil {
				return
			}
		case frameGrant:
			l.granted(f.request, f.registration, f.d)
		default:
			return
		}
	}
}
