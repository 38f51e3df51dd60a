package lease

import (
	"context"
	"math"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// never is later than anything that is due.
const never = time.Duration(math.MaxInt64)

// leader is the granting side. Its states are those of phase.
type leader struct {
	mu          sync.Mutex
	granter     *granter // nil while this node does not lead
	cycle       cycle
	lasts       duration
	round       uint64 // the newest; its numbers are never used again by this process
	nodes       []Node
	links       map[Incarnation]*link
	reported    map[Incarnation]bool // whose end was reported
	timer       *time.Timer          // has the rounds look again
	timerAt     time.Duration        // when that is; 0 for nothing that is due
	nextRound   time.Duration        // when the cycle goes on unless answers come
	nextExpiry  time.Duration        // when the next lease may be over
	confirmedAt time.Duration        // when a quorum has confirmed a round last, or this leadership began
	paddedAt    time.Duration        // when a ping had a load last

	news chan struct{} // cap 1: the rounds should look before their timer
}

// link is the stream to one node.
type link struct {
	node   Node
	cancel context.CancelFunc
	// Guarded by leader.mu.
	conn  net.Conn      // nil while it is being opened
	heard time.Duration // when the node answered last, or the stream was opened
}

// outgoing is a frame that is to be written once no lock is held.
type outgoing struct {
	conn net.Conn
	f    frame
}

// rounds leads the rounds while this node leads.
func (l *Leases) rounds(ctx context.Context, tasks *sync.WaitGroup) {
	defer l.follow()
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.c.Wake:
		case <-l.lead.news:
		case <-l.lead.timer.C:
		}
		l.step(ctx, tasks)
		l.tell() // the registration may have changed
	}
}

// armTimer sets the timer of the rounds to what is due first. Answers move it
// without waking the rounds: of a calm cycle they need to begin it only. The
// caller holds the lock.
func (l *Leases) armTimer(now time.Duration) {
	at := min(l.lead.nextRound, l.lead.nextExpiry)
	if at == l.lead.timerAt {
		return
	}
	l.lead.timerAt = at
	l.lead.timer.Reset(max(at-now, time.Millisecond))
}

// follow ends what belongs to a leadership.
func (l *Leases) follow() {
	l.lead.mu.Lock()
	defer l.lead.mu.Unlock()
	for who, k := range l.lead.links {
		k.cancel()
		delete(l.lead.links, who)
	}
	l.lead.granter, l.lead.nodes, l.lead.reported = nil, nil, nil
	l.lead.timer.Stop()
}

// step takes note of what has changed, goes on with the cycle, and sets the
// timer, unless another node leads.
func (l *Leases) step(ctx context.Context, tasks *sync.WaitGroup) {
	term, leading := l.c.Consensus.Leading()
	if !leading {
		l.electorate() // a later leadership of this node counts from its last change
		l.follow()
		return
	}
	now := l.c.Clock.Now()
	nodes, before := l.c.Topology.Nodes(), l.c.Consensus.Before()
	l.mu.Lock()
	d := l.duration
	l.mu.Unlock()
	l.lead.mu.Lock()
	l.lead.timerAt, l.lead.nextRound, l.lead.nextExpiry = 0, never, never // the timer may have run off
	if l.lead.phase(now) == following || l.lead.granter.term != term {
		l.lead.lasts = duration{d: d, since: now}
		l.lead.granter = newGranter(term, d)
		// An answer to an earlier leadership's round must not pass for one to a
		// round of this.
		l.lead.granter.round = l.lead.round
		l.lead.cycle = cycle{d: d}
		l.lead.reported, l.lead.nodes = make(map[Incarnation]bool), nil
		l.lead.confirmedAt = now
	}
	if l.lead.nodes == nil || !slices.Equal(nodes, l.lead.nodes) {
		l.lead.nodes = nodes
		l.lead.granter.SetNodes(nodes, before, now)
		l.connect(ctx, tasks, nodes)
		l.lead.cycle.hurry() // whoever has registered waits for a lease
	}
	l.allowForPause(now)
	l.lead.mu.Unlock()
	l.advance()
	l.reportEnded()
}

// allowForPause gives everybody time to be heard when this process has not listened: a
// leader that was paused must not take its own silence for theirs. The caller
// holds the lock.
func (l *Leases) allowForPause(now time.Duration) {
	if !l.lead.cycle.slept(now) {
		return
	}
	l.lead.granter.extendAll(now + l.lead.lasts.d/2)
	l.lead.cycle.hurry()
	for _, k := range l.lead.links {
		k.heard = now
	}
	wakeup.Signal(l.lead.news)
}

