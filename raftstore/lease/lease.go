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

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// Streams opens and accepts lease streams on the cluster port.
type Streams interface {
	// Accept waits for the next stream that another node opens. It returns an error
	// when the port is closed.
	Accept() (net.Conn, error)
	// Dial opens a stream to a cluster port.
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// Consensus is the part of Raft that leases depend on. Its methods are called concurrently and must not
// block.
type Consensus interface {
	// Term returns this node's current Raft term. It must not be stale: after the node has voted in a
	// term, Term never returns a lower one.
	Term() uint64
	// Leading reports whether this node is the leader and has applied all entries committed before its
	// term.
	Leading() (term uint64, ok bool)
	// Voters returns the UUIDs of the voters in the newest configuration.
	Voters() []string
	// Leader returns the leader's UUID and address, or empty strings if it is unknown.
	Leader() (uuid, addr string)
}

// Topology is the part of the applied topology that leases depend on.
type Topology interface {
	// Nodes returns the active nodes, including this one.
	Nodes() []Node
	// Registration returns the Raft index at which this incarnation became active, or 0 if it is not
	// active.
	Registration() uint64
}

// Config configures Leases. All fields are required unless they state a default.
type Config struct {
	Self    Incarnation
	Streams Streams
	// AuthorizePeer returns an error unless the remote end of conn is authenticated as one of the given nodes.
	AuthorizePeer func(conn net.Conn, uuids ...string) error
	Consensus     Consensus
	Topology      Topology
	Clock         Clock
	// BaseDuration is the lease duration that this node grants while nodes respond quickly. It must be
	// between MinDuration and MaxDuration. The default is DefaultDuration. New raises it if the clock
	// is too coarse; see shortestLease.
	BaseDuration time.Duration
	// RideThrough is how long this node's running work continues after its lease has expired; see WorkRemaining.
	// It must equal the value in the node's record. The default is 0.
	RideThrough time.Duration
	// CanServe reports whether this node is able to serve as a primary. While it returns false, the node
	// requests no lease and its current lease expires. It must not block.
	CanServe func() bool
	// Wake signals that Consensus or Topology may have changed. In a node, Wake comes from clusterChanged in
	// internal/node/member.go, and OnLeaderSilent and Changed lead there. That field lists the other ends.
	Wake <-chan struct{}
	// OnLeaderSilent is called periodically while this node receives no pings or timely grants. It must not block.
	OnLeaderSilent func()
	// Changed is called when this node's lease begins or ends, and when its running work must end. On the leader it is
	// also called when another node's lease ends or State.Slow changes. It is called without locks and must not block.
	Changed func()
	// Observer learns of contacts and timeouts.
	Observer Observer
	Logger   *slog.Logger
}

const (
	// dialTimeout bounds a dial, and separately the handshake that follows. After each timeout it
	// doubles up to maxDialTimeout, which suffices for TLS between continents. It starts low because a
	// new dial recovers from a lost SYN sooner than TCP's retransmission does. It grows with the lease;
	// see currentDialTimeout.
	dialTimeout    = 500 * time.Millisecond
	maxDialTimeout = 4 * dialTimeout
	// redialInterval is the delay before redialing after a failed dial or a stream that closed within
	// this time. It is in proportion to the lease; see redialDelay.
	redialInterval = 100 * time.Millisecond
)

// Leases runs the lease protocol on one node. It holds the node's own lease, and grants leases while
// the node is the Raft leader. Its methods may be called concurrently.
type Leases struct {
	config   Config
	validity atomic.Pointer[window] // the latest lease, even if it has expired; nil after Release
	// rideThroughEnd is the time of the latest EndRideThrough. A lease that had expired by then allows no work.
	rideThroughEnd atomic.Int64

	mu           sync.Mutex // guards the holder and voter state below
	holder       holder
	record       voterRecord
	duration     time.Duration // the lease duration announced by the last ping
	roundTrip    time.Duration // from the request of the latest lease to its grant
	lastPing     time.Duration // when that ping arrived
	lastTimely   time.Duration // when a grant last arrived in time, or else when the time for the first one starts
	leaderTerm   uint64        // the last term in which LeaderSilent has seen a leader
	lastPinger   string        // the UUID of the last other leader that is known to have sent a ping, or ""
	silenceTimer *time.Timer   // wakes watchLeader
	voters       []string      // the voter set last observed
	votersSince  time.Duration // when that set was first observed
	reported     ownLeaseState // the state last reported through Config.Changed
	expiryTimer  *time.Timer   // wakes watchLeader when that state ends
	// deferredGrant is the latest grant that arrived before this node applied its registration, or nil.
	deferredGrant *grant
	growth        growthMonitor

	leader leader
}

// New returns the Leases of a node. Call Run to start the protocol. The node's previous process must have
// released the DataDir and the cluster port.
func New(c Config) *Leases {
	voters := c.Consensus.Voters() // read before the clock, so that the set is at least as old as votersSince
	now := c.Clock.Now()
	c.BaseDuration = max(cmp.Or(c.BaseDuration, DefaultDuration), shortestLease(tickOf(c.Clock)))
	return &Leases{
		config: c, record: newVoterRecord(now), duration: c.BaseDuration, lastPing: now,
		voters: voters, votersSince: now, lastTimely: now,
		silenceTimer: time.NewTimer(silenceTimeout(DefaultDuration)),
		expiryTimer:  time.NewTimer(DefaultDuration),
		leader:       leader{links: make(map[Incarnation]*link), timer: time.NewTimer(0), wake: make(chan struct{}, 1)},
	}
}

// Valid reports whether this node currently holds a lease for registration. It normally costs one
// atomic load and one time.Now, and it does not allocate.
func (l *Leases) Valid(registration uint64) bool {
	return l.validity.Load().holds(registration, l.config.Clock)
}

// Remaining returns the time left on this node's lease according to Config.Clock, or 0 if it has none.
func (l *Leases) Remaining() time.Duration {
	w := l.validity.Load()
	if w == nil {
		return 0
	}
	return max(0, w.lease.Until-l.config.Clock.Now())
}

// Release drops this node's lease and stops requesting new ones. A node calls it before it shuts down.
func (l *Leases) Release() {
	l.mu.Lock()
	l.holder.Release()
	l.validity.Store(nil)
	l.config.Observer.LeaseReleased()
	l.mu.Unlock()
	l.notifyIfChanged()
}

// newRequest records the send time of a new lease request and returns its number. It returns 0, which
// means no request, if the node cannot serve as a primary.
//
// The leader owes such a node no grant, so its time for one starts again, unless its last grant was slow; see
// LeaderSilent. Otherwise the voters would depose a healthy leader after a stall of their own disks.
func (l *Leases) newRequest() uint64 {
	canServe := l.config.CanServe()
	l.mu.Lock()
	defer l.mu.Unlock()
	if canServe {
		return l.holder.Request(l.config.Clock.Now())
	}
	if l.roundTrip <= slowRoundTrip {
		l.lastTimely = max(l.lastTimely, l.config.Clock.Now())
	}
	return 0
}

// acknowledgeRound records a ping from the leader of leaderTerm that announced the duration d. It
// returns this node's Raft term, and how long leases of terms before leaderTerm may still last. The
// ping must be recorded before the term is read; see voterRecord.recordPing.
func (l *Leases) acknowledgeRound(leaderTerm uint64, d time.Duration) (term uint64, left time.Duration) {
	l.mu.Lock()
	now := l.config.Clock.Now()
	l.growth.observe(d, l.config.BaseDuration, now-l.lastPing)
	l.lastPing = now
	l.duration = d
	l.record.recordPing(leaderTerm, d, now)
	l.silenceTimer.Reset(silenceTimeout(d)) // the timer never fires while pings keep arriving
	l.mu.Unlock()
	term = l.config.Consensus.Term()
	l.mu.Lock()
	defer l.mu.Unlock()
	return term, l.record.priorRemaining(leaderTerm, now)
}

// priorLeaseReport returns a frame that states how long leases of terms before this node's current one may still
// last. It reads the term before the record, so the record covers every round of those terms that this
// node has confirmed.
func (l *Leases) priorLeaseReport() frame {
	term := l.config.Consensus.Term()
	l.mu.Lock()
	defer l.mu.Unlock()
	return frame{kind: frameReport, term: term, duration: l.record.priorRemaining(term, l.config.Clock.Now())}
}

// observeVoters returns the current voter set and the time at which this node first observed it.
func (l *Leases) observeVoters() voterState {
	voters := l.config.Consensus.Voters()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(voters, l.voters) {
		l.voters = voters
		l.votersSince = l.config.Clock.Now()
	}
	return voterState{Voters: voters, Since: l.votersSince, Self: l.config.Self.UUID}
}

// receiveGrant handles a grant, even one of this node's own. It defers a grant for a registration that this node has
// not applied yet. Without that grant, the node would get its primary roles back before its lease. To the
// protocol, a deferred grant is a delayed message.
func (l *Leases) receiveGrant(g grant) {
	if g.Registration <= l.config.Topology.Registration() {
		l.applyGrant(g)
		return
	}
	l.mu.Lock()
	l.deferredGrant = &g
	l.mu.Unlock()
	l.applyDeferredGrant() // The node may have applied the registration since the check.
}

// applyDeferredGrant applies the deferred grant if this node has applied its registration.
func (l *Leases) applyDeferredGrant() {
	applied := l.config.Topology.Registration()
	l.mu.Lock()
	g := l.deferredGrant
	due := g != nil && g.Registration <= applied
	if due {
		l.deferredGrant = nil
	}
	l.mu.Unlock()
	if due {
		l.applyGrant(*g)
	}
}

// applyGrant applies a grant addressed to this node.
func (l *Leases) applyGrant(g grant) {
	applied := l.config.Topology.Registration()
	hadUnreportedGap := false
	l.mu.Lock()
	lease := l.holder.HandleGrant(g.Request, g.Registration, applied, g.Duration)
	if old := l.validity.Load(); lease != (Lease{}) && (old == nil || old.lease != lease) {
		l.validity.Store(newWindow(lease, l.config.Clock))
		now := l.config.Clock.Now()
		l.roundTrip = now - lease.RenewedAt
		if now < lease.Until {
			l.config.Observer.LeaseRenewed(now-lease.From, lease.Until-now)
		}
		if lease.Until-now >= l.duration/retriesPerLease && now-lease.From <= slowRoundTrip {
			l.lastTimely = now
		}
		hadUnreportedGap = old != nil && now >= old.lease.Until && l.reported.valid
	}
	l.mu.Unlock()
	l.notifyIfChanged()
	if hadUnreportedGap {
		// The expiry timer has not run yet, but a caller may have seen the gap, and waits for its end.
		l.config.Changed()
	}
}

// Run maintains this node's lease, and grants leases while the node is the leader. It returns nil after
// ctx is canceled, Config.Streams is closed, and all its goroutines have exited.
func (l *Leases) Run(ctx context.Context) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer l.silenceTimer.Stop()
	defer l.expiryTimer.Stop()
	tasks.Go(func() { l.acceptLoop(ctx, &tasks) })
	tasks.Go(func() { l.watchLeader(ctx, &tasks) })
	l.runLeader(ctx, &tasks)
	return nil
}

