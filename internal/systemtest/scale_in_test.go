package systemtest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// stopInWaves stops the nodes of each wave together, and begins a wave when the previous one has exited.
func stopInWaves(t *testing.T, c ownerCluster, waves [][]int) {
	t.Helper()
	for _, wave := range waves {
		var stops sync.WaitGroup
		for _, i := range wave {
			stops.Go(func() {
				began := time.Now()
				err := c.Node(i).Shutdown(t.Context())
				if took := time.Since(began); err != nil || took >= 3*time.Second {
					t.Errorf("%s returned %v after %v, want nil within 3 s", nodeID(i), err, took)
				}
			})
		}
		stops.Wait()
	}
}

// wantOneOwnerEach checks that each partition has exactly one owner among the running nodes.
func wantOneOwnerEach(t *testing.T, c ownerCluster) {
	t.Helper()
	time.Sleep(15 * time.Second) // The leases of a lost quorum have ended.
	for _, p := range c.Node(c.Running()[0]).Snapshot().Partitions {
		owners := slices.DeleteFunc(c.Running(), func(i int) bool { return !c.Node(i).IsPrimary(p) })
		if len(owners) != 1 {
			t.Fatalf("%s has the owners %v among the nodes %v, want one", p.ID, owners, c.Running())
		}
	}
}

func TestStorageNone_ScalesToOneNodeAndBack(t *testing.T) {
	for name, test := range map[string]struct {
		size    int
		crashed []int
		waves   [][]int // node-0 is the leader
		back    []int
	}{
		"in turn, new nodes":  {3, nil, [][]int{{2}, {1}}, []int{3, 4}},
		"in turn, same nodes": {3, nil, [][]int{{0}, {1}}, []int{0, 1}},
		"together":            {3, nil, [][]int{{0, 1}}, []int{0, 1}},
		"after a crash":       {3, []int{2}, [][]int{{0}}, []int{0, 2}},
		"five in turn":        {5, nil, [][]int{{0}, {1}, {2}, {3}}, []int{0, 5}},
		"five together":       {5, nil, [][]int{{0, 1, 2, 4}}, []int{1, 2}},
		"all voters together": {7, nil, [][]int{{0, 1, 2, 3, 4, 5}}, []int{3, 7}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newOwnerCluster(t, test.size, declareRoute, withoutStorage)
				time.Sleep(61 * time.Second)
				c.Kill(test.crashed...)
				time.Sleep(2 * time.Second) // A crashed node is down, but still has its vote.
				stopInWaves(t, c, test.waves)
				wantOneOwnerEach(t, c)

				survivor := c.Running()[0]
				c.Restart(test.back...)
				wantOneOwnerEach(t, c)
				c.Kill(survivor) // The other two have a quorum only if both vote.
				wantOneOwnerEach(t, c)
			})
		})
	}
}

// A node that has stopped early remembers voters that have given up their votes since. It must find the last voter,
// even if that starts much later.
func TestStorageNone_StartsInOrderAfterAllNodesHaveStopped(t *testing.T) {
	for _, waves := range [][][]int{
		{{0, 1, 2, 3, 4}}, {{4}, {3}, {2}, {1}, {0}}, {{0}, {1}, {2}, {3}, {4}}, {{3}, {2}, {1}, {0}, {4}},
	} {
		t.Run(fmt.Sprint(waves), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				all := []int{0, 1, 2, 3, 4}
				c := newOwnerCluster(t, 0, declareRoute, withoutStorage, withInitialMembers(all))
				c.Restart(all...)
				wantOneOwnerEach(t, c)
				stopInWaves(t, c, waves)

				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				for _, i := range all {
					c.Restart(i)
					time.Sleep(10 * time.Second)
				}
				for _, i := range all {
					must(t, c.Node(i).WaitReady(ctx))
				}
				wantOneOwnerEach(t, c)
				c.WaitHealthy()
			})
		})
	}
}

// The last voter is a quorum by itself, so the nodes that have started before it must keep searching for it.
func TestStorageNone_EarlyNodesFindTheLastVoter(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 5, declareRoute, withoutStorage, func(i int, o *clusterkit.Options) {
			o.GossipAddr = fmt.Sprintf("10.0.0.%d:0", i+1) // Like a pod, each process has a new address.
			if i == 0 {
				o.Bootstrap, o.JoinAddr = true, ""
			}
		})
		stopInWaves(t, c, [][]int{{4}, {3}})
		time.Sleep(2 * time.Minute) // After HealAfter, the cluster no longer calls these two.
		stopInWaves(t, c, [][]int{{2}, {1}, {0}})
		c.Restart(3, 4)
		c.Restart(0)

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, i := range c.Running() {
			must(t, c.Node(i).WaitReady(ctx))
		}
	})
}

func TestStorageNone_FormerVoterPreventsASecondCluster(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 3, declareRoute, withoutStorage, func(i int, o *clusterkit.Options) {
			o.RaftAddr = fmt.Sprintf("10.0.0.%d:9001", i+1)
			if i == 0 { // It has an empty DataDir at each start.
				o.Bootstrap, o.JoinAddr, o.DataDir = true, "", t.TempDir()
			}
		})
		stopInWaves(t, c, [][]int{{0}, {1}, {2}})
		c.Restart(1)
		c.Restart(0)
		time.Sleep(time.Minute)
		if s := c.Node(0).Snapshot(); s != nil && len(s.Nodes) > 0 {
			t.Errorf("node-0 has bootstrapped the cluster %s while the last voter is down", s.ClusterID)
		}
	})
}
