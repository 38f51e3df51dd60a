package systemtest

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/topology"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("got error %v, want %v", got, want)
	}
}

func TestAdmin_OperationsChangeTopology(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, recordLifecycle, withReplicas(2))
		checkDrain(t, c.Node(0))
		c.WaitHealthy()
		checkSelfReports(t, c.Node(1))

		admin := c.Node(0).Admin()
		must(t, admin.SetWeight(t.Context(), "node-2", 3))
		if got := c.Node(0).Snapshot().Node("node-2").Weight; got != 3 {
			t.Errorf("the weight is %d after SetWeight, want 3", got)
		}
		highest := raftState(c.Node(0)).HighestClusterVersion()
		must(t, admin.RaiseClusterVersion(t.Context(), highest))
		wantError(t, admin.RaiseClusterVersion(t.Context(), highest+1), clusterkit.ErrConflict)
		must(t, admin.Rebalance(t.Context()))
	})
}

func TestAdmin_RebalanceNeedsStartedNode(t *testing.T) {
	t.Parallel()
	wantError(t, newTestNode(t).Admin().Rebalance(t.Context()), clusterkit.ErrNotReady)
}

func checkDrain(t *testing.T, ck *clusterkit.ClusterKit) {
	must(t, ck.Admin().Cordon(t.Context(), "node-2"))
	if n := ck.Snapshot().Node("node-2"); n.Intent != topology.IntentCordon {
		t.Errorf("after Cordon: got %+v, want a cordoned node", n)
	}

	var progress []clusterkit.DrainProgress
	must(t, ck.Admin().Drain(t.Context(), "node-2", func(p clusterkit.DrainProgress) {
		progress = append(progress, p)
	}))
	replicas, _ := assignments(ck, "node-2")
	if len(replicas) > 0 || len(progress) == 0 || progress[0].Replicas == 0 {
		t.Errorf("after Drain: the node holds %v, and the progress was %+v", replicas, progress)
	}

	must(t, ck.Admin().Uncordon(t.Context(), "node-2"))
	if n := ck.Snapshot().Node("node-2"); n.Intent != topology.IntentNone {
		t.Errorf("after Uncordon: got %+v, want an eligible node", n)
	}
}

func checkSelfReports(t *testing.T, ck *clusterkit.ClusterKit) {
	id := ck.GetMyNodeID()
	eventually(t, "SafeToStop", func() bool { return ck.Admin().SafeToStop(id).Safe })
	must(t, ck.PrepareRestart(t.Context(), time.Minute))
	_, primaries := assignments(ck, id)
	if ttl := raftState(ck).Node(id).RestartTTL; ttl != time.Minute || len(primaries) > 0 {
		t.Errorf("after PrepareRestart: got the TTL %v and primaries %v, want a minute and none", ttl, primaries)
	}
	if ck.Admin().SafeToStop("node-0").Safe {
		t.Error("SafeToStop allows two of three nodes to stop")
	}

	must(t, ck.ReportImpairment(t.Context(), clusterkit.ImpairmentDiskSlow))
	eventually(t, "the impairment", func() bool {
		return ck.Snapshot().Node(id).Impairment == clusterkit.ImpairmentDiskSlow
	})
}

// faultyCopies is a cluster with two replicas per partition, whose copies fail on demand.
type faultyCopies struct {
	*clustertest.Cluster[*lifecycle]
	failing atomic.Bool
	// partition has its primary on node-2, and its other replica on follower.
	partition *clusterkit.Partition
	follower  string
}

func startFaultyCopies(t *testing.T) *faultyCopies {
	c := new(faultyCopies)
	setup := func(ck *clusterkit.ClusterKit) *lifecycle {
		ck.OnTransition(func(_ context.Context, transition clusterkit.Transition) error {
			if transition.After == clusterkit.RoleLearner && c.failing.Load() {
				return errors.New("the test fails this copy")
			}
			return nil
		})
		return recordLifecycle(ck)
	}
	c.Cluster = clustertest.NewCluster(t, 3, setup, withReplicas(2))
	primary := c.Node(2)
	must(t, primary.Admin().PauseRebalancing(t.Context(), 0, "the test controls the replicas"))
	partitions := primary.Snapshot().Partitions
	c.partition = partitions[slices.IndexFunc(partitions, primary.IsPrimary)]
	c.follower = primary.GetReplicas(c.partition)[0].ID
	return c
}

