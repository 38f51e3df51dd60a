package lease

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestVoterRecord_PriorRemaining(t *testing.T) {
	t.Parallel()
	const s = time.Second
	r := newVoterRecord(1 * s)
	expectExpiry := func(what string, term uint64, now, until time.Duration) {
		t.Helper()
		if got := r.priorRemaining(term, now); got != until-now {
			t.Errorf("%s: %v left, want %v", what, got, until-now)
		}
	}
	expectExpiry("a new record assumes a maximum lease", 1, 2*s, s+expiryBound(MaxDuration))
	expectExpiry("that lease has expired", 1, 5*s, 5*s)
	r.recordPing(1, MaxDuration, 5*s)
	r.recordPing(1, DefaultDuration, 5500*time.Millisecond)
	expectExpiry("the current term's leases are excluded", 1, 6*s, 6*s)
	expectExpiry("a later term waits for the longest lease, not the last", 2, 6*s, 5*s+expiryBound(MaxDuration))
	expectExpiry("a deposed leader gets the maximum", 0, 6*s, 6*s+expiryBound(MaxDuration))
	r.recordPing(3, DefaultDuration, 6*s)
	expectExpiry("a ping of the later term changes nothing", 3, 6*s, 5*s+expiryBound(MaxDuration))
	r.recordPing(2, DefaultDuration, 8*s)
	expectExpiry("a late ping of an earlier term counts", 3, 8*s, 8*s+expiryBound(DefaultDuration))
	r.recordPing(4, DefaultDuration, 11*s)
	expectExpiry("all earlier leases have expired", 4, 11*s, 11*s)
	r.recordPing(1, MaxDuration, 13*s)
	r.recordPing(5, DefaultDuration, 14*s)
	expectExpiry("the latest expiry of all earlier terms counts", 5, 14*s, 13*s+expiryBound(MaxDuration))
}

// Leases of earlier terms end when the records of a quorum allow it, but not before the voter set has
// been stable for the expiry bound of MaxDuration.
func TestGranter_BoundsPriorLeases(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	voters := []string{uuidOf(0), uuidOf(1), uuidOf(2)}
	start := 10 * time.Second
	for _, tc := range []struct {
		what     string
		ownLeft  time.Duration         // remaining time in the leader's own record
		reports  map[int]time.Duration // by node index: remaining time in that node's record
		since    time.Duration         // how long the voter set has been stable
		previous string                // the previous leader
		want     time.Duration         // time left on the lease at the start of the term
	}{
		{what: "no reports", ownLeft: 400 * ms, since: time.Hour, want: expiryBound(MaxDuration)},
		{
			what: "a node gets the grace period", ownLeft: 400 * ms, reports: map[int]time.Duration{1: 0},
			since: time.Hour, want: gracePeriod,
		},
		{
			what: "previous leader gets no grace", previous: uuidOf(0), ownLeft: 400 * ms,
			reports: map[int]time.Duration{1: 0},
			since:   time.Hour, want: 400 * ms,
		},
		{
			what: "latest expiry wins", ownLeft: 400 * ms, reports: map[int]time.Duration{1: 1400 * ms},
			since: time.Hour, want: 1400 * ms,
		},
		{
			what: "reports beyond the quorum count", ownLeft: 400 * ms,
			reports: map[int]time.Duration{1: 0, 2: 1500 * ms},
			since:   time.Hour, want: 1500 * ms,
		},
		{
			what: "voter set just changed", ownLeft: 400 * ms, reports: map[int]time.Duration{1: 0}, since: 50 * ms,
			want: expiryBound(MaxDuration) - 50*ms,
		},
		{
			what: "non-voter reports are ignored", ownLeft: 400 * ms, reports: map[int]time.Duration{3: 0},
			since: time.Hour, want: expiryBound(MaxDuration),
		},
	} {
		g := newGranter(7, DefaultDuration)
		g.SetNodes(registeredNodes(1), tc.previous, start)
		g.StartRound(start)
		for i, left := range tc.reports {
			g.HandlePong(incarnationOf(i), 7, 0, 0, left, start)
			g.HandlePong(incarnationOf(i), 6, 0, 0, 0, start) // a pong from another term is not a report
		}
		g.Confirm(voterState{
			Voters: voters, Since: start - tc.since, Self: uuidOf(0), OwnTerm: 7, PriorRemaining: tc.ownLeft,
		}, start)
		if s := g.State(registeredNodes(1)[0], start); s.Remaining != tc.want || s.Expired {
			t.Errorf("%s: Remaining = %v, want %v", tc.what, s.Remaining, tc.want)
		}
		// A node that registers in this term holds no lease from an earlier term.
		g.SetNodes(registeredNodes(9), "", start)
		if s := g.State(registeredNodes(9)[0], start); s.Remaining != expiryBound(MaxDuration) {
			t.Errorf("%s: after a new registration, Remaining = %v, want %v",
				tc.what, s.Remaining, expiryBound(MaxDuration))
		}
	}
}

