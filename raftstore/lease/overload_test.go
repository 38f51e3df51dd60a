package lease

import (
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// A burst of load reaches the nodes one after the other. What the leader learns from the first late response must
// also help the nodes whose responses are later still.
func TestGranter_LongerLeaseAppliesToSilentNodes(t *testing.T) {
	t.Parallel()
	const start, longer = 10 * time.Second, 3 * DefaultDuration
	nodes := registeredNodes(1, 2)
	g := newGranter(1, DefaultDuration)
	g.SetNodes(nil, "", 0)
	g.SetNodes(nodes, "", 0)
	round, _ := g.StartRound(start)
	g.HandlePong(nodes[0].Incarnation, 1, round, 1, 0, start)

	g.SetDuration(longer) // No quorum has confirmed it yet.
	g.HandlePong(nodes[1].Incarnation, 1, round, 1, 0, start)
	g.SetDuration(DefaultDuration)
	for i, when := range []string{"before", "after"} {
		if got := g.State(nodes[i], start).Remaining; got != expiryBound(longer) {
			t.Errorf("a node that has responded %s the increase has %v left, want %v", when, got, expiryBound(longer))
		}
	}
}

// A busy process may run its timers, and not read its sockets. The silence of one node then proves nothing.
func TestGranter_EndsNoLeaseWhileTheQuorumIsSilentToo(t *testing.T) {
	t.Parallel()
	const start, ms = 10 * time.Second, time.Millisecond
	for _, tc := range []struct {
		name        string
		rtt         time.Duration // of the other voter
		silentFrom  time.Duration // when the pongs of that voter stop
		wantExpired bool
	}{
		{name: "the quorum responds", silentFrom: time.Hour, wantExpired: true},
		{name: "the quorum is distant", rtt: 150 * ms, silentFrom: time.Hour, wantExpired: true},
		{name: "the quorum has missed one round", silentFrom: 450 * ms, wantExpired: true},
		{name: "the quorum has missed several rounds", silentFrom: 300 * ms},
	} {
		nodes := registeredNodes(1, 2, 3)
		voters := voterState{Voters: []string{uuidOf(0), uuidOf(1), uuidOf(2)}, Self: uuidOf(0), OwnTerm: 1}
		g := newGranter(1, DefaultDuration)
		g.SetNodes(nil, "", 0)
		g.SetNodes(nodes, "", 0)
		g.HandleRequest(nodes[2].Incarnation, 1, start) // That is the last sign of life from this node.
		const interval = DefaultDuration / retriesPerLease
		for elapsed := time.Duration(0); elapsed <= expiryBound(DefaultDuration); elapsed += interval {
			g.StartRound(start + elapsed)
			if elapsed >= tc.rtt && elapsed < tc.silentFrom {
				round := g.round - uint64(tc.rtt/interval)
				g.HandlePong(nodes[1].Incarnation, 1, round, round, 0, start+elapsed)
				g.Confirm(voters, start+elapsed)
			}
		}
		s := g.State(nodes[2], start+expiryBound(DefaultDuration))
		if s.Expired != tc.wantExpired || (s.Remaining == 0) != s.Expired {
			t.Errorf("%s: state = %+v, want Expired = %t, or else a time to check again", tc.name, s, tc.wantExpired)
		}
	}
}

// A leader that starts its rounds late renews the leases late, however quickly the nodes respond.
func TestLeader_LateRoundsLengthenTheLease(t *testing.T) {
	t.Parallel()
	for _, base := range []time.Duration{MinDuration, DefaultDuration} {
		bubble.Test(t, func(t *testing.T) {
			cluster := newTestClusterWithLease(t, 3, 3, base)
			leader, follower := cluster.nodes[0], cluster.nodes[1]
			hasBaseLease := func() bool { return follower.Durations().Current == base }
			cluster.run()
			cluster.elect(0, 1)
			cluster.eventually(base, "all nodes hold a lease", cluster.allValid)
			cluster.consistently(base*5/4, "a punctual leader keeps the lease", hasBaseLease)

			leader.suspended.Add(int64(base / 2)) // The timer of the next round now fires this much too late.
			cluster.eventually(base, "the lease grows", func() bool { return follower.Durations().Current >= base*3/2 })
			cluster.eventually(25*base, "the lease shrinks", hasBaseLease)
			cluster.consistently(25*base, "the decrease is not mistaken for another delay", hasBaseLease)
		})
	}
}

// A leader that has hung is late too. If it announced a long lease when it resumes, the voters would record that, and
// the next failover of a leader would wait for it.
func TestLeader_DeposedDuringAPauseAnnouncesNoLongerLease(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 3, 3)
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(testDuration/4, "all nodes hold a lease", cluster.allValid)
		cluster.nodes[1].term.Store(2)
		cluster.nodes[2].term.Store(2)
		cluster.nodes[0].suspended.Add(int64(time.Second))
		cluster.consistently(testDuration, "the lease stays short", func() bool {
			return cluster.nodes[1].Durations().Current == testDuration
		})
	})
}