// acceptLoop serves each inbound stream on its own goroutine.
func (l *Leases) acceptLoop(ctx context.Context, tasks *sync.WaitGroup) {
	for {
		conn, err := l.config.Streams.Accept()
		if err != nil {
			return // the port is closed
		}
		if ctx.Err() != nil {
			_ = conn.Close()
			return
		}
		tasks.Go(func() { l.serveStream(ctx, conn) })
	}
}

// serveStream performs the handshake, then responds to pings and applies grants until the stream
// closes. It passes a reverse stream to acceptReverseStream.
func (l *Leases) serveStream(ctx context.Context, conn net.Conn) {
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_ = conn.SetDeadline(time.Now().Add(maxDialTimeout))
	in := newFrameReader(conn)
	hello, err := in.next()
	if err == nil && hello.kind == frameReverseDial {
		l.acceptReverseStream(ctx, conn, hello.node)
		return
	}
	if err != nil || hello.kind != frameHello || hello.node.UUID != l.config.Self.UUID {
		return // for example, the hello is for a node that had this address before
	}
	if l.config.AuthorizePeer(conn, l.config.Consensus.Voters()...) != nil {
		return // only a voter can be the leader
	}
	if hello.node != l.config.Self {
		_, _ = conn.Write(l.priorLeaseReport().append(nil)) // after a failure, the leader dials again
		return
	}
	reply := frame{kind: frameHello, node: l.config.Self, padded: hello.padded}
	if _, err := conn.Write(reply.append(nil)); err != nil {
		return
	}
	_ = conn.SetDeadline(time.Time{})
	_ = netutil.EnableDeadPeerDetection(conn)
	var out []byte
	for {
		f, err := in.next()
		if err != nil {
			return
		}
		switch f.kind {
		case framePing:
			pong := frame{kind: framePong, round: f.round, padded: f.padded, request: l.newRequest()}
			pong.term, pong.duration = l.acknowledgeRound(f.term, f.duration)
			l.observePing(f.term)
			out = pong.append(out[:0])
			if _, err := conn.Write(out); err != nil {
				return
			}
			if l.LeaderSilent(f.term) {
				l.config.OnLeaderSilent()
			}
		case frameGrant:
			l.receiveGrant(grant{Request: f.request, Registration: f.registration, Duration: f.duration})
		default:
			return
		}
	}
}
