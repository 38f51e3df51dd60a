package lease

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// Rounds are half a lease duration apart while all nodes respond, and an eighth while a pong is
// missing.
func TestRoundSchedule_NextDue(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	schedule := &roundSchedule{duration: 800 * ms}
	expect := func(what string, want time.Duration) {
		t.Helper()
		if due := schedule.nextDue(); due != want {
			t.Errorf("%s: next round due at %v, want %v", what, due, want)
		}
	}
	expect("before the first round", 0)
	schedule.startRound(1, 2, ms)
	expect("no pongs", 101*ms)
	schedule.recordPong(1)
	expect("one pong missing", 101*ms)
	schedule.recordPong(1)
	expect("all pongs received", 401*ms)
	schedule.addPending(2 * ms)
	expect("one more node pinged", 101*ms)
	schedule.startRound(2, 1, 101*ms)
	schedule.recordPong(1)
	expect("pong for an earlier round", 201*ms)
	if schedule.wasPaused(201*ms) || !schedule.wasPaused(500*ms) {
		t.Error("wasPaused: want false for a punctual round and true for a late one")
	}
	schedule.recordPong(2)
	for _, step := range []struct {
		what      string
		do        func()
		wantBatch bool
	}{
		{"previous round complete", func() { schedule.startRound(3, 2, 600*ms) }, true},
		{"one pong missing", func() { schedule.recordPong(3) }, true},
		{"all pongs received", func() { schedule.recordPong(3) }, false},
		{"previous round incomplete", func() {
			schedule.startRound(4, 1, 900*ms)
			schedule.startRound(5, 1, 1000*ms)
		}, false},
	} {
		step.do()
		if schedule.shouldBatch() != step.wantBatch {
			t.Errorf("%s: shouldBatch = %v, want %v", step.what, schedule.shouldBatch(), step.wantBatch)
		}
	}
	schedule.expedite()
	expect("after expedite", 0)
}

// When the round-trip time exceeds the interval between rounds, the rounds overlap and each one renews
// all leases.
func TestRounds_OverlapUnderHighLatency(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	const roundTrip = 400 * ms
	voters := []string{uuidOf(0), uuidOf(1), uuidOf(2)}
	g, schedule := newGranter(1, MaxDuration), &roundSchedule{duration: MaxDuration}
	g.SetNodes(registeredNodes(1, 2, 3), "", 0)
	roundStarts := make(map[uint64]time.Duration)
	var number uint64
	var lastGrantAt time.Duration
	for now := ms; now < 5*time.Second; now += ms {
		for round, at := range roundStarts {
			if now != at+roundTrip {
				continue
			}
			number++
			for _, i := range []int{1, 2} {
				g.HandlePong(incarnationOf(i), 1, round, number, 0, now)
				schedule.recordPong(round)
			}
			if len(g.Confirm(voterState{Voters: voters, Self: uuidOf(0), OwnTerm: 1}, now)) == 2 {
				lastGrantAt = now
			}
		}
		if schedule.nextDue() <= now {
			round, _ := g.StartRound(now)
			schedule.startRound(round, 2, now)
			roundStarts[round] = now
		}
		if now > 2*roundTrip+MaxDuration/retriesPerLease && now-lastGrantAt > MaxDuration/retriesPerLease {
			t.Fatalf("at %v: no grants since %v", now, lastGrantAt)
		}
	}
}

// hookedConsensus is a Consensus that runs a callback once, right after Term has read the term.
type hookedConsensus struct {
	Consensus
	afterTerm func()
}

func (h *hookedConsensus) Term() uint64 {
	term := h.Consensus.Term()
	if f := h.afterTerm; f != nil {
		h.afterTerm = nil
		f()
	}
	return term
}

// The leader's own voter must not confirm a round that started after its term was read. In this test
// the leader moves to a higher term between the two events.
func TestLeader_StaleOwnTermConfirmsNothing(t *testing.T) {
	t.Parallel()
	cluster := newTestCluster(t, 3, 3)
	leader := cluster.nodes[0]
	h := &hookedConsensus{Consensus: leader}
	leader.config.Consensus = h
	l := leader.Leases
	startRound := func() {
		l.leader.mu.Lock()
		defer l.leader.mu.Unlock()
		l.startRound()
	}
	l.leader.granter, l.leader.schedule = newGranter(1, testDuration), roundSchedule{duration: testDuration}
	l.leader.granter.SetNodes(cluster.active, "", leader.Now())
	startRound()
	h.afterTerm = func() {
		leader.term.Store(2)
		l.leader.granter.HandlePong(cluster.nodes[1].id, 1, 0, 1, 0, leader.Now()) // delivers a lease request
		startRound()
		l.leader.granter.HandlePong(cluster.nodes[2].id, 1, l.leader.round, 0, 0, leader.Now())
	}
	l.advanceRounds()
	if r := l.leader.granter.holders[cluster.nodes[1].id]; r.lastRequest.number != 1 || r.grantedRound != 0 {
		t.Errorf("holder state = %+v, want a request but no grant, because the term was read before the round", *r)
	}
	l.advanceRounds()
	if !l.leader.granter.deposed {
		t.Error("leader is not deposed after reading its higher term")
	}
}

// Round numbers increase across the terms of one node, so a pong from an earlier term confirms nothing.
func TestRounds_NumbersAreNotReused(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 3, 3)
		cluster.run()
		previousRound := uint64(0)
		for term := uint64(1); term < 5; term++ {
			cluster.elect(0, term)
			cluster.eventually(time.Second, "all nodes hold a lease of this term", func() bool {
				l := &cluster.nodes[0].leader
				l.mu.Lock()
				defer l.mu.Unlock()
				return cluster.allValid() && l.granter.term == term && l.granter.confirmed == l.granter.round
			})
			cluster.nodes[0].leader.mu.Lock()
			round := cluster.nodes[0].leader.granter.round
			cluster.nodes[0].leader.mu.Unlock()
			if round <= previousRound {
				t.Fatalf("term %d: round %d after round %d", term, round, previousRound)
			}
			previousRound = round
		}
	})
}

