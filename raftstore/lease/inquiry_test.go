package lease

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestLease_Inquiry(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct {
		duration, roundTrip time.Duration
		want                Inquiry
	}{
		{400 * ms, 0, Inquiry{250 * ms, 210 * ms, 300 * ms}},
		{400 * ms, 30 * ms, Inquiry{280 * ms, 150 * ms, 330 * ms}},
		{600 * ms, 100 * ms, Inquiry{475 * ms, 400 * ms, 400 * ms}},
		{1500 * ms, 0, Inquiry{937500 * time.Microsecond, 622500 * time.Microsecond, 300 * ms}},
		{1500 * ms, 600 * ms, Inquiry{900 * ms, 1000 * ms, 550 * ms}},
		{20 * ms, 0, Inquiry{150 * ms, 150 * ms, 300 * ms}},
	} {
		l := Lease{From: time.Hour, RenewedAt: time.Hour, Until: time.Hour + test.duration - test.roundTrip}
		if got := l.inquiry(test.duration, test.roundTrip, time.Hour); got != test.want {
			t.Errorf("%+v: got %+v", test, got)
		}
	}
}

func TestLeases_NoInquiryWhileRenewalsArePunctual(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 4, 3)
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		cluster.consistently(20*testDuration, "no inquiry is due", func() bool {
			for _, node := range cluster.nodes {
				if next, _ := node.NextInquiry(node.config.Topology.Registration()); next.Wait <= 0 {
					return false
				}
			}
			return true
		})
	})
}

func TestLeases_EndRideThrough(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		node := newTestCluster(t, 1, 1).nodes[0]
		node.config.RideThrough = DefaultRideThrough
		renew := func() { node.applyGrant(grant{Request: node.newRequest(), Registration: 1, Duration: testDuration}) }
		expect := func(when string, want bool) {
			t.Helper()
			if _, needed := node.NextInquiry(1); node.AllowsWork(1) != want || needed != want {
				t.Errorf("%s: got AllowsWork %t and an inquiry %t, want %t", when, node.AllowsWork(1), needed, want)
			}
		}
		renew()
		node.EndRideThrough()
		time.Sleep(2 * testDuration)
		expect("after a call during the lease", true)
		changes := node.changes.Load()
		node.EndRideThrough()
		expect("after a call without a lease", false)
		if node.changes.Load() == changes {
			t.Error("Changed was not called")
		}
		renew()
		time.Sleep(2 * testDuration)
		expect("after the next lease", true)
	})
}
