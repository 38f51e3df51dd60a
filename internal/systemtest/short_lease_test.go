package systemtest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
	"github.com/skshohagmiah/clusterkit/topology"
	"github.com/skshohagmiah/clusterkit/workload"
)

func withShortestLease(_ int, o *clusterkit.Options) { o.Failover.MinLease = lease.MinDuration }

// withShortestLeaseOnLeader leaves the other nodes unaware of the lease that they get, as during a rollout.
func withShortestLeaseOnLeader(i int, o *clusterkit.Options) {
	if i == 0 {
		withShortestLease(i, o)
	}
}

// runWithShortestLease runs a test on clusters in which the ride-through alone would not protect the work.
func runWithShortestLease(t *testing.T, test func(*testing.T, workCluster)) {
	for name, setting := range map[string]struct {
		rideThrough time.Duration
		lease       func(int, *clusterkit.Options)
	}{
		"no ride-through":      {-1, withShortestLease},
		"ride-through of 1 ms": {time.Millisecond, withShortestLease},
		"only on the leader":   {-1, withShortestLeaseOnLeader},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) { test(t, newWorkCluster(t, setting.rideThrough, setting.lease)) })
		})
	}
}

func TestShortLease_WorkHasTimeToStop(t *testing.T) {
	runWithShortestLease(t, func(t *testing.T, c workCluster) {
		key := c.keyOn(1)
		partition := c.partitionOf(key).ID
		c.holdLock(1, "lock")
		c.holdLock(2, "lock")
		c.openStream(1, 1)
		failed := time.Now()
		c.Partition(1)
		time.Sleep(3 * lease.MinDuration)
		if p := c.partitionOf(key); p.Primary == nodeID(1) {
			t.Fatalf("%s has not failed over within three leases", p.ID)
		}
		response, err := c.open(2, "GET /stream?key="+key, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		time.Sleep(2 * time.Second)

		c.expectSuccession("lock", "lock", failed)
		c.expectSuccession(partition, partition, failed)
		if raftState(c.Node(2)).Node(nodeID(1)).RideThrough == 0 { // Otherwise handlers may overlap.
			c.expectSuccession("stream", "stream", failed)
		}
	})
}

// interruptLeases delays all messages for several leases. No node can renew its lease then, but only the leader may
// be failed over.
// It calls inGap while node 1 has no lease.
func (c workCluster) interruptLeases(inGap func()) {
	const delay = 4 * lease.MinDuration
	c.t.Helper()
	own := c.partitionOf(c.keyOn(1))
	for _, i := range c.Running() {
		c.Delay(i, delay)
	}
	time.Sleep(2 * lease.MinDuration)
	c.Heal()
	if c.Node(1).IsPrimary(own) {
		c.t.Fatal("the lease has no gap")
	}
	inGap()
	time.Sleep(time.Second)
}

func TestShortLease_GapEndsNoWork(t *testing.T) {
	runWithShortestLease(t, func(t *testing.T, c workCluster) {
		// The gap may cost node 0 its leadership and its roles. The moves that balance them again would end work too.
		if err := c.Node(0).Admin().PauseRebalancing(t.Context(), 0, "only the gap may end work"); err != nil {
			t.Fatal(err)
		}
		c.startWork()
		began := time.Now()
		c.interruptLeases(func() {})
		if ended := c.endedSince(began); len(ended) > 0 {
			t.Errorf("the gap has ended work: %q", ended)
		}
	})
}

func TestShortLease_GapIsNoLossOfQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newWorkCluster(t, 0, withShortestLease)
		c.interruptLeases(func() {
			if health := c.Node(1).Health(); health.Status != clusterkit.Healthy {
				t.Errorf("the health in a gap is %+v", health)
			}
			if body := c.send(1, "GET /health/detailed", "").body; strings.Contains(body, "quorum") {
				t.Errorf("the detailed health in a gap is %s", body)
			}
		})
		c.Partition(1)
		time.Sleep(lease.DefaultDuration)
		if health := c.Node(1).Health(); !health.Has(topology.ProblemNoQuorum) {
			t.Errorf("the health of an isolated node is %+v", health)
		}
	})
}

// The write ends in a gap. Only the next renewal tells whether the node has been the owner all the time.
func TestShortLease_GapFailsNoWrite(t *testing.T) {
	for _, isCutOff := range []bool{false, true} {
		t.Run(fmt.Sprint("cut off: ", isCutOff), func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				c := newWorkCluster(t, 0, withShortestLease)
				result := make(chan error, 1)
				go func() {
					result <- c.Node(1).Write(t.Context(), c.keyOn(1),
						func(ctx context.Context, _ clusterkit.FencingToken) error {
							time.Sleep(2 * lease.MinDuration)
							return ctx.Err()
						})
				}()
				time.Sleep(time.Millisecond)
				var want error
				if isCutOff {
					want = clusterkit.ErrUnknown
					c.Partition(1)
				} else {
					c.interruptLeases(func() {})
				}
				if err := <-result; !errors.Is(err, want) {
					t.Errorf("Write returned %v, want %v", err, want)
				}
			})
		})
	}
}

func TestShortLease_IsolatedNodeCancelsItsWrites(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newWorkCluster(t, 0, withShortestLease)
		began := time.Now()
		err := c.Node(1).Write(t.Context(), c.keyOn(1), func(ctx context.Context, _ clusterkit.FencingToken) error {
			c.Partition(1)
			<-ctx.Done()
			return context.Cause(ctx)
		})
		if took := time.Since(began); !errors.Is(err, clusterkit.ErrUnknown) || took > lease.DefaultDuration {
			t.Errorf("Write returned %v after %v, want ErrUnknown as soon as with the default lease", err, took)
		}
	})
}

// A pause that outlasts a short lease causes a failover. The node returns, so nothing waits for its ride-through.
func TestShortLease_PauseDelaysSuccessorsOnlyBriefly(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newWorkCluster(t, 0, withShortestLease)
		partition := c.partitionOf(c.keyOn(1)).ID
		c.holdLock(1, "lock")
		c.holdLock(2, "lock")
		paused := time.Now()
		c.Delay(1, 5*lease.MinDuration)
		time.Sleep(5 * lease.MinDuration)
		c.Heal()
		time.Sleep(time.Second)
		c.expectSuccession("lock", "lock", paused)
		c.expectSuccession(partition, partition, paused)
	})
}

// A node that returns ends the wait of its successors only after its own job has returned.
func TestShortLease_ReturningNodeWaitsForItsSlowJob(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const cleanUpTime = time.Second
		c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
			workload.RunOnPrimary(ck, "work", func(ctx context.Context, _ int, _ clusterkit.FencingToken) error {
				<-ctx.Done()
				wakeup.Sleep(t.Context(), cleanUpTime)
				return nil
			})
		}, withShortestLease)
		time.Sleep(15 * time.Second) // The nodes become voters.
		c.Delay(1, 5*lease.MinDuration)
		time.Sleep(5 * lease.MinDuration)
		c.Heal()
		time.Sleep(cleanUpTime / 2)
		if stragglers := raftState(c.Node(0)).Stragglers; len(stragglers) != 1 {
			t.Errorf("got the stragglers %+v while the job cleans up, want its node", stragglers)
		}
		time.Sleep(cleanUpTime)
		if stragglers := raftState(c.Node(0)).Stragglers; len(stragglers) != 0 {
			t.Errorf("got the stragglers %+v after the job has returned", stragglers)
		}
	})
}