// The leader may be descheduled at any point. Whatever it does next, it first allows for the unread pongs.
func TestLeader_PauseIsNoticedOnEveryPath(t *testing.T) {
	t.Parallel()
	for name, resume := range map[string]func(*Leases){
		"it starts a round":   (*Leases).advanceRounds,
		"it checks the nodes": (*Leases).reportEnded,
	} {
		bubble.Test(t, func(t *testing.T) {
			cluster := newTestCluster(t, 3, 3)
			leader := cluster.nodes[0]
			cluster.run()
			cluster.elect(0, 1)
			time.Sleep(5*testDuration + time.Millisecond) // No lease of an earlier term is left, and a round has ended.
			cluster.net.Isolate("10.0.0.3")
			time.Sleep(testDuration * 3 / 4) // The other follower has confirmed further rounds.

			leader.suspended.Add(int64(testDuration * 3 / 4))
			resume(leader.Leases)
			if s, _ := leader.State(cluster.member(2)); s.Expired {
				t.Errorf("%s: a lease has ended during the leader's pause", name)
			}
		})
	}
}

// slowStart delays the first read of a connection, as a node does that is short of CPU time.
type slowStart struct {
	net.Conn
	delay   time.Duration
	started atomic.Bool
}

func (c *slowStart) Read(p []byte) (int, error) {
	if !c.started.Swap(true) {
		time.Sleep(c.delay)
	}
	return c.Conn.Read(p)
}

// A handshake that the leader abandons has only added to the load. It therefore waits longer while the lease is longer.
func TestLeader_SlowHandshakeIsNotRepeated(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestClusterWithLease(t, 3, 3, MaxDuration)
		leader := cluster.nodes[0]
		leader.wrap = func(c net.Conn) net.Conn { return &slowStart{Conn: c, delay: 2 * dialTimeout} }
		for _, follower := range cluster.nodes[1:] {
			follower.wrap = func(c net.Conn) net.Conn { // A reverse stream would hide the leader's failure.
				_ = c.Close()
				return c
			}
		}
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(MaxDuration, "all nodes hold a lease", cluster.allValid)
		if dials := leader.dials.Load(); dials != 2 {
			t.Errorf("the leader has dialed two nodes %d times, want once each", dials)
		}
	})
}

// When the leader is overloaded, all nodes miss its pings. Their dials must not add much to its load.
func TestLeases_ReverseDialsSlowDownWithTheLease(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestClusterWithLease(t, 2, 2, MaxDuration)
		follower := cluster.nodes[1]
		cluster.nodes[0].isLeader.Store(true)
		_ = cluster.nodes[0].listener.Close() // The leader does not run, and every dial fails immediately.
		cluster.start(follower)
		time.Sleep(silenceTimeout(MaxDuration) + MaxDuration - time.Millisecond)
		if dials := follower.dials.Load(); dials != 4 {
			t.Errorf("got %d dials in one lease duration, want 4 as with the default lease", dials)
		}
	})
}

// A leader with a CPU limit is paused again and again. It must still end the lease of a node that has failed, once it
// has been running for long enough in total.
func TestLeader_RepeatedPausesDoNotPreventAFailover(t *testing.T) {
	t.Parallel()
	for name, failsAfter := range map[string]time.Duration{"before the election": 0, "later": 5 * testDuration} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				cluster := newTestCluster(t, 3, 3)
				leader := cluster.nodes[0]
				cluster.run()
				time.AfterFunc(failsAfter, func() { cluster.net.Isolate("10.0.0.3") })
				time.Sleep(time.Millisecond)
				cluster.elect(0, 1)
				time.Sleep(failsAfter)

				for range 20 { // The leader runs for a sixth of the time.
					time.Sleep(200 * time.Millisecond)
					leader.suspended.Add(int64(time.Second))
					wakeup.Signal(leader.leader.wake) // Timers that were due in a real pause fire at its end.
				}
				if s, _ := leader.State(cluster.member(2)); !s.Expired {
					t.Errorf("the lease of the failed node has not ended: %+v", s)
				}
				if s, _ := leader.State(cluster.member(1)); s.Expired {
					t.Error("the lease of the healthy node has ended")
				}
			})
		})
	}
}

