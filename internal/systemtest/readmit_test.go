package systemtest

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

func usesWrite(_ int, o *clusterkit.Options) { o.StoreUsesWrite = true }

func indexOfNode(id string) int { return int(id[len(id)-1] - '0') }

// cutBriefly separates a node from the others until they have marked it as down.
func (c *onePartition) cutBriefly(node int) {
	c.Partition(node)
	time.Sleep(2 * time.Second)
	c.Heal()
}

// loseFirstFollower leaves the partition with two in-sync replicas, until a copy ends a minute later.
func (c *onePartition) loseFirstFollower() {
	c.cutBriefly(c.followers[0])
	time.Sleep(5 * time.Second)
}

// acceptsWrites reports whether any node acknowledges a write.
func (c *onePartition) acceptsWrites(ctx context.Context) bool {
	for _, i := range c.Running() {
		if c.Node(i).Write(ctx, "key", func(context.Context, clusterkit.FencingToken) error { return nil }) == nil {
			return true
		}
	}
	return false
}

func TestStoreUsesWrite_SavesTheCopyThatWritesWaitFor(t *testing.T) {
	stopAll := func(t *testing.T, c *onePartition) {
		must(t, c.Stop(0, 1, 2))
		c.Restart(0, 1, 2)
	}
	losePower := func(_ *testing.T, c *onePartition) {
		c.Kill(0, 1, 2)
		c.Restart(0, 1, 2)
	}
	secondOutage := func(outage func(t *testing.T, c *onePartition, node int)) func(*testing.T, *onePartition) {
		return func(t *testing.T, c *onePartition) {
			c.loseFirstFollower()
			outage(t, c, c.followers[1])
		}
	}
	cut := secondOutage(func(_ *testing.T, c *onePartition, node int) { c.cutBriefly(node) })
	crash := secondOutage(func(_ *testing.T, c *onePartition, node int) { c.Restart(node) })
	restart := secondOutage(func(_ *testing.T, c *onePartition, node int) {
		_ = c.Stop(node) // It reports that the partition refuses writes.
		c.Restart(node)
	})
	loseData := secondOutage(func(t *testing.T, c *onePartition, node int) {
		must(t, c.Node(node).ReportDataLoss(t.Context()))
	})
	undeclared := func(_ int, o *clusterkit.Options) { o.StoreUsesWrite = false }
	// These return the position of a node. Its sequence number is 110 while all goes well.
	equal := func(int, bool) uint64 { return 110 }
	// The primary has stored a write that has failed.
	unequal := func(node int, _ bool) uint64 { return uint64(110 + node) }
	older := func(node int, hasRestarted bool) uint64 {
		if hasRestarted {
			return uint64(10 + node)
		}
		return 110
	}
	// The first process reads its positions only at its stop, when the store is closed.
	closed := func(node int, hasRestarted bool) uint64 {
		if hasRestarted {
			return uint64(10 + node)
		}
		return 0
	}
	hangs := func(_ int, hasRestarted bool) uint64 {
		if hasRestarted {
			time.Sleep(40 * time.Second)
		}
		return 110
	}

	for name, tc := range map[string]struct {
		event     func(*testing.T, *onePartition)
		position  func(node int, hasRestarted bool) uint64
		option    clustertest.Option
		needsCopy bool
	}{
		"all stop":                            {event: stopAll},
		"all stop, undeclared":                {event: stopAll, option: undeclared, needsCopy: true},
		"all stop after a failed write":       {event: stopAll, position: unequal},
		"all stop, and get older databases":   {event: stopAll, position: older, needsCopy: true},
		"all stop without positions":          {event: stopAll, position: closed, needsCopy: true},
		"power failure":                       {event: losePower, needsCopy: true},
		"power failure, equal positions":      {event: losePower, position: equal},
		"second cut":                          {event: cut},
		"second cut, volatile":                {event: cut, option: clustertest.Volatile},
		"second cut, undeclared":              {event: cut, option: undeclared, needsCopy: true},
		"second node restarts":                {event: restart},
		"second node restarts, volatile":      {event: restart, option: clustertest.Volatile, needsCopy: true},
		"second node restarts, older":         {event: restart, position: older, needsCopy: true},
		"second node restarts, store is slow": {event: restart, position: hangs, needsCopy: true},
		"second node crashes":                 {event: crash, needsCopy: true},
		"second node crashes, same position":  {event: crash, position: equal},
		"second node crashes, older":          {event: crash, position: older, needsCopy: true},
		"second node reports a loss":          {event: loseData, needsCopy: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var starts [3]atomic.Int32
				declare := func(ck *clusterkit.ClusterKit) {
					node := indexOfNode(ck.GetMyNodeID())
					if hasRestarted := starts[node].Add(1) > 1; tc.position != nil {
						ck.OnPosition(func(int) (uint64, uint64) { return 0, tc.position(node, hasRestarted) })
					}
				}
				options := []clustertest.Option{usesWrite}
				if tc.option != nil {
					options = append(options, tc.option)
				}
				c := newDeclaredPartition(t, declare, options...)
				tc.event(t, c)
				time.Sleep(10 * time.Second)
				if got := c.acceptsWrites(t.Context()); got == tc.needsCopy {
					t.Errorf("writes succeed before any copy has ended: got %t, want %t", got, !tc.needsCopy)
				}
				time.Sleep(2 * time.Minute)
				if !c.acceptsWrites(t.Context()) {
					t.Error("writes still fail after the time for a copy")
				}
				must(t, c.Stop(0, 1, 2))
				time.Sleep(time.Minute) // OnPosition returns.
			})
		})
	}
}

