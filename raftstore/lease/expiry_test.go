package lease

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestLease_WorkDeadline(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct{ duration, rideThrough, want time.Duration }{
		{400 * ms, 3000 * ms, 3375 * ms},
		{400 * ms, 0, 375 * ms},
		{20 * ms, 3000 * ms, 2995 * ms},
		{20 * ms, 100 * ms, 300 * ms},
		{20 * ms, 0, 300 * ms},
	} {
		l := Lease{From: time.Hour, RenewedAt: time.Hour, Until: time.Hour + test.duration}
		got := l.workDeadline(test.rideThrough)
		if got-time.Hour != test.want {
			t.Errorf("%+v: the work ends after %v", test, got-time.Hour)
		}
		if got > l.Until+(topology.Straggler{RideThrough: test.rideThrough}).MaxWorkTime() {
			t.Errorf("%+v: the work outlasts the wait of its successor", test)
		}
	}
}

// When leases shrink, the last long one outlasts its first successors. They still show that the node has a quorum.
func TestHolder_ShorterGrantCountsAsARenewal(t *testing.T) {
	var h holder
	h.HandleGrant(h.Request(0), 1, 1, DefaultDuration)
	renewedAt := DefaultDuration - 2*MinDuration
	l := h.HandleGrant(h.Request(renewedAt), 1, 1, MinDuration)
	if l.Until != DefaultDuration || l.workDeadline(0) != renewedAt+topology.GapTolerance {
		t.Errorf("got the lease %+v, whose work ends at %v", l, l.workDeadline(0))
	}
}

// A gap can end before the expiry timer has run. A caller that has seen the gap must still learn of its end.
func TestLeases_ReportsTheEndOfAnUnnoticedGap(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 3, 3)
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		follower := cluster.nodes[2]
		follower.suspended.Store(int64(testDuration))
		changes := follower.changes.Load()
		if follower.hasLease() {
			t.Fatal("the lease has no gap")
		}
		cluster.eventually(testDuration, "the gap ends", follower.hasLease)
		if follower.changes.Load() == changes {
			t.Error("Changed was not called")
		}
	})
}

// After a long pause, a grant that has waited in the socket may arrive before the expiry timer has run. That grant has
// expired too, so the callers must learn that the lease has ended.
func TestLeases_ReportsAnExpiryThatAStaleGrantOvertakes(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		node := newTestCluster(t, 1, 1).nodes[0]
		node.config.RideThrough = DefaultRideThrough
		node.applyGrant(grant{Request: node.newRequest(), Registration: 1, Duration: testDuration})
		time.Sleep(testDuration / 2)
		stale := grant{Request: node.newRequest(), Registration: 1, Duration: testDuration}
		changes := node.changes.Load()
		time.Sleep(2 * testDuration) // The node does not run, so nothing handles its timer.
		node.applyGrant(stale)
		if node.hasLease() || node.changes.Load() == changes {
			t.Errorf("got the lease %v and %d calls of Changed, want false and at least 1",
				node.hasLease(), node.changes.Load()-changes)
		}
	})
}