// advance grants what the round has confirmed, begins the next one when it is
// time, and sets the timer to when that will be. The rounds and the readers of
// answers call it, so that a calm cycle needs one timer and no other wake-up.
func (l *Leases) advance() {
	for {
		l.lead.mu.Lock()
		g, round := l.lead.granter, l.lead.round
		if g == nil {
			l.lead.mu.Unlock()
			return
		}
		d := g.next
		l.lead.mu.Unlock()
		// The leader's own voter confirms a round by what is read after it began:
		// had another begun meanwhile, this term would be too old for it.
		e := l.electorate()
		e.Own, e.Left = l.confirm(g.term, d)
		l.lead.mu.Lock()
		if l.lead.granter != g {
			l.lead.mu.Unlock()
			return
		}
		var out []outgoing
		var mine *grant
		if l.lead.round == round {
			out, mine = l.grants(l.confirmed(e))
			l.adapt(l.lead.granter.Slow())
		}
		now := l.c.Clock.Now()
		due := l.lead.cycle.due()
		if due <= now {
			out = append(out, l.ask()...)
		} else {
			l.lead.nextRound = due
			l.armTimer(now)
		}
		l.lead.mu.Unlock()
		if mine != nil {
			l.granted(mine.Request, mine.Registration, mine.Duration)
		}
		l.write(out)
		if due > now {
			return
		}
	}
}

// adapt has leases last as long as the slowness of an answer needs them to; 0 is none.
// The caller holds the lock.
func (l *Leases) adapt(slow time.Duration) {
	if slow == 0 {
		return
	}
	d := l.lead.lasts.after(slow, l.c.Shortest, l.c.Clock.Now())
	l.lead.granter.SetDuration(d)
	if d > l.lead.cycle.d {
		l.lead.cycle.hurry() // it counts once a quorum was told
	}
	l.lead.cycle.d = d
}

// grants returns the frames of grants, and this node's own. The caller holds
// the lock.
func (l *Leases) grants(grants []grant) (out []outgoing, mine *grant) {
	for _, g := range grants {
		if g.To == l.c.Self {
			mine = &g
		} else if k := l.lead.links[g.To]; k != nil && k.conn != nil {
			out = append(out, outgoing{
				k.conn, frame{kind: frameGrant, request: g.Request, registration: g.Registration, d: g.Duration},
			})
		}
	}
	return out, mine
}

// ask begins a cycle and returns its pings. The caller holds the lock.
func (l *Leases) ask() []outgoing {
	// The own request before the round: it confirms this one too. And its time
	// before that of its arrival, as with everybody's.
	request := l.request()
	now := l.c.Clock.Now()
	l.lead.granter.Ask(l.c.Self, request, now)
	l.lead.round, _ = l.lead.granter.Begin(now)
	loaded := now-l.lead.paddedAt >= Longest
	if loaded {
		l.lead.paddedAt = now
	}
	var last time.Duration // when anybody answered
	for _, k := range l.lead.links {
		last = max(last, k.heard)
	}
	silent := l.patience()
	if now-last > silent {
		silent = silentAfter(Longest) // the whole network has become slow, and the next stream would be
	}
	var out []outgoing
	for _, k := range l.lead.links {
		switch {
		case k.conn == nil:
		case now-k.heard > silent:
			// It carries nothing any more, and its kernel may take minutes to say so.
			_ = k.conn.Close()
			k.conn = nil
		default:
			out = append(out, l.lead.ping(k.conn, loaded))
		}
	}
	l.lead.cycle.ask(l.lead.round, len(out), now)
	return out
}

// ping asks a node in the newest round. The caller holds the lock.
func (l *leader) ping(conn net.Conn, loaded bool) outgoing {
	g := l.granter
	return outgoing{conn, frame{kind: framePing, term: g.term, round: l.round, d: g.next, loaded: loaded}}
}

// patience is how long a stream may carry no answer: two cycles' may be
// missing, as where trips have just become slow. Its successor is there before the lease is over. Where a trip is
// slow, to send a lost packet again is quicker than to open another stream. The
// caller holds the lock.
func (l *Leases) patience() time.Duration {
	return silentAfter(l.lead.lasts.d) + 2*l.lead.granter.trip
}