// The follower is readmitted because no write has succeeded without it, so this one must not succeed either.
func TestWrite_FailsIfAFollowerWasOutInTheMeantime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOnePartition(t, usesWrite)
		c.loseFirstFollower()
		err := c.primary.Write(t.Context(), "key", func(context.Context, clusterkit.FencingToken) error {
			c.cutBriefly(c.followers[1])
			time.Sleep(5 * time.Second)
			return nil
		})
		wantOnlyOutcome(t, err, clusterkit.ErrUnknown)
		if p := c.primary.Snapshot().Partitions[0]; p.Primary != c.primary.GetMyNodeID() || p.InSync() != 2 {
			t.Errorf("got %+v, want the same primary and a readmitted follower", p)
		}
		must(t, c.write(t.Context(), takes(0), takes(0)))
	})
}

// Only a promotion can write while the partition lacks its minimum.
func TestStoreUsesWrite_AWriteOfThePromotionNeedsACopy(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var writes atomic.Int32
		c := newDeclaredPartition(t, func(ck *clusterkit.ClusterKit) {
			ck.OnTransition(func(ctx context.Context, tr clusterkit.Transition) error {
				if tr.After != clusterkit.RolePrimary {
					return nil
				}
				err := ck.Write(ctx, "key", func(context.Context, clusterkit.FencingToken) error { return nil })
				if err == nil {
					writes.Add(1)
				}
				return err
			})
		}, usesWrite)
		c.loseFirstFollower()
		writes.Store(0)
		c.cutBriefly(3 - c.followers[0] - c.followers[1]) // the primary
		time.Sleep(10 * time.Second)
		if p := c.primary.Snapshot().Partitions[0]; writes.Load() != 1 || p.InSync() != 1 {
			t.Errorf("got %+v after %d writes, want one, which the former primary has to copy", p, writes.Load())
		}
	})
}

func TestOnPartitionChange_IsNotCalledForAReadmittedReplica(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var copies [3]atomic.Int32
		c := newDeclaredPartition(t, func(ck *clusterkit.ClusterKit) {
			ck.OnPartitionChange(func(_ string, _, to *clusterkit.Node) { copies[indexOfNode(to.ID)].Add(1) })
		}, usesWrite, func(_ int, o *clusterkit.Options) { o.MinCopyTime = -1 })
		c.loseFirstFollower()
		before := copies[c.followers[1]].Load()
		c.cutBriefly(c.followers[1])
		time.Sleep(5 * time.Second)
		if calls := copies[c.followers[1]].Load() - before; calls != 0 || c.inSync() != 2 {
			t.Errorf("got %d calls and %d in-sync replicas, want 0 and 2", calls, c.inSync())
		}
	})
}

// Each of five nodes has a replica that went out while its partition still accepted writes.
func TestStoreUsesWrite_NodesAreReadyIfAllHaveToCopy(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var areCopiesSlow atomic.Bool
		c := clustertest.NewCluster(t, 5, func(ck *clusterkit.ClusterKit) *clusterkit.ClusterKit {
			ck.OnTransition(func(ctx context.Context, tr clusterkit.Transition) error {
				if tr.After == clusterkit.RoleLearner && areCopiesSlow.Load() {
					wakeup.Sleep(ctx, time.Minute)
				}
				return nil
			})
			return ck
		}, usesWrite, func(_ int, o *clusterkit.Options) { o.Config.PartitionCount = 32 })
		areCopiesSlow.Store(true)
		for _, i := range c.Running() {
			_ = c.Stop(i) // The last ones have no quorum for a handover.
		}
		c.Restart(0, 1, 2, 3, 4)
		time.Sleep(10 * time.Second)
		now, cancel := context.WithCancel(t.Context())
		cancel()
		if !slices.ContainsFunc(c.Running(), func(i int) bool { return c.Node(i).WaitReady(now) == nil }) {
			t.Errorf("no node is ready, for example: %v", c.Node(0).WaitReady(now))
		}
	})
}