// The grace period is for a node that has not responded yet. A pong without a request is a response too.
func TestGranter_ResponseEndsGracePeriod(t *testing.T) {
	t.Parallel()
	const start, ms = 10 * time.Second, time.Millisecond
	for _, tc := range []struct {
		what            string
		priorRemaining  time.Duration   // how long a lease of an earlier term may last
		registeredLater bool            // the node has registered in this term
		pongs           []time.Duration // when pongs without a request arrive, counted from the election
		want            time.Duration   // when the lease ends, counted from the election
	}{
		{what: "no response", want: gracePeriod},
		{what: "one response", pongs: []time.Duration{3 * ms}, want: 3*ms + expiryBound(DefaultDuration)},
		{
			what: "later responses add no time", pongs: []time.Duration{3 * ms, 203 * ms, 403 * ms},
			want: 3*ms + expiryBound(DefaultDuration),
		},
		{what: "a late response adds no time", pongs: []time.Duration{900 * ms}, want: gracePeriod},
		{what: "an earlier lease still runs", priorRemaining: 800 * ms, pongs: []time.Duration{3 * ms}, want: 800 * ms},
		{
			what: "a returning node keeps its time to catch up", registeredLater: true,
			pongs: []time.Duration{3 * ms}, want: expiryBound(MaxDuration),
		},
	} {
		g := newGranter(7, DefaultDuration)
		nodes := registeredNodes(1)
		g.SetNodes(nodes, "", start)
		g.StartRound(start)
		g.Confirm(voterState{
			Voters: []string{uuidOf(1)}, Since: start - time.Hour, Self: uuidOf(1), OwnTerm: 7,
			PriorRemaining: tc.priorRemaining,
		}, start)
		if tc.registeredLater {
			nodes = registeredNodes(9)
			g.SetNodes(nodes, "", start)
		}
		elapsed := time.Duration(0)
		for _, elapsed = range tc.pongs {
			g.HandlePong(nodes[0].Incarnation, 7, 1, 0, 0, start+elapsed)
		}
		if got := elapsed + g.State(nodes[0], start+elapsed).Remaining; got != tc.want {
			t.Errorf("%s: the lease ends after %v, want %v", tc.what, got, tc.want)
		}
	}
}

// A new leader learns from the voters when a silent leader's lease expires. It waits neither for a full
// lease from its own election nor for the grace period.
func TestLeader_EndsSilentPredecessorsLeaseEarly(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 5, 5)
		cluster.run()
		time.Sleep(10 * time.Second) // let the voter set become stable
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		time.Sleep(3 * testDuration)
		cluster.net.Isolate("10.0.0.1")
		isolatedAt := time.Now()
		time.Sleep(testDuration * 5 / 8)
		for _, node := range cluster.nodes[1:] {
			node.term.Store(2)
		}
		cluster.nodes[2].isLeader.Store(true)
		cluster.wakeAll()
		ended := func() bool {
			s, leading := cluster.nodes[2].State(cluster.member(0))
			if leading && s.Expired && cluster.nodes[0].hasLease() {
				t.Fatal("lease reported as ended while its holder considers it valid")
			}
			return leading && s.Expired
		}
		cluster.eventually(3*time.Second, "the old leader's lease ends", ended)
		if took := time.Since(isolatedAt); took > expiryBound(testDuration)+5*time.Millisecond {
			t.Errorf("lease ended %v after the isolation, want within the expiry bound", took)
		}
		for i := 1; i < 5; i++ {
			if s, _ := cluster.nodes[2].State(cluster.member(i)); s.Expired || !cluster.nodes[i].hasLease() {
				t.Errorf("responsive node %d lost its lease: state = %+v", i, s)
			}
		}
	})
}

