package histories

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
)

// formFiveVoters forms a cluster whose nodes have all become voters and have learned the leases.
func (w *world) formFiveVoters() {
	w.t.Helper()
	w.form(5)
	time.Sleep(5 * time.Second) // A leader that replaces another one waits longer after a change of the voters.
}

// An isolated node is replaced as soon as a short lease expires. checkOwners verifies that it stopped serving first.
func TestMinLease_ShortLeaseSpeedsUpFailover(t *testing.T) {
	// Node 0 is the Raft leader, so its failover also includes an election.
	for isolated, timeout := range map[int]time.Duration{2: 100 * time.Millisecond, 0: 200 * time.Millisecond} {
		t.Run(nodeID(isolated), func(t *testing.T) {
			run(t, settings{partitions: 10, minLease: 60 * time.Millisecond}, func(w *world) {
				w.formFiveVoters()
				w.isolate(isolated)
				w.await(timeout, "failed over", func(*topology.Topology) bool {
					return failedOver(isolated)(w.topology(1))
				})
			})
		})
	}
}

// No timeout of the default lease remains in a failover. Node 0 is the Raft leader.
func TestMinLease_EveryWaitFollowsTheShortestLease(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		burstDelay time.Duration // the delay of the network during a burst that ends 2 s before the failure
		isolated   []int
		timeout    time.Duration
	}{
		"a follower":                {isolated: []int{2}, timeout: 30 * ms},
		"the leader":                {isolated: []int{0}, timeout: 35 * ms},
		"the leader and a follower": {isolated: []int{0, 2}, timeout: 100 * ms},
		"a follower after a burst":  {burstDelay: 40 * ms, isolated: []int{2}, timeout: 30 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, settings{partitions: 10, minLease: lease.MinDuration}, func(w *world) {
				w.formFiveVoters()
				if c.burstDelay > 0 {
					w.slowDownGradually(c.burstDelay)
					w.network.SetDelay(100*time.Microsecond, 0)
					time.Sleep(2 * time.Second)
				}
				for _, i := range c.isolated {
					w.isolate(i)
				}
				w.await(c.timeout, "failed over", func(*topology.Topology) bool {
					return !slices.ContainsFunc(c.isolated, func(i int) bool { return w.topology(1).Active(nodeID(i)) })
				})
			})
		})
	}
}

// slowDownGradually raises the delay of the network to at most limit, so slowly that the lease keeps up.
func (w *world) slowDownGradually(limit time.Duration) {
	for delay := 2500 * time.Microsecond; delay <= limit; delay *= 2 {
		w.network.SetDelay(delay, 0)
		time.Sleep(30 * delay)
	}
}

// The nodes move too far apart for their MinLease. They warn, but the cluster stays healthy.
func TestMinLease_HealthWarnsWhileTheLeaseKeepsGrowing(t *testing.T) {
	run(t, settings{partitions: 10, minLease: 100 * time.Millisecond}, func(w *world) {
		expectAfter := func(wait time.Duration, want string) {
			time.Sleep(wait)
			for _, i := range w.cluster.Running() {
				health := w.cluster.Node(i).Health()
				got := strings.Trim(fmt.Sprint(health.Problems), "[]")
				if health.Status != clusterkit.Healthy || !strings.Contains(got, want) || (got == "") != (want == "") {
					w.t.Fatalf("%s is %s and warns %q, want %q", nodeID(i), health.Status, got, want)
				}
			}
		}
		w.formFiveVoters()
		w.slowDownGradually(20 * time.Millisecond)
		expectAfter(25*time.Second, "")
		expectAfter(10*time.Second, "the lease keeps growing to 250ms instead of 100ms")
		w.network.SetDelay(100*time.Microsecond, 0)
		expectAfter(40*time.Second, "")
	})
}
