package lease

import (
	"context"
	"math"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// paddingInterval is how often the leader pads its pings to detect an MTU black hole.
const paddingInterval = MaxDuration

// never is the deadline of an event that is not scheduled.
const never = time.Duration(math.MaxInt64)

// leader is the state of the granting side. See phase for its lifecycle.
type leader struct {
	mu          sync.Mutex
	granter     *granter // nil while this node is not the leader
	schedule    roundSchedule
	tuner       durationTuner
	round       uint64 // the latest round; this process never reuses a round number
	nodes       []Node
	links       map[Incarnation]*link
	reported    map[Incarnation]bool // nodes whose ended lease has been reported
	timer       *time.Timer          // wakes runLeader
	timerAt     time.Duration        // when timer fires; 0 if it must be set again
	nextRound   time.Duration        // when the next round is due
	nextExpiry  time.Duration        // earliest time at which a lease may end
	confirmedAt time.Duration        // when a quorum last confirmed a round
	paddedAt    time.Duration        // when the pings were last padded to detect an MTU black hole

	wake chan struct{} // capacity 1; wakes runLeader before its timer
}

// link is the leader's stream to one node.
type link struct {
	node   Node
	cancel context.CancelFunc
	// idle asks maintainLink for a new stream. Its capacity is 1.
	idle chan struct{}
	// Guarded by leader.mu.
	conn     net.Conn      // nil while disconnected
	lastPong time.Duration // when the last pong arrived, or when the stream was opened
}

// outgoing is a frame to write after the lock is released.
type outgoing struct {
	conn  net.Conn
	frame frame
}

// runLeader drives the rounds whenever this node is the leader. It returns when ctx is canceled.
func (l *Leases) runLeader(ctx context.Context, tasks *sync.WaitGroup) {
	defer l.stepDown()
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.config.Wake:
		case <-l.leader.wake:
		case <-l.leader.timer.C:
		}
		l.step(ctx, tasks)
		// The registration may have changed.
		l.applyDeferredGrant()
		l.notifyIfChanged()
	}
}

// armTimer sets the leader's timer to the next round or the next expiry, whichever is first. Pong
// handlers call it too, so runLeader normally wakes only once per round. The caller holds l.leader.mu.
func (l *Leases) armTimer(now time.Duration) {
	at := min(l.leader.nextRound, l.leader.nextExpiry)
	if at == l.leader.timerAt {
		return
	}
	l.leader.timerAt = at
	l.leader.timer.Reset(max(at-now, time.Millisecond))
}

// stepDown closes the leader's streams and discards the state of its term.
func (l *Leases) stepDown() {
	l.leader.mu.Lock()
	defer l.leader.mu.Unlock()
	for id, nodeLink := range l.leader.links {
		nodeLink.cancel()
		delete(l.leader.links, id)
	}
	l.leader.granter = nil
	l.leader.nodes = nil
	l.leader.reported = nil
	l.leader.timer.Stop()
}

// step applies changes of leadership and topology. On the leader it then advances the rounds, reports
// ended leases and sets the timer.
func (l *Leases) step(ctx context.Context, tasks *sync.WaitGroup) {
	term, leading := l.config.Consensus.Leading()
	if !leading {
		l.observeVoters() // followers also track when the voter set last changed
		l.stepDown()
		return
	}
	now := l.config.Clock.Now()
	nodes := l.config.Topology.Nodes()
	silentLeader := l.takeSilentLeader(now)
	l.mu.Lock()
	d := l.duration
	l.mu.Unlock()
	l.leader.mu.Lock()
	l.leader.timerAt = 0 // the timer may have fired, so armTimer must reset it
	l.leader.nextRound = never
	l.leader.nextExpiry = never
	if l.leader.phase(now) == following || l.leader.granter.term != term {
		// This node has become the leader of a new term.
		l.leader.tuner = durationTuner{duration: d, updatedAt: now}
		l.leader.granter = newGranter(term, d)
		// Continue the numbering, so that a late pong from an earlier term cannot confirm a round of
		// this term.
		l.leader.granter.round = l.leader.round
		l.leader.schedule = roundSchedule{duration: d}
		l.leader.reported = make(map[Incarnation]bool)
		l.leader.nodes = nil
		l.config.Observer.Elected()
	}
	if l.leader.nodes == nil || !slices.Equal(nodes, l.leader.nodes) {
		l.leader.nodes = nodes
		l.leader.granter.SetNodes(nodes, silentLeader, now)
		l.reconcileLinks(ctx, tasks, nodes)
		l.allowForLateness(now)
		l.leader.schedule.expedite() // a newly registered node is waiting for its lease
	}
	l.leader.mu.Unlock()
	l.advanceRounds()
	l.reportEnded()
}

