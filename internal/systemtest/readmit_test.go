package systemtest

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func usesWrite(ck *clusterkit.ClusterKit) { ck.DeclareStoreUsesWrite() }

// usesWriteAndPosition declares a store that uses Write, and whose OnPosition calls sequence.
func usesWriteAndPosition(sequence func(nodeID string) uint64) func(*clusterkit.ClusterKit) {
	return func(ck *clusterkit.ClusterKit) {
		usesWrite(ck)
		ck.OnPosition(func(int) (uint64, uint64) { return 1, sequence(ck.GetMyNodeID()) })
	}
}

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

func TestDeclareStoreUsesWrite_SavesTheCopyThatWritesWaitFor(t *testing.T) {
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
	undeclared := func(*clusterkit.ClusterKit) {}
	equal := usesWriteAndPosition(func(string) uint64 { return 110 })
	different := usesWriteAndPosition(func(nodeID string) uint64 { return uint64(nodeID[len(nodeID)-1]) })
	const durable, volatile = clusterkit.StorageDurable, clusterkit.StorageVolatile

	for name, tc := range map[string]struct {
		event     func(*testing.T, *onePartition)
		declare   func(*clusterkit.ClusterKit)
		storage   clusterkit.Storage
		needsCopy bool
	}{
		"all stop":                           {stopAll, usesWrite, durable, false},
		"all stop, undeclared":               {stopAll, undeclared, durable, true},
		"all stop, older databases":          {stopAll, different, durable, true},
		"power failure":                      {losePower, usesWrite, durable, true},
		"power failure, equal positions":     {losePower, equal, durable, false},
		"second cut":                         {cut, usesWrite, durable, false},
		"second cut, volatile":               {cut, usesWrite, volatile, false},
		"second cut, undeclared":             {cut, undeclared, durable, true},
		"second node restarts":               {restart, usesWrite, durable, false},
		"second node restarts, volatile":     {restart, usesWrite, volatile, true},
		"second node crashes":                {crash, usesWrite, durable, true},
		"second node crashes, same position": {crash, equal, durable, false},
		"second node crashes, older":         {crash, different, durable, true},
		"second node reports a loss":         {loseData, usesWrite, durable, true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newDeclaredPartition(t, tc.declare, func(_ int, o *clusterkit.Options) { o.Storage = tc.storage })
				tc.event(t, c)
				time.Sleep(10 * time.Second)
				if got := c.acceptsWrites(t.Context()); got == tc.needsCopy {
					t.Errorf("writes succeed before any copy has ended: got %t, want %t", got, !tc.needsCopy)
				}
				time.Sleep(time.Minute)
				if !c.acceptsWrites(t.Context()) {
					t.Error("writes still fail after the time for a copy")
				}
			})
		})
	}
}

// The follower is readmitted because no write has succeeded without it, so this one must not succeed either.
func TestWrite_FailsIfAFollowerWasOutInTheMeantime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newDeclaredPartition(t, usesWrite)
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
func TestDeclareStoreUsesWrite_AWriteOfThePromotionNeedsACopy(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var writes atomic.Int32
		c := newDeclaredPartition(t, func(ck *clusterkit.ClusterKit) {
			usesWrite(ck)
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
		})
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
			usesWrite(ck)
			ck.OnPartitionChange(func(_ string, _, to *clusterkit.Node) { copies[to.ID[len(to.ID)-1]-'0'].Add(1) })
		}, func(_ int, o *clusterkit.Options) { o.MinCopyTime = -1 })
		c.loseFirstFollower()
		before := copies[c.followers[1]].Load()
		c.cutBriefly(c.followers[1])
		time.Sleep(5 * time.Second)
		if calls := copies[c.followers[1]].Load() - before; calls != 0 || c.inSync() != 2 {
			t.Errorf("got %d calls and %d in-sync replicas, want 0 and 2", calls, c.inSync())
		}
	})
}