// After a restart of all nodes, the wait for the old leases runs from the start of the voters. It runs
// from the election if the leader cannot get reports from a quorum in its own term.
func TestLeader_CountsFromRestartOfVoters(t *testing.T) {
	t.Parallel()
	const electedAfter = 500 * time.Millisecond
	fromStart := expiryBound(MaxDuration) - electedAfter
	for _, test := range []struct {
		name    string
		prepare func(follower *testNode)
		want    time.Duration
	}{
		{"reports", func(*testNode) {}, fromStart},
		{"reports from an earlier term", func(n *testNode) { n.term.Store(1) }, expiryBound(MaxDuration)},
		{"no reports", func(n *testNode) { _ = n.listener.Close() }, expiryBound(MaxDuration)},
	} {
		t.Run(test.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				cluster := newTestCluster(t, 3, 3)
				for i, node := range cluster.nodes {
					cluster.active[i].Number = 0 // the topology lists an earlier incarnation
					node.registration.Store(0)
					node.term.Store(2)
				}
				cluster.run()
				time.Sleep(electedAfter)
				test.prepare(cluster.nodes[1])
				test.prepare(cluster.nodes[2])
				leader := cluster.nodes[0]
				leader.isLeader.Store(true)
				cluster.wakeAll()
				took := cluster.eventually(time.Minute, "the old lease has ended", func() bool {
					state, _ := leader.State(cluster.member(1))
					return state.Expired
				})
				if took < test.want || took > test.want+5*time.Millisecond {
					t.Errorf("the lease ended %v after the election, want %v", took, test.want)
				}
			})
		})
	}
}

// The leader hangs, and its successor is deposed before it has sent a ping. That successor is slow, but healthy.
func TestLeader_GivesADeposedSuccessorTimeToRespond(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 5, 5)
		cluster.run()
		time.Sleep(10 * time.Second) // let the voter set become stable
		cluster.elect(0, 1)
		time.Sleep(3 * testDuration)
		cluster.net.Isolate("10.0.0.1")
		cluster.net.SetSendDelay("10.0.0.2", 100*time.Millisecond)
		time.Sleep(2 * testDuration)
		for _, node := range cluster.nodes[1:] {
			node.term.Store(3)
		}
		cluster.nodes[2].isLeader.Store(true)
		cluster.wakeAll()
		cluster.eventually(50*time.Millisecond, "the hung leader's lease ends", func() bool {
			s, _ := cluster.nodes[2].State(cluster.member(0))
			return s.Expired
		})
		cluster.eventually(time.Second, "the deposed successor has a lease", cluster.nodes[1].hasLease)
	})
}

// The grace period shrinks with the lease, and grows back with it while the new leader is slow to connect.
func TestGranter_GracePeriodFollowsTheLease(t *testing.T) {
	t.Parallel()
	const start, ms = 10 * time.Second, time.Millisecond
	nodes := registeredNodes(1, 2)
	g := newGranter(7, MinDuration)
	g.SetNodes(nodes, uuidOf(0), start)
	g.Confirm(voterState{Voters: []string{uuidOf(2)}, Since: start - time.Hour, Self: uuidOf(2), OwnTerm: 7,
		PriorRemaining: ms}, start)
	for _, c := range []struct{ lease, want time.Duration }{
		{MinDuration, 50 * ms}, {100 * ms, 250 * ms}, {MinDuration, 250 * ms}, {MaxDuration, time.Second},
	} {
		g.SetDuration(c.lease)
		if got := g.State(nodes[1], start).Remaining; got != c.want {
			t.Errorf("with a lease of %v, a node has %v to respond, want %v", c.lease, got, c.want)
		}
		if got := g.State(nodes[0], start).Remaining; got != ms {
			t.Errorf("with a lease of %v, the silent leader has %v, want only the rest of its lease", c.lease, got)
		}
	}
}