// takeSilentLeader returns the UUID of the leader whose pings to this node have stopped, or "". It then forgets that
// leader, because this node now leads.
//
// That is not always Raft's previous leader. Suppose that A hangs, B wins the election, and C deposes B before B has
// sent a ping. C must end the lease of A as soon as possible, and give B the time to respond.
func (l *Leases) takeSilentLeader(now time.Duration) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	leader := l.lastPinger
	l.lastPinger = ""
	if now-l.lastPing <= l.duration/roundsPerLease {
		return ""
	}
	return leader
}

// allowForLateness keeps the leader's own delays from counting against the nodes. The leader calls it before it judges
// a lease, and before it changes the schedule. The caller holds l.leader.mu.
//
// A round that starts late renews the leases late, so the delay lengthens them as a slow response does. After a pause,
// every node also gets that time back: the leader has read no pongs, so their absence is no evidence of failure.
func (l *Leases) allowForLateness(now time.Duration) {
	if g := l.leader.granter; l.leader.phase(now) == starting {
		for id, h := range g.holders {
			if !h.responded && !h.ended && id.UUID != g.silentLeader {
				h.expiry = max(h.expiry, min(now+gracePeriod, h.graceStart+startingGrace(g.announced)))
			}
		}
	}
	lateness := l.leader.schedule.lateness(now)
	l.leader.granter.RecordLateness(lateness)
	if !l.leader.schedule.wasPaused(now) {
		return
	}
	l.leader.granter.RecordPause(lateness, now)
	l.leader.schedule.expedite()
	for _, nodeLink := range l.leader.links {
		nodeLink.lastPong = now
	}
	wakeup.Signal(l.leader.wake)
}

// advanceRounds sends the grants for confirmed rounds, starts the next round if it is due, and sets the
// timer. Both runLeader and the goroutines that read pongs call it, so a grant needs no extra wakeup.
func (l *Leases) advanceRounds() {
	for {
		l.leader.mu.Lock()
		g, round := l.leader.granter, l.leader.round
		if g == nil {
			l.leader.mu.Unlock()
			return
		}
		announcedDuration := g.announced
		l.leader.mu.Unlock()
		// The leader counts towards the quorum of a round only if it reads its own Raft term after that
		// round started. It reads the term here, without the lock. If another round starts before
		// the lock is taken again, the term was read too early for that round, so no grants are sent.
		voters := l.observeVoters()
		voters.OwnTerm, voters.PriorRemaining = l.acknowledgeRound(g.term, announcedDuration)
		l.leader.mu.Lock()
		if l.leader.granter != g {
			l.leader.mu.Unlock()
			return
		}
		l.allowForLateness(l.config.Clock.Now())
		var out []outgoing
		var ownGrant *grant
		if l.leader.round == round {
			out, ownGrant = l.grantFrames(l.confirmRounds(voters))
			l.adaptDuration(l.leader.granter.TakeMaxLatency())
		}
		now := l.config.Clock.Now()
		due := l.leader.schedule.nextDue()
		if due <= now {
			out = append(out, l.startRound()...)
		} else {
			l.leader.nextRound = due
			l.armTimer(now)
		}
		l.leader.mu.Unlock()
		if ownGrant != nil {
			l.receiveGrant(*ownGrant)
		}
		l.writeFrames(out)
		if due > now {
			return
		}
	}
}

// adaptDuration adjusts the lease duration to a latency estimate, where 0 means no sample. The caller
// holds l.leader.mu.
func (l *Leases) adaptDuration(latency time.Duration) {
	if latency == 0 {
		return
	}
	now := l.config.Clock.Now()
	d := l.leader.tuner.observe(latency, l.config.BaseDuration, now)
	l.leader.granter.SetDuration(d)
	l.leader.schedule.setDuration(d, now)
}

// grantFrames returns the frames for other nodes' grants, and this node's own grant, if any. The caller
// holds l.leader.mu.
func (l *Leases) grantFrames(grants []grant) (out []outgoing, ownGrant *grant) {
	for _, g := range grants {
		if g.To == l.config.Self {
			ownGrant = &g
		} else if nodeLink := l.leader.links[g.To]; nodeLink != nil && nodeLink.conn != nil {
			f := frame{kind: frameGrant, request: g.Request, registration: g.Registration, duration: g.Duration}
			out = append(out, outgoing{nodeLink.conn, f})
		}
	}
	return out, ownGrant
}