// Failovers wait for the nodes that were active at an election, but not for one that has just joined.
func TestGranter_OnlyJoiningNodesHaveMoreTimeWithALongLease(t *testing.T) {
	t.Parallel()
	const start = 10 * time.Second
	nodes := registeredNodes(1, 2)
	g := newGranter(1, MaxDuration)
	g.SetNodes(nodes[:1], "", start)
	g.SetNodes(nodes, "", start)
	for i, want := range []time.Duration{expiryBound(MaxDuration), 3750 * time.Millisecond} {
		if got := g.State(nodes[i], start).Remaining; got != want {
			t.Errorf("node %d has %v to respond, want %v", i, got, want)
		}
	}
}

// A pong that was sent before the leader's pause does not show that the leader still leads.
func TestGranter_LatenessCountsOnceTheLateRoundIsConfirmed(t *testing.T) {
	t.Parallel()
	voters := voterState{Voters: []string{uuidOf(0), uuidOf(1)}, Self: uuidOf(0), OwnTerm: 1}
	g := newGranter(1, DefaultDuration)
	g.SetNodes(registeredNodes(1, 2), "", 0)
	g.StartRound(0)
	g.RecordLateness(time.Second)
	g.StartRound(time.Second)
	for i, want := range []time.Duration{0, time.Second} {
		round := uint64(i + 1)
		g.HandlePong(incarnationOf(1), 1, round, 0, 0, time.Second) // Without a request, the pong is no sample itself.
		g.Confirm(voters, time.Second)
		if got := g.TakeMaxLatency(); got != want {
			t.Errorf("after round %d, the latency is %v, want %v", round, got, want)
		}
	}
}

func TestRoundSchedule_BringingARoundForwardAddsNoLateness(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for name, change := range map[string]func(*roundSchedule, time.Duration){
		"a new stream":    (*roundSchedule).addPending,
		"a shorter lease": func(s *roundSchedule, now time.Duration) { s.setDuration(100*ms, now) },
	} {
		for now, want := range map[time.Duration]time.Duration{390 * ms: 0, 430 * ms: 30 * ms} {
			schedule := &roundSchedule{duration: 800 * ms}
			schedule.startRound(1, 0, 0) // The next round is due at 400 ms.
			change(schedule, now)
			if got := schedule.lateness(now); got != want {
				t.Errorf("%s at %v: the round is %v late, want %v", name, now, got, want)
			}
		}
	}
}

// A starting process stalls while it replays its logs. That must not cost it a short lease.
func TestGranter_StartingProcessHasTheWaitOfTheDefaultLease(t *testing.T) {
	t.Parallel()
	const registered, ms = 10 * time.Second, time.Millisecond
	for _, tc := range []struct {
		name         string
		lease        time.Duration
		firstRequest uint64
		silentAfter  time.Duration
		want         time.Duration
	}{
		{"starting", MinDuration, 1, 600 * ms, expiryBound(DefaultDuration)},
		{"almost started", MinDuration, 1, 1500 * ms, 115 * ms},
		{"started", MinDuration, 1, 1615 * ms, expiryBound(MinDuration)},
		{"returned without a restart", MinDuration, 900, 600 * ms, expiryBound(MinDuration)},
		{"starting with the default lease", DefaultDuration, 1, 600 * ms, expiryBound(DefaultDuration)},
	} {
		nodes := registeredNodes(1)
		g := newGranter(1, tc.lease)
		g.SetNodes(nil, "", 0)
		g.SetNodes(nodes, "", registered)
		g.HandleRequest(nodes[0].Incarnation, tc.firstRequest, registered)
		now := registered + tc.silentAfter
		g.HandleRequest(nodes[0].Incarnation, tc.firstRequest+1, now)
		if got := g.State(nodes[0], now).Remaining; got != tc.want {
			t.Errorf("%s: the leader waits %v, want %v", tc.name, got, tc.want)
		}
	}
}
