package systemtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// onePartition is a cluster of three nodes with one partition, whose copies take a minute once it has formed.
type onePartition struct {
	*clustertest.Cluster[*clusterkit.ClusterKit]
	primary   *clusterkit.ClusterKit
	followers []int
	copyTime  atomic.Int64 // a time.Duration
}

func newOnePartition(t *testing.T, options ...clustertest.Option) *onePartition {
	return newDeclaredPartition(t, func(*clusterkit.ClusterKit) {}, options...)
}

// newDeclaredPartition is like newOnePartition, and calls declare before each start of a node.
func newDeclaredPartition(
	t *testing.T, declare func(*clusterkit.ClusterKit), options ...clustertest.Option,
) *onePartition {
	c, formed := new(onePartition), time.Now().Add(15*time.Second)
	c.copyTime.Store(int64(time.Minute))
	setup := func(ck *clusterkit.ClusterKit) *clusterkit.ClusterKit {
		ck.OnTransition(func(ctx context.Context, tr clusterkit.Transition) error {
			if tr.After == clusterkit.RoleLearner && !time.Now().Before(formed) {
				wakeup.Sleep(ctx, time.Duration(c.copyTime.Load()))
			}
			return nil
		})
		declare(ck)
		return ck
	}
	options = append(options, func(_ int, o *clusterkit.Options) { o.Config.PartitionCount = 1 })
	c.Cluster = clustertest.NewCluster(t, 3, setup, options...)
	time.Sleep(time.Until(formed))
	for i := range 3 {
		if c.Node(0).Snapshot().Partitions[0].Primary == nodeID(i) {
			c.primary = c.Node(i)
		} else {
			c.followers = append(c.followers, i)
		}
	}
	return c
}

func (c *onePartition) inSync() int { return c.primary.Snapshot().Partitions[0].InSync() }

// receiver is the behavior of one follower's store.
type receiver func(context.Context) error

func takes(d time.Duration) receiver {
	return func(ctx context.Context) error {
		wakeup.Sleep(ctx, d)
		return ctx.Err()
	}
}

func refuses(context.Context) error { return errStoreRefuses }

func (c *onePartition) write(ctx context.Context, first, second receiver) error {
	return c.primary.Write(ctx, "key", func(ctx context.Context, token clusterkit.FencingToken) error {
		return c.primary.Replicate(ctx, token, func(ctx context.Context, to clusterkit.Node) error {
			if to.ID == nodeID(c.followers[0]) {
				return first(ctx)
			}
			return second(ctx)
		})
	})
}

// wantOnlyOutcome checks that err matches one outcome and no other, or is nil if want is.
func wantOnlyOutcome(t *testing.T, err, want error) {
	t.Helper()
	outcomes := []error{
		clusterkit.ErrUnknown, clusterkit.ErrUnavailable, clusterkit.ErrNotPrimary, clusterkit.ErrConflict,
		clusterkit.ErrInvalid,
	}
	matchesToo := func(other error) bool { return errors.Is(err, other) && !errors.Is(want, other) }
	if !errors.Is(err, want) || slices.ContainsFunc(outcomes, matchesToo) {
		t.Errorf("got the error %v, want only %v", err, want)
	}
}

func TestReplicate_Outcomes(t *testing.T) {
	fast, hangs := takes(time.Millisecond), takes(time.Hour)
	for name, tc := range map[string]struct {
		first, second receiver
		err           error
		inSync        int
		duration      time.Duration
	}{
		"both are equally slow": {takes(4 * time.Second), takes(4 * time.Second), nil, 3, 4 * time.Second},
		"one pauses":            {fast, takes(2 * time.Second), nil, 3, 2 * time.Second},
		"one refuses":           {fast, refuses, nil, 2, 0},
		"one panics":            {fast, func(context.Context) error { panic("a bug") }, nil, 2, 0},
		"one hangs":             {fast, hangs, nil, 2, 3 * time.Second},
		"the last one is slow":  {refuses, takes(4 * time.Second), nil, 2, 4 * time.Second},
		"both refuse":           {refuses, refuses, clusterkit.ErrUnknown, 3, 0},
		"both hang":             {hangs, hangs, clusterkit.ErrUnknown, 3, 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newOnePartition(t)
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond) // The client hangs up.
				defer cancel()
				started := time.Now()
				wantOnlyOutcome(t, c.write(ctx, tc.first, tc.second), tc.err)
				if took := time.Since(started); c.inSync() != tc.inSync || took.Truncate(time.Second/4) != tc.duration {
					t.Errorf("%d are in sync after %v, want %d after %v", c.inSync(), took, tc.inSync, tc.duration)
				}
			})
		})
	}
}

func TestReplicate_SlownessKeepsASecondZone(t *testing.T) {
	for zones, want := range map[int]int{1: 2, 2: 3, 3: 2} {
		bubble.Test(t, func(t *testing.T) {
			c := newOnePartition(t, func(i int, o *clusterkit.Options) { o.Zone = fmt.Sprint(min(2-i, zones-1)) })
			if c.followers[1] != 2 {
				t.Fatal("the distant node is the primary")
			}
			for range 20 {
				must(t, c.write(t.Context(), takes(time.Millisecond), takes(600*time.Millisecond)))
			}
			if c.inSync() != want {
				t.Errorf("with %d zones, %d replicas are in sync, want %d", zones, c.inSync(), want)
			}
		})
	}
}

