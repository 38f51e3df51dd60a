package statemachine_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// slowDown makes each command take a time on some nodes, and none on the others.
func (c *cluster) slowDown(delay time.Duration, nodes ...int) {
	c.onApply(func(node string, _ *command) error {
		if slices.Contains(nodes, nodeNumber(node)) {
			time.Sleep(delay)
		}
		return nil
	})
}

// serve returns how many commands four callers complete in a time. Each takes all keys in turn, so one slow primary
// stalls all callers, and no follower builds up a backlog.
func (c *cluster) serve(duration, pause time.Duration) int64 {
	var served atomic.Int64
	var callers sync.WaitGroup
	end := time.Now().Add(duration)
	for caller := range 4 {
		callers.Go(func() {
			for i := 0; time.Now().Before(end) && !c.t.Failed(); i++ {
				c.add(0, keyName(caller*keyCount+i%keyCount), 1)
				served.Add(1)
				time.Sleep(pause)
			}
		})
	}
	callers.Wait()
	return served.Load()
}

// replicasOn returns a node's replicas that are in a state.
func (c *cluster) replicasOn(node int, state topology.ReplicaState) (replicas []topology.Replica) {
	for _, p := range attach.Of(c.Node(0)).Topology().Partitions {
		if r := p.Replica(nodeID(node)); r.State == state {
			replicas = append(replicas, *r)
		}
	}
	return replicas
}

func TestSlowApply_OneNodeLeavesUntilItRecovers(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for _, tc := range []struct{ delay, pause, period time.Duration }{
		{2 * ms, 4 * ms, 7 * time.Second}, {20 * ms, 80 * ms, 16 * time.Second}, {500 * ms, 100 * ms, 30 * time.Second},
	} {
		delay, pause := tc.delay, tc.pause
		t.Run(delay.String(), func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				c := newCluster(t, inMemory, 3, smallLog)
				before := c.serve(tc.period/10, pause)
				c.slowDown(delay, 2)
				var left []topology.Replica
				for end := time.Now().Add(20 * time.Second); len(left) < 4 && time.Now().Before(end); {
					c.serve(tc.period/10, pause)
					left = c.replicasOn(2, topology.ReplicaLagging)
				}
				if len(left) != 4 {
					t.Fatalf("the slow node has left %d of 4 partitions", len(left))
				}
				c.wantText("the health", fmt.Sprint(c.Node(0).Health().Problems), nodeID(2))
				if after := c.serve(tc.period/2, pause) / 5; after < before*9/10 {
					t.Errorf("callers complete %d commands, and formerly %d", after, before)
				}
				if now := c.replicasOn(2, topology.ReplicaLagging); !slices.Equal(left, now) || c.copies(2) > 0 {
					t.Errorf("its replicas have changed from %+v to %+v, with %d copies", left, now, c.copies(2))
				}
				if bytes := c.status(0, 0).LogBytes; bytes > 16<<10 {
					t.Errorf("the log has grown to %d bytes", bytes)
				}
				c.slowDown(0)
				c.check()
			})
		})
	}
}

func TestSlowApply_ReturnsWhenWritesNeedIt(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, inMemory, 3, smallLog)
		c.slowDown(500*time.Millisecond, 2)
		c.serve(50*time.Second, 100*time.Millisecond)
		if applied, floor := c.status(2, 0).Applied, c.status(0, 0).Floor; applied >= floor {
			t.Fatalf("the log starts after %d, and still continues the slow replica at %d", floor, applied)
		}
		c.Kill(1)
		c.serve(20*time.Second, 100*time.Millisecond)
		if inSync := len(c.replicasOn(2, topology.ReplicaInSync)); inSync != 4 {
			t.Errorf("the slow node is in-sync in %d of 4 partitions", inSync)
		}
		c.slowDown(0)
	})
}

