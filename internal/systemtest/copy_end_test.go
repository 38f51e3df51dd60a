package systemtest

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/topology"
)

// learnersOf returns the IDs of the partitions that the node is copying.
func learnersOf(ck *clusterkit.ClusterKit) (ids []string) {
	for _, p := range ck.Snapshot().Partitions {
		if r := p.Replica(ck.GetMyNodeID()); r != nil && r.State == topology.ReplicaLearner {
			ids = append(ids, p.ID)
		}
	}
	return ids
}

// onOwnCopy registers an OnPartitionChange hook that ignores the copies of other nodes.
func onOwnCopy(ck *clusterkit.ClusterKit, copyFrom func(partitionID string, source *clusterkit.Node)) {
	ck.OnPartitionChange(func(partitionID string, from, to *clusterkit.Node) {
		if to.ID == ck.GetMyNodeID() {
			copyFrom(partitionID, from)
		}
	})
}

// A restarted node has 16 copies to make, and two slots.
func TestMinCopyTime_DelaysReadinessWithoutHoldingASlot(t *testing.T) {
	for name, test := range map[string]struct {
		option, hook, ready time.Duration
	}{
		"default":            {ready: 5 * time.Second},
		"longer":             {option: 30 * time.Second, ready: 30 * time.Second},
		"off":                {option: -1},
		"a hook that blocks": {hook: 5 * time.Second, ready: 40 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) any {
					onOwnCopy(ck, func(string, *clusterkit.Node) { time.Sleep(test.hook) })
					return nil
				}, func(_ int, o *clusterkit.Options) {
					o.Config.PartitionCount, o.MinCopyTime = 16, test.option
				})
				must(t, c.Node(0).Admin().Configure(t.Context(), clusterkit.Settings{NodeCopies: 2}))
				must(t, c.Stop(1))
				started := time.Now()
				c.Restart(1)
				must(t, c.Node(1).WaitReady(t.Context()))
				if took := time.Since(started); took < test.ready || took > test.ready+2*time.Second {
					t.Errorf("the node is ready after %v, want %v", took, test.ready)
				}
			})
		})
	}
}

// The default must leave Stop the time to save the only copy of a partition.
func TestMinCopyTime_FitsIntoStop(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) any {
			onOwnCopy(ck, func(string, *clusterkit.Node) { time.Sleep(time.Second) })
			return nil
		}, func(_ int, o *clusterkit.Options) {
			o.Config.PartitionCount, o.Config.ReplicationFactor, o.Storage = 16, 1, clusterkit.StorageVolatile
		})
		must(t, c.Stop(1))
	})
}

// A hook cannot report that it has not reached its source.
func TestOnPartitionChange_CopyBehindACutDoesNotCount(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) *sync.Map {
			sources := new(sync.Map)
			onOwnCopy(ck, func(id string, source *clusterkit.Node) { sources.Store(id, source.ID) })
			return sources
		})
		c.Restart(2)
		time.Sleep(2 * time.Second)
		c.Cut(1, 2)
		time.Sleep(20 * time.Second)
		behindCut := 0
		for _, p := range c.Node(0).Snapshot().Partitions {
			if source, _ := c.App(2).Load(p.ID); source == nodeID(1) {
				behindCut++
				if p.Replica(nodeID(2)).State == topology.ReplicaInSync {
					t.Errorf("the copy of %s counts as complete", p.ID)
				}
			}
		}
		if behindCut == 0 {
			t.Error("no copy has crossed the cut")
		}
		c.Heal()
		c.WaitHealthy()
	})
}

func TestOnPartitionChange_RegisteredLateMissesNoCopy(t *testing.T) {
	for name, test := range map[string]struct {
		node          int
		delay         time.Duration
		hasTransition bool
		canary        string // has only OnTransition
	}{
		"on a new node":       {node: 3, delay: 20 * time.Second},
		"on a restarted node": {node: 1, delay: 20 * time.Second},
		"with a canary":       {node: 3, delay: 20 * time.Second, canary: nodeID(2)},
		"after OnTransition":  {node: 3, delay: 3 * time.Second, hasTransition: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				isLate := false
				c := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) any {
					isCanary := ck.GetMyNodeID() == test.canary
					if test.hasTransition || isCanary {
						ck.OnTransition(func(context.Context, clusterkit.Transition) error { return nil })
					}
					if !isLate && !isCanary {
						onOwnCopy(ck, func(string, *clusterkit.Node) {})
					}
					return nil
				})
				time.Sleep(time.Minute)
				isLate = true
				c.Restart(test.node)
				time.Sleep(test.delay)
				var copied sync.Map
				onOwnCopy(c.Node(test.node), func(id string, _ *clusterkit.Node) { copied.Store(id, true) })
				c.WaitHealthy()
				for _, p := range c.Node(0).Snapshot().Partitions {
					if _, ok := copied.Load(p.ID); !ok && p.Replica(nodeID(test.node)) != nil {
						t.Fatalf("the node holds %s, but has never copied it", p.ID)
					}
				}
			})
		})
	}
}

func TestOnPartitionChange_RolloutReplacesItWithOnTransition(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		isNewBuild := false
		c := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) any {
			if isNewBuild {
				ck.OnTransition(func(context.Context, clusterkit.Transition) error { return nil })
			} else {
				onOwnCopy(ck, func(string, *clusterkit.Node) {})
			}
			return nil
		})
		isNewBuild = true
		for i := range 3 {
			c.Restart(i)
			c.WaitHealthy()
		}
	})
}

func TestOnPartitionChange_NodesThatDifferDoNotBlockALeave(t *testing.T) {
	for name, test := range map[string]struct{ withHook, replicas int }{
		"only the leaving node has the hook": {withHook: 1, replicas: 1},
		"only a new node lacks the hook":     {withHook: 4, replicas: 3},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := clustertest.NewCluster(t, 4, func(*clusterkit.ClusterKit) any { return nil },
					func(_ int, o *clusterkit.Options) { o.Config.ReplicationFactor = test.replicas })
				for i := range test.withHook {
					onOwnCopy(c.Node(i), func(string, *clusterkit.Node) {})
				}
				c.Restart(4)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				must(t, c.Node(0).Leave(ctx))
			})
		})
	}
}

// A partition that loses all its nodes needs two copies, one after the other, to keep accepting writes.
func TestMinCopyTime_StopWaitsForASecondCopy(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) any {
			onOwnCopy(ck, func(string, *clusterkit.Node) {})
			return nil
		}, clustertest.Volatile)
		c.Restart(3, 4, 5)
		must(t, c.Stop(0, 1, 2))
		for _, p := range c.Node(3).Snapshot().Partitions {
			inSync := 0
			for _, i := range c.Running() {
				if r := p.Replica(nodeID(i)); r != nil && r.State == topology.ReplicaInSync {
					inSync++
				}
			}
			if inSync < 2 {
				t.Errorf("%s has %d replicas in sync, want at least 2", p.ID, inSync)
			}
		}
	})
}

func TestOnPartitionChange_BuildWithoutItStopsTheRollout(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, func(*clusterkit.ClusterKit) any { return nil })
		for i := range 3 {
			onOwnCopy(c.Node(i), func(string, *clusterkit.Node) {})
		}
		c.Restart(1)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		if err := c.Node(1).WaitReady(ctx); err == nil || !strings.Contains(err.Error(), "register it") {
			t.Errorf("WaitReady returned %v, want an error about the hook", err)
		}
		onOwnCopy(c.Node(1), func(string, *clusterkit.Node) {})
		c.WaitHealthy()
	})
}
