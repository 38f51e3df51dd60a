package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/control/lease"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// withFiveNodes runs test on a settled cluster of five nodes with the given MinLease.
func withFiveNodes(t *testing.T, minLease time.Duration, test func(w *World) error) {
	dir := ramDir(t)
	bubble.Test(t, func(t *testing.T) {
		w := New(dir, 1, 10, 3, newLogger())
		w.minLease = minLease
		var err error
		for i := range 5 {
			err = errors.Join(err, w.Start(i+1))
		}
		err = errors.Join(err, w.Await(time.Minute, "settled", w.Settled))
		if err == nil {
			time.Sleep(5 * time.Second) // virtual time for all nodes to become voters and learn the leases
			err = test(w)
		}
		if err := errors.Join(err, w.Close()); err != nil {
			t.Error(err)
		}
	})
}

// TestRestart_CatchesUpAfterLongDowntime checks that a restarted node has the current topology within
// a second, however long it was down.
func TestRestart_CatchesUpAfterLongDowntime(t *testing.T) {
	withFiveNodes(t, 0, func(w *World) error {
		for i, downtime := range []time.Duration{25 * time.Second, 40 * time.Second, 55 * time.Second} {
			if err := w.Crash(i + 2); err != nil {
				return err
			}
			w.WaitCrashed()
			time.Sleep(downtime)
			before, began := w.Topology(1).Version, time.Now()
			caughtUp := func(t *topology.Topology) bool { return t.Version > before && t.Active(NodeID(i+2)) }
			err := errors.Join(w.Start(i+2), w.Await(time.Second, "active again", caughtUp))
			if took := time.Since(began); took > time.Second {
				return fmt.Errorf("catching up after %v of downtime took %v, want at most 1s", downtime, took)
			}
			if err := errors.Join(err, w.Await(time.Minute, "settled", w.Settled)); err != nil {
				return err
			}
		}
		return nil
	})
}

// TestRestart_AllNodesServeOnceRegistered checks that after a restart of all nodes, no timer delays the
// choice of the primaries.
func TestRestart_AllNodesServeOnceRegistered(t *testing.T) {
	withFiveNodes(t, 0, func(w *World) error {
		nodes := w.Running()
		for _, i := range nodes {
			if err := w.Crash(i); err != nil {
				return err
			}
		}
		w.WaitCrashed()
		// Start returns when the node has registered.
		return errors.Join(startTogether(w, nodes), w.Await(100*time.Millisecond, "served", w.AllServed))
	})
}

// startTogether starts the nodes concurrently.
func startTogether(w *World, nodes []int) error {
	errs := make([]error, len(nodes))
	var starts sync.WaitGroup
	for k, i := range nodes {
		starts.Go(func() { errs[k] = w.Start(i) })
	}
	starts.Wait()
	return errors.Join(errs...)
}

// TestMinLease_ShortLeaseSpeedsUpFailover checks that an isolated node is replaced as soon as a short
// lease expires. The world's ownership check verifies that the node stopped serving first.
func TestMinLease_ShortLeaseSpeedsUpFailover(t *testing.T) {
	// Node 1 is the Raft leader, so its failover also includes an election.
	for isolated, timeout := range map[int]time.Duration{3: 100 * time.Millisecond, 1: 200 * time.Millisecond} {
		withFiveNodes(t, 60*time.Millisecond, func(w *World) error {
			w.Net.Isolate(nodeIP(isolated))
			defer w.Net.Heal()
			return w.Await(timeout, "failed over from "+NodeID(isolated), func(*topology.Topology) bool {
				return failedOver(w.Topology(2), NodeID(isolated))
			})
		})
	}
}

// TestMinLease_EveryWaitFollowsTheShortestLease checks that no timeout of the default lease remains in a failover.
// Node 1 is the Raft leader.
func TestMinLease_EveryWaitFollowsTheShortestLease(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		burstDelay time.Duration // the delay of the network during a burst that ends 2 s before the failure
		isolated   []int
		timeout    time.Duration
	}{
		"a follower":                {isolated: []int{3}, timeout: 30 * ms},
		"the leader":                {isolated: []int{1}, timeout: 35 * ms},
		"the leader and a follower": {isolated: []int{1, 3}, timeout: 100 * ms},
		"a follower after a burst":  {burstDelay: 40 * ms, isolated: []int{3}, timeout: 30 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withFiveNodes(t, lease.MinDuration, func(w *World) error {
				if c.burstDelay > 0 {
					slowDownGradually(w, c.burstDelay)
					w.Net.SetDelay(100*time.Microsecond, 0)
					time.Sleep(2 * time.Second)
				}
				for _, i := range c.isolated {
					w.Isolate(i)
				}
				defer w.Heal()
				return w.Await(c.timeout, "failed over", func(*topology.Topology) bool {
					return !slices.ContainsFunc(c.isolated, func(i int) bool { return w.Topology(2).Active(NodeID(i)) })
				})
			})
		})
	}
}

// slowDownGradually raises the delay of the network to at most limit, so slowly that the lease keeps up.
func slowDownGradually(w *World, limit time.Duration) {
	for delay := 2500 * time.Microsecond; delay <= limit; delay *= 2 {
		w.Net.SetDelay(delay, 0)
		time.Sleep(30 * delay)
	}
}

// TestMinLease_HealthWarnsWhileTheLeaseKeepsGrowing moves the nodes too far apart for their MinLease. They warn, but
// the cluster stays healthy.
func TestMinLease_HealthWarnsWhileTheLeaseKeepsGrowing(t *testing.T) {
	t.Parallel()
	withFiveNodes(t, 100*time.Millisecond, func(w *World) error {
		expectAfter := func(wait time.Duration, want string) error {
			time.Sleep(wait)
			for _, i := range w.Running() {
				health := w.nodes[i].Kit.Health()
				got := strings.Join(health.Warnings, "")
				if health.Status != clusterkit.Healthy || !strings.Contains(got, want) || (got == "") != (want == "") {
					return fmt.Errorf("%s is %s and warns %q, want %q", NodeID(i), health.Status, got, want)
				}
			}
			return nil
		}
		slowDownGradually(w, 20*time.Millisecond)
		early := expectAfter(25*time.Second, "")
		lasting := expectAfter(10*time.Second, "the lease keeps growing to 250ms instead of 100ms")
		w.Net.SetDelay(100*time.Microsecond, 0)
		return errors.Join(early, lasting, expectAfter(40*time.Second, ""))
	})
}