// Each partition has a replica on all four nodes, so writes never need the slow one.
func TestSlowApply_LastReplicaOfTheOtherZoneReturnsAndStays(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := &cluster{t: t, faults: &faults{}, totals: make(map[string]int64)}
		setup := func(node *clusterkit.ClusterKit) app { return inMemory.declare(node, c.faults, smallLog) }
		c.Cluster = clustertest.NewCluster(t, 4, setup, func(i int, o *clusterkit.Options) {
			o.Config.PartitionCount, o.Config.ReplicationFactor = 4, 4
			o.Zone = fmt.Sprint("zone-", i/2)
		})
		c.slowDown(500*time.Millisecond, 2)
		c.serve(30*time.Second, 100*time.Millisecond)
		if left := len(c.replicasOn(2, topology.ReplicaLagging)); left != 4 {
			t.Fatalf("the slow node has left %d of 4 partitions", left)
		}
		c.Kill(3) // Its primary roles move to the other zone.
		c.serve(10*time.Second, 100*time.Millisecond)
		joined := c.replicasOn(2, topology.ReplicaInSync)
		c.serve(10*time.Second, 100*time.Millisecond)
		if now := c.replicasOn(2, topology.ReplicaInSync); len(joined) != 4 || !slices.Equal(joined, now) {
			t.Errorf("its in-sync replicas were %+v and are %+v, want the same four", joined, now)
		}
		c.slowDown(0)
	})
}

func TestSlowApply_EvictsOnlyANodeThatStaysSlower(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		before := c.replicasOn(2, topology.ReplicaInSync)
		var commands atomic.Int64
		c.onApply(func(node string, command *command) error {
			if node == nodeID(2) && commands.Add(1) == 100 {
				time.Sleep(4 * time.Second)
			} else if strings.HasSuffix(command.Key, "7") {
				time.Sleep(300 * time.Millisecond)
			}
			return nil
		})
		c.serve(15*time.Second, 100*time.Millisecond)
		c.slowDown(500*time.Millisecond, 0, 1, 2)
		c.serve(15*time.Second, 0)
		if now := c.replicasOn(2, topology.ReplicaInSync); !slices.Equal(before, now) {
			t.Errorf("the replicas have changed from %+v to %+v", before, now)
		}
		c.check()
	})
}

func TestSlowApply_RollingRestart(t *testing.T) {
	for name, start := range map[string]func(*testing.T) *cluster{
		"the log continues it": func(t *testing.T) *cluster { return newCluster(t, inMemory, 3) },
		"trims have passed it": func(t *testing.T) *cluster { return newCluster(t, inMemory, 3, smallLog) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				c := start(t)
				c.slowDown(500*time.Millisecond, 2)
				c.serve(50*time.Second, 100*time.Millisecond)
				for _, node := range []int{1, 2} {
					ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
					if err := c.Node(node).Shutdown(ctx); err != nil {
						t.Errorf("the stop of %s: %v", nodeID(node), err)
					}
					cancel()
					c.Kill(node)
					c.serve(2*time.Second, 100*time.Millisecond)
					c.Restart(node)
					c.serve(25*time.Second, 100*time.Millisecond)
					c.wantText("the health", fmt.Sprint(c.Node(0).Health().Problems), nodeID(2)+" is suspended")
					if roles := fsm.PrimaryCounts(attach.Of(c.Node(0)).Topology()); roles[nodeID(1)] != 2 {
						t.Errorf("after the restart of %s, the roles are %v", nodeID(node), roles)
					}
				}
				c.slowDown(0)
			})
		})
	}
}

func TestSlowApply_PrimaryOfTheOnlyBusyPartition(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		slow := c.ownerOf("alice")
		c.slowDown(time.Second, slow)
		for range 4 {
			c.flood(10*time.Second, 500*time.Millisecond, add{Amount: 1})
			if c.ownerOf("alice") == slow {
				t.Fatal("the slow node is the primary")
			}
			c.wantText("the health", fmt.Sprint(c.Node(0).Health().Problems), nodeID(slow)+" is suspended")
		}
		c.slowDown(0)
	})
}

func TestSlowApply_HealthReportsLastingOverload(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		c.slowDown(time.Second, 0, 1, 2)
		c.flood(15*time.Second, 500*time.Millisecond, add{Amount: 1})
		c.wantText("the health", fmt.Sprint(c.Node(0).Health().Problems), "Apply is too slow")
		c.slowDown(0)
		time.Sleep(30 * time.Second)
		if problems := c.Node(0).Health().Problems; len(problems) > 0 {
			t.Errorf("after the overload, health reports %v", problems)
		}
	})
}