// startRound starts a round, requests replacements for idle streams, and returns the pings to send. The
// caller holds l.leader.mu.
func (l *Leases) startRound() []outgoing {
	// The leader requests its own lease before the round starts, so that this round can grant it.
	// newRequest must read the clock first: a request's send time must not be later than its arrival time.
	request := l.newRequest()
	now := l.config.Clock.Now()
	l.leader.granter.HandleRequest(l.config.Self, request, now)
	l.leader.round, _ = l.leader.granter.StartRound(now)
	padded := now-l.leader.paddedAt >= paddingInterval
	if padded {
		l.leader.paddedAt = now
	}
	var lastPong time.Duration // the most recent pong from any node
	for _, nodeLink := range l.leader.links {
		lastPong = max(lastPong, nodeLink.lastPong)
	}
	idleTimeout := l.streamIdleTimeout()
	if now-lastPong > idleTimeout {
		// All streams are slow, so a new one would be no faster.
		idleTimeout = fsm.ScaleToLease(silenceTimeout(MaxDuration), l.leader.tuner.duration)
	}
	// A shorter lease has more pings, which would fill the send buffer sooner.
	closeTimeout := max(idleTimeout, fsm.ScaleToLease(expiryBound(MaxDuration), l.leader.tuner.duration))
	var out []outgoing
	for _, nodeLink := range l.leader.links {
		switch {
		case nodeLink.conn == nil:
		case now-nodeLink.lastPong > closeTimeout:
			_ = nodeLink.conn.Close()
			nodeLink.conn = nil
		case now-nodeLink.lastPong > idleTimeout:
			// The stream may be dead, and TCP may take minutes to report that. It stays in use until there is a
			// new one, because under packet loss a retransmission often succeeds before a dial does.
			wakeup.Signal(nodeLink.idle)
			fallthrough
		default:
			out = append(out, l.leader.ping(nodeLink.conn, padded))
		}
	}
	l.leader.schedule.startRound(l.leader.round, len(out), now)
	return out
}

// ping returns a ping for the latest round. The caller holds leader.mu.
func (l *leader) ping(conn net.Conn, padded bool) outgoing {
	g := l.granter
	return outgoing{conn, frame{kind: framePing, term: g.term, round: l.round, duration: g.announced, padded: padded}}
}

// streamIdleTimeout returns how long a stream may carry no pong before the leader replaces it. On a
// fast network, the new stream is ready before the lease expires. The timeout grows with the round-trip
// time, because on a slow network a retransmission is quicker than a new connection. The caller holds
// l.leader.mu.
func (l *Leases) streamIdleTimeout() time.Duration {
	return silenceTimeout(l.leader.tuner.duration) + 2*l.leader.granter.quorumRTT
}

// reportEnded calls Config.Changed if a lease has newly ended, and sets the timer for the next possible
// expiry.
//
// It skips the leader's own lease. After a lease has ended, a node gets a new one only when it has been
// marked as down and has registered again. The leader never marks itself as down, so ending its own lease
// would leave it without one for the rest of its term. Its lease still expires normally, and the next
// confirmed round renews it.
func (l *Leases) reportEnded() {
	next := never
	hasChanged := false
	l.leader.mu.Lock()
	now := l.config.Clock.Now()
	if current := l.leader.phase(now); current == starting || current == granting {
		l.allowForLateness(now)
		for _, n := range l.leader.nodes {
			if n.Incarnation == l.config.Self {
				continue
			}
			s := l.leader.granter.State(n, now)
			if h := l.leader.granter.holders[n.Incarnation]; h.reportedSlow != s.Slow {
				h.reportedSlow, hasChanged = s.Slow, true
			}
			switch {
			case !s.Expired:
				next = min(next, now+s.Remaining)
				delete(l.leader.reported, n.Incarnation)
			case !l.leader.reported[n.Incarnation]:
				l.leader.reported[n.Incarnation] = true
				l.config.Observer.LeaseEnded(n.UUID)
				hasChanged = true
			}
		}
		l.leader.nextExpiry = next
		l.armTimer(now)
	}
	l.leader.mu.Unlock()
	if hasChanged {
		l.config.Changed()
	}
}

// writeFrames writes each frame to its stream, and closes a stream on error. It needs no write
// deadline, because the leader closes an idle stream long before its send buffer fills.
func (l *Leases) writeFrames(out []outgoing) {
	var buf [maxFrame]byte
	for _, o := range out {
		if _, err := o.conn.Write(o.frame.append(buf[:0])); err != nil {
			_ = o.conn.Close()
		}
	}
}