func TestWrite_NeedsTheMinimum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, calls := newOnePartition(t), 0
		must(t, c.write(t.Context(), refuses, takes(0)))
		loseFollower := func(context.Context, clusterkit.FencingToken) error {
			if calls++; calls == 1 {
				c.Kill(c.followers[1])
				time.Sleep(5 * time.Second)
			}
			return nil
		}
		wantOnlyOutcome(t, c.primary.Write(t.Context(), "key", loseFollower), clusterkit.ErrUnknown)
		wantOnlyOutcome(t, c.primary.Write(t.Context(), "key", loseFollower), clusterkit.ErrUnavailable)
		if calls != 1 || len(c.primary.Health().Find(topology.ProblemTooFewInSync)) == 0 {
			t.Errorf("got %d calls and the health %+v, want 1 and too few in sync", calls, c.primary.Health())
		}
		must(t, c.primary.Read(t.Context(), "key", func(*clusterkit.Partition) error { return nil }))
		time.Sleep(time.Minute)
		must(t, c.primary.Write(t.Context(), "key", loseFollower))
	})
}

func TestMarkOutOfSync_ConcurrentMarksKeepASuccessor(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOnePartition(t)
		token, err := c.primary.Token(c.primary.Snapshot().Partitions[0])
		must(t, err)
		for range 2 { // The second round marks a learner.
			results := make(chan error)
			for _, i := range c.followers {
				go func() { results <- c.primary.MarkOutOfSync(t.Context(), token, nodeID(i)) }()
			}
			first, second := <-results, <-results
			wantOnlyOutcome(t, errors.Join(first, second), clusterkit.ErrUnavailable)
			receivers := c.primary.GetReplicas(c.primary.Snapshot().Partitions[0])
			if (first == nil) == (second == nil) || c.inSync() != 2 || len(receivers) != 1 {
				t.Fatalf("got %v and %v, and %d receivers; want one refusal", first, second, len(receivers))
			}
			time.Sleep(20 * time.Second)
		}
	})
}

// If all three replicas are needed, no state of a replica shows the fault.
func TestReplicate_HealthShowsRefusedMarks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOnePartition(t)
		must(t, c.primary.Admin().Configure(t.Context(), clusterkit.Settings{MinInSyncReplicas: 3}))
		for _, isBroken := range []bool{false, true, false} {
			store := takes(0)
			if isBroken {
				store = refuses
			}
			for range 50 {
				if err := c.write(t.Context(), takes(0), store); errors.Is(err, errStoreRefuses) != isBroken {
					t.Fatalf("got the error %v, want that of the store", err)
				}
				time.Sleep(100 * time.Millisecond)
			}
			got := c.Node(c.followers[0]).Health().Find(topology.ProblemReplicationFailing)
			if (len(got) > 0) != isBroken {
				t.Errorf("got the problems %v, want one only while the store is broken", got)
			}
		}
	})
}

// A firewall drops the sends of one node, but its followers can still fetch copies from it. They stay in-sync, so the
// topology does not show the fault.
func TestReplicate_FastCopiesDoNotHideAnIsolatedPrimary(t *testing.T) {
	for _, writers := range []int{1, 4} {
		t.Run(fmt.Sprint(writers, " writers"), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newOnePartition(t)
				c.copyTime.Store(int64(100 * time.Millisecond))
				var writes sync.WaitGroup
				for range writers {
					writes.Go(func() {
						for range 5 {
							_ = c.write(t.Context(), takes(time.Hour), takes(time.Hour)) // A copy may save it.
							time.Sleep(400 * time.Millisecond)
						}
					})
					time.Sleep(130 * time.Millisecond)
				}
				time.Sleep(14 * time.Second) // Each writer has timed out twice.
				if health := c.primary.Health(); len(health.Find(topology.ProblemReplicationFailing)) == 0 {
					t.Errorf("got the health %+v, want failing replication", health)
				}
				writes.Wait()
				if p := c.primary.Snapshot().Partitions[0]; p.Primary == c.primary.GetMyNodeID() {
					t.Errorf("%s still has its role after five timeouts", p.Primary)
				}
			})
		})
	}
}

// No later write shows that the fault has ended.
func TestReplicate_OneTimeoutSuspendsNoNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOnePartition(t)
		c.copyTime.Store(int64(100 * time.Millisecond))
		wantOnlyOutcome(t, c.write(t.Context(), takes(time.Hour), takes(time.Hour)), clusterkit.ErrUnknown)
		time.Sleep(20 * time.Second) // A suspension would be in force by now.
		if problems := c.primary.Health().Problems; len(problems) > 0 {
			t.Errorf("got the problems %+v, want none", problems)
		}
	})
}

func TestReplicate_HealthShowsOneFailedWrite(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOnePartition(t)
		before := c.primary.Snapshot().Partitions[0]
		wantOnlyOutcome(t, c.write(t.Context(), refuses, refuses), clusterkit.ErrUnknown)
		must(t, c.write(t.Context(), takes(0), takes(0)))
		for _, wait := range []time.Duration{2 * time.Second, 12 * time.Second} {
			time.Sleep(wait)
			health := c.Node(c.followers[0]).Health()
			if len(health.Find(topology.ProblemWritesFailed)) != 1 || health.Status != topology.Degraded {
				t.Errorf("got the health %+v, want it degraded by one failed write", health)
			}
		}
		time.Sleep(3 * time.Second)
		after, health := c.primary.Snapshot().Partitions[0], c.primary.Health()
		if len(health.Problems) > 0 || after.Epoch != before.Epoch || after.InSync() != 3 {
			t.Errorf("got %+v and the health %+v, want no trace of the write", after, health)
		}
	})
}

func TestReady_WaitsForReplicasThatAreOut(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newKeyStoreCluster(t, 3, false)
		c.Kill(1)
		c.Restart(1)
		must(t, c.Node(1).WaitReady(t.Context()))
		for _, p := range c.Node(1).Snapshot().Partitions {
			if p.InSync() != 3 {
				t.Errorf("the node is ready, but %s has the replicas %+v", p.ID, p.Replicas)
			}
		}
	})
}