// replica returns the follower's replica, as the primary sees it.
func (c *faultyCopies) replica() *topology.Replica {
	return c.Node(2).Snapshot().Partitions[c.partition.Index].Replica(c.follower)
}

// evictFollower removes the follower from the in-sync set, and keeps it from catching up.
func (c *faultyCopies) evictFollower(t *testing.T) {
	t.Helper()
	c.failing.Store(true)
	token, err := c.Node(2).Token(c.partition)
	must(t, err)
	must(t, c.Node(2).MarkOutOfSync(t.Context(), token, c.follower))
	if got := c.replica().State; got != topology.ReplicaOut {
		t.Fatalf("the replica is %v after MarkOutOfSync, want out", got)
	}
}

func TestAdmin_RepairsReplicas(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startFaultyCopies(t)
		checkRoles(t, c)
		checkReturnToSync(t, c)
		checkResetReplica(t, c)
		checkPromoteAndRemove(t, c)
	})
}

func checkRoles(t *testing.T, c *faultyCopies) {
	for i := range 2 {
		ck := c.Node(i)
		nodes := ck.GetNodes(c.partition)
		if len(nodes) != 2 || nodes[0].ID != "node-2" || nodes[1].ID != c.follower {
			t.Errorf("GetNodes = %+v, want node-2 and %s", nodes, c.follower)
		}
		if got := ck.IsReplica(c.partition); got != (ck.GetMyNodeID() == c.follower) {
			t.Errorf("IsReplica = %v on %s, but the follower is %s", got, ck.GetMyNodeID(), c.follower)
		}
		_, err := ck.Token(c.partition)
		wantError(t, err, clusterkit.ErrNotPrimary)
	}
}

func checkReturnToSync(t *testing.T, c *faultyCopies) {
	c.evictFollower(t)
	c.failing.Store(false)
	eventually(t, "the hook to copy again", func() bool { return c.replica().State == topology.ReplicaInSync })
}

func checkResetReplica(t *testing.T, c *faultyCopies) {
	c.evictFollower(t)
	eventually(t, "the copy to fail", func() bool { return c.replica().Problem != "" })
	c.failing.Store(false)
	must(t, c.Node(2).Admin().ResetReplica(t.Context(), c.partition.ID, c.follower))
	if c.replica().State == topology.ReplicaOut {
		t.Fatal("ResetReplica has left the replica in the error state")
	}
	eventually(t, "the copy to succeed", func() bool { return c.replica().State == topology.ReplicaInSync })
}

func checkPromoteAndRemove(t *testing.T, c *faultyCopies) {
	ck := c.Node(0)
	primary := func() string { return ck.Snapshot().Partitions[c.partition.Index].Primary }
	c.evictFollower(t)
	c.Kill(2)
	eventually(t, "the partition to be offline", func() bool { return primary() == "" })

	must(t, ck.Admin().PromoteReplica(t.Context(), c.follower, c.partition.ID))
	if primary() != c.follower {
		t.Errorf("the primary is %q after PromoteReplica, want %s", primary(), c.follower)
	}
	c.App(0).losses.await(t, "OnEvent", func(e topology.Event) bool {
		return slices.Equal(e.Partitions, []string{c.partition.ID})
	})

	wantError(t, ck.Admin().RemoveNode(t.Context(), "node-2", false), clusterkit.ErrInvalid)
	must(t, ck.Admin().RemoveNode(t.Context(), "node-2", true))
	if ck.Snapshot().Node("node-2") != nil {
		t.Error("RemoveNode has left the record")
	}
	c.App(0).leaves.await(t, "OnEvent", func(e topology.Event) bool { return e.Reason == "removed" })
}