// readPongs handles the pongs of an attached stream until it fails or ctx is canceled. It then closes the stream.
func (l *Leases) readPongs(ctx context.Context, nodeLink *link, conn net.Conn) {
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	in := newFrameReader(conn)
	for {
		f, err := in.next()
		if err != nil || f.kind != framePong {
			break
		}
		l.handlePong(nodeLink, f)
	}
	l.leader.mu.Lock()
	if nodeLink.conn == conn {
		nodeLink.conn = nil
	}
	l.leader.mu.Unlock()
}

// attachStream replaces the node's stream with conn. It returns a ping, so that the node can take part
// in the current round. It returns no ping if this node is not the leader or a new round is about to start.
// connectTime is how long the stream took to open.
func (l *Leases) attachStream(nodeLink *link, conn net.Conn, connectTime time.Duration) []outgoing {
	l.leader.mu.Lock()
	defer l.leader.mu.Unlock()
	if nodeLink.conn != nil {
		_ = nodeLink.conn.Close()
	}
	nodeLink.conn = conn
	select {
	case <-nodeLink.idle: // The request was about the previous stream.
	default:
	}
	now := l.config.Clock.Now()
	nodeLink.lastPong = now
	roundIsDue := !l.leader.schedule.scheduled
	if l.leader.phase(now) == following || roundIsDue {
		return nil
	}
	l.leader.granter.RecordConnect(nodeLink.node.Incarnation, connectTime, now)
	l.adaptDuration(connectTime) // connectTime serves as a latency sample; it spans two round trips
	l.leader.schedule.addPending(now)
	return []outgoing{l.leader.ping(conn, false)}
}

// handlePong records a pong. It then advances the rounds, unless the leader is batching pongs.
func (l *Leases) handlePong(nodeLink *link, f frame) {
	l.leader.mu.Lock()
	now := l.config.Clock.Now()
	nodeLink.lastPong = now
	if g := l.leader.granter; g != nil {
		g.HandlePong(nodeLink.node.Incarnation, f.term, f.round, f.request, f.duration, now)
		g.DetectLoss(nodeLink.node.Incarnation, now)
		l.leader.schedule.recordPong(f.round)
		if f.request != 0 && g.isRunning(nodeLink.node.Incarnation) {
			l.config.Observer.LeaseRequested(nodeLink.node.UUID)
		}
	}
	batching := l.leader.schedule.shouldBatch()
	l.leader.mu.Unlock()
	if !batching {
		l.advanceRounds()
	}
}

// StateOf returns the leader's view of the lease for a node's current registration. It returns the zero
// State if this node is not the leader.
func (l *Leases) StateOf(n *topology.Node) State {
	s, _ := l.State(nodeOf(n))
	return s
}

// IsUndecided reports whether a node has not renewed its lease recently, and will either do so or lose it within about
// one lease. It is false for leases that may never end: the leader's own, and all while no quorum confirms the leader.
// A caller that waited for those could wait forever, because the quorum may need the registration of another voter.
func (l *Leases) IsUndecided(n *topology.Node) bool {
	l.leader.mu.Lock()
	current := l.leader.phase(l.config.Clock.Now())
	l.leader.mu.Unlock()
	canEnd := (current == starting || current == granting) && n.Process() != l.config.Self
	return canEnd && !l.StateOf(n).Renewing
}

// ActiveNodes returns the active nodes of a topology.
func ActiveNodes(t *topology.Topology) []Node {
	var out []Node
	for _, n := range t.ActiveNodes() {
		out = append(out, nodeOf(n))
	}
	return out
}

// nodeOf converts a topology node to a Node.
func nodeOf(n *topology.Node) Node {
	return Node{Incarnation: n.Process(), Registration: n.StateIndex, Addr: n.RaftAddr}
}

// State returns the leader's view of a node's lease for n.Registration. It ignores n.Addr. The second
// result is false if this node is not the leader. Once State has reported a lease as ended, it stays
// ended until the node registers again. The leader's own lease is never reported as ended; see
// reportEnded.
func (l *Leases) State(n Node) (State, bool) {
	now := l.config.Clock.Now()
	l.leader.mu.Lock()
	defer l.leader.mu.Unlock()
	if l.leader.phase(now) == following {
		return State{}, false
	}
	l.allowForLateness(now)
	d := l.leader.tuner.duration
	if n.Incarnation == l.config.Self {
		return State{Renewing: l.Valid(n.Registration), Remaining: expiryBound(d), Duration: d}, true
	}
	// A node that has been silent since the election may have restarted, and the quorum may need its registration.
	if h := l.leader.granter.holders[n.Incarnation]; l.leader.phase(now) == quorumLost && (h == nil || !h.inGrace) {
		return State{Remaining: d, Duration: d}, true
	}
	return l.leader.granter.State(n, now), true
}
