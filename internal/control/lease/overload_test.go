package lease

import (
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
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