// reportEnded tells of leases that have ended since, and sets the timer to when the
// next one may. It passes over this node's own: a leader does not
// fail itself over, and never registers anew, so that an end for good would
// leave it without a lease for as long as it leads. Its lease lapses like any
// other, and the next confirmed round renews it.
func (l *Leases) reportEnded() {
	next, news := never, false
	l.lead.mu.Lock()
	now := l.c.Clock.Now()
	if is := l.lead.phase(now); is == opening || is == granting {
		for _, n := range l.lead.nodes {
			if n.Incarnation == l.c.Self {
				continue
			}
			s := l.lead.granter.State(n, now)
			switch {
			case !s.Ended:
				next = min(next, now+s.Left)
				delete(l.lead.reported, n.Incarnation)
			case !l.lead.reported[n.Incarnation]:
				l.lead.reported[n.Incarnation] = true
				news = true
			}
		}
		l.lead.nextExpiry = next
		l.armTimer(now)
	}
	l.lead.mu.Unlock()
	if news {
		l.c.Changed()
	}
}

// write writes frames, each to its own peer. None waits for one that takes nothing: before
// its buffer is full it has been silent for so long that its stream is closed.
func (l *Leases) write(out []outgoing) {
	var buf [maxFrame]byte
	for _, o := range out {
		if _, err := o.conn.Write(o.f.append(buf[:0])); err != nil {
			_ = o.conn.Close()
		}
	}
}

// read takes a node's answers until the stream ends, which took so long to open.
func (l *Leases) read(ctx context.Context, k *link, conn net.Conn, took time.Duration) {
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	l.write(l.join(k, conn, took))
	in := newReader(conn)
	for {
		f, err := in.next()
		if err != nil || f.kind != framePong {
			break
		}
		l.answer(k, f)
	}
	l.lead.mu.Lock()
	if k.conn == conn {
		k.conn = nil
	}
	l.lead.mu.Unlock()
}

// join has a node take part by a stream from now on, in the place of the one before, and
// returns the ping by which it joins the round that is under way.
func (l *Leases) join(k *link, conn net.Conn, took time.Duration) []outgoing {
	l.lead.mu.Lock()
	defer l.lead.mu.Unlock()
	if k.conn != nil {
		_ = k.conn.Close()
	}
	k.conn, k.heard = conn, l.c.Clock.Now()
	if l.lead.phase(k.heard) == following || l.lead.cycle.last == 0 {
		return nil
	}
	l.lead.granter.Reached(k.node.Incarnation, took, k.heard)
	l.adapt(took) // two trips
	l.lead.cycle.joined()
	return []outgoing{l.lead.ping(conn, false)}
}

// answer takes one answer, and goes on unless others are about to come.
func (l *Leases) answer(k *link, f frame) {
	l.lead.mu.Lock()
	now := l.c.Clock.Now()
	k.heard = now
	if g := l.lead.granter; g != nil {
		g.Answer(k.node.Incarnation, f.term, f.round, f.request, f.d, now)
		l.lead.cycle.answered(f.round)
	}
	waits := l.lead.cycle.waits()
	l.lead.mu.Unlock()
	if !waits {
		l.advance()
	}
}

// Of returns what this node, as the leader, knows of the lease of a node's recorded period
// of activity; nothing while it does not lead.
func (l *Leases) Of(n *topology.Node) State {
	s, _ := l.State(nodeOf(n))
	return s
}

// NodesOf returns the active nodes of a topology.
func NodesOf(t *topology.Topology) []Node {
	var out []Node
	for _, n := range t.Nodes {
		if n.State == topology.NodeActive {
			out = append(out, nodeOf(n))
		}
	}
	return out
}

// nodeOf returns a node as leases know it.
func nodeOf(n *topology.Node) Node {
	return Node{Incarnation: n.Run(), Registration: n.StateIndex, Addr: n.RaftAddr}
}

// State says what this node, as the leader, knows of a node's lease for its
// registration; n.Addr does not matter. It is false while this node does not
// lead. A lease that is said to have ended stays so until the node registers
// anew, whatever it answers. Of its own it never says so: see reportEnded.
func (l *Leases) State(n Node) (State, bool) {
	now := l.c.Clock.Now()
	l.lead.mu.Lock()
	defer l.lead.mu.Unlock()
	if l.lead.phase(now) == following {
		return State{}, false
	}
	l.allowForPause(now)
	if n.Incarnation == l.c.Self {
		return State{Renewing: l.Valid(n.Registration), Left: overdue(l.lead.lasts.d)}, true
	}
	if l.lead.phase(now) == doubting {
		return State{Left: l.lead.lasts.d}, true
	}
	return l.lead.granter.State(n, now), true
}