// A leader that was paused for longer than a lease gives the nodes time to respond before it reports
// their leases as ended.
func TestLeader_PauseEndsNoLease(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 3, 3)
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		cluster.nodes[0].suspended.Store(int64(time.Hour))
		if cluster.nodes[0].hasLease() {
			t.Error("leader's lease is valid after a suspend of one hour")
		}
		for i := range cluster.nodes {
			if s, ok := cluster.nodes[0].State(cluster.member(i)); !ok || s.Expired || s.Remaining <= 0 {
				t.Errorf("node %d right after the pause: state = %+v, want time left", i, s)
			}
		}
		cluster.eventually(50*time.Millisecond, "all nodes hold a lease again", cluster.allValid)
		cluster.consistently(testDuration, "all nodes keep their leases", func() bool {
			s, _ := cluster.nodes[0].State(cluster.member(0))
			return cluster.allValid() && !s.Expired
		})
		// The leader still detects a node that has really failed.
		cluster.net.Isolate("10.0.0.3")
		cluster.nodes[0].suspended.Add(int64(time.Hour))
		cluster.eventually(gracePeriod+testDuration, "the isolated node's lease ends", func() bool {
			s, _ := cluster.nodes[0].State(cluster.member(2))
			return s.Expired
		})
	})
}

// A node that stops reading its stream loses its lease, and the other nodes keep theirs. The leader writes
// without a deadline, so it must close the stream before the send buffer fills.
func TestLeader_HungPeerDoesNotBlockOthers(t *testing.T) {
	t.Parallel()
	testHungPeer(t, DefaultDuration)
	testHungPeer(t, MinDuration)
}

func testHungPeer(t *testing.T, base time.Duration) {
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestClusterWithLease(t, 4, 3, base)
		var hang, blocked atomic.Bool
		cluster.nodes[0].wrap = func(c net.Conn) net.Conn {
			if c.RemoteAddr().(*net.TCPAddr).IP.String() != "10.0.0.4" {
				return c
			}
			return newStalledConn(c, &hang, &blocked)
		}
		cluster.nodes[3].wrap = func(c net.Conn) net.Conn { return newStalledConn(c, &hang, &blocked) }
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		hang.Store(true)
		cluster.net.Isolate("10.0.0.4") // a hung host does not close its end of the stream either
		// In this time, the pings would fill the send buffer several times.
		cluster.consistently(75*base, "the other nodes keep their leases", func() bool {
			return cluster.nodes[0].hasLease() && cluster.nodes[1].hasLease() && cluster.nodes[2].hasLease()
		})
		if cluster.nodes[3].hasLease() {
			t.Error("the hung node still has a lease")
		}
		if blocked.Load() {
			t.Error("a write blocked, want the stream closed before its send buffer fills")
		}
	})
}

// sendBufferSize is the size of a stalledConn's send buffer, in bytes. Linux's default is four times as large.
const sendBufferSize = 4 << 10

// stalledConn simulates a TCP stream whose peer stops reading when hang is set. Writes then fill the send
// buffer and never arrive. Once the buffer is full, Write blocks until the stream is closed.
type stalledConn struct {
	net.Conn
	hang      *atomic.Bool
	blocked   *atomic.Bool // set when a Write blocks
	buffered  atomic.Int64 // bytes written since hang was set
	closed    chan struct{}
	closeOnce sync.Once
}

func newStalledConn(c net.Conn, hang, blocked *atomic.Bool) *stalledConn {
	return &stalledConn{Conn: c, hang: hang, blocked: blocked, closed: make(chan struct{})}
}

func (c *stalledConn) Write(b []byte) (int, error) {
	if !c.hang.Load() {
		return c.Conn.Write(b)
	}
	if c.buffered.Add(int64(len(b))) <= sendBufferSize {
		return len(b), nil
	}
	c.blocked.Store(true)
	<-c.closed
	return 0, net.ErrClosed
}

func (c *stalledConn) Close() error {
	c.closeOnce.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// countingConn counts the writes to a stream.
type countingConn struct {
	net.Conn
	n *atomic.Int64
}

func (c countingConn) Write(b []byte) (int, error) {
	c.n.Add(1)
	return c.Conn.Write(b)
}

// In the steady state, each round sends every other node one ping and one grant.
func TestLeader_TwoFramesPerNodePerRound(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 5, 3)
		var sent atomic.Int64
		cluster.nodes[0].wrap = func(c net.Conn) net.Conn { return countingConn{c, &sent} }
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		time.Sleep(time.Second)
		before := sent.Load()
		time.Sleep(10 * testDuration)
		const perRound = 4 + 4 // a ping and a grant for each of the four other nodes
		const want = 10 * roundsPerLease * perRound
		if n := sent.Load() - before; n > want+perRound || n < want-perRound {
			t.Errorf("sent %d frames in %d rounds, want %d per round", n, 10*roundsPerLease, perRound)
		}
	})
}

// Options.Clock counts from an arbitrary instant, so 0 is a valid time.
func TestRoundSchedule_RoundMayStartAtZero(t *testing.T) {
	t.Parallel()
	schedule := &roundSchedule{duration: 800 * time.Millisecond}
	schedule.startRound(1, 0, 0)
	if due := schedule.nextDue(); due != 400*time.Millisecond {
		t.Errorf("the next round is due at %v, want 400ms", due)
	}
	if !schedule.wasPaused(time.Second) {
		t.Error("wasPaused = false for a late round")
	}
}
