package clusterkit_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// A copy to a program without a store succeeds without copying anything, and its source would then delete the data.
func TestStateless_GetsNoReplicaOfAStore(t *testing.T) {
	for replicas := 1; replicas <= 3; replicas++ {
		t.Run(fmt.Sprint(replicas, " replicas"), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				const canary = 3
				c := newOwnerCluster(t, canary, func(ck *clusterkit.ClusterKit) {
					declareRoute(ck)
					if ck.GetMyNodeID() < nodeID(canary) {
						slowCopies(new(atomic.Int64))(ck)
					}
				}, withStorage(false, replicas))
				wantOnCanary := func(after string, want int) {
					t.Helper()
					got := 0
					for _, p := range c.Node(canary).Snapshot().Partitions {
						if p.Replica(nodeID(canary)) != nil {
							got++
						}
					}
					if got != want {
						t.Fatalf("after %s, the canary has %d replicas, want %d", after, got, want)
					}
				}
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
				defer cancel()
				drain := func(i int) {
					t.Helper()
					if err := c.Node(canary).Admin().Drain(ctx, nodeID(i), nil); err != nil {
						t.Fatal(err)
					}
				}

				c.Restart(canary)
				c.WaitHealthy()
				wantOnCanary("its start", 0)

				p := c.Node(canary).Snapshot().Partitions[0]
				err := c.Node(canary).Admin().MovePartition(ctx, p.ID, p.Primary, nodeID(canary))
				if !errors.Is(err, clusterkit.ErrInvalid) {
					t.Fatalf("a move to the canary returned %v, want ErrInvalid", err)
				}

				c.Kill(1)
				time.Sleep(90 * time.Second) // Healing begins after a minute.
				c.Restart(1)
				c.WaitHealthy()
				wantOnCanary("the absence of a node", 0)

				drain(0)
				drain(1)
				wantOnCanary("the drain of all but one node with the store", 0)
				c.Restart(canary + 1)
				if err := c.Node(canary + 1).WaitReady(ctx); err != nil {
					t.Fatal(err)
				}

				drain(2)
				c.WaitHealthy()
				if p := c.Node(canary).Snapshot().Partitions[0]; p.Primary == "" || p.Replica(nodeID(2)) != nil {
					t.Errorf("after the last drain, got %+v, want it on the programs without a store", p)
				}
			})
		})
	}
}

// Nodes without storage get their replicas without a copy. That must end before the registration of a hook returns,
// because the program may then store data.
func TestStateless_LateHookCopiesTheNextMove(t *testing.T) {
	for name, register := range map[string]func(ck *clusterkit.ClusterKit, copied *atomic.Bool){
		"OnPartitionChange": func(ck *clusterkit.ClusterKit, copied *atomic.Bool) {
			ck.OnPartitionChange(func(_ string, _, to *clusterkit.Node) {
				if to.ID == ck.GetMyNodeID() {
					copied.Store(true)
				}
			})
		},
		"OnTransition": func(ck *clusterkit.ClusterKit, copied *atomic.Bool) {
			ck.OnTransition(func(_ context.Context, transition clusterkit.Transition) error {
				if transition.After == clusterkit.RoleLearner {
					copied.Store(true)
				}
				return nil
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newOwnerCluster(t, 3, declareRoute, withStorage(false, 1))
				key := c.keyOn(1)
				var copied atomic.Bool
				register(c.Node(1), new(atomic.Bool))
				register(c.Node(2), &copied)
				err := c.Node(0).Admin().MovePartition(t.Context(), c.partitionOf(key).ID, nodeID(1), nodeID(2))
				if err != nil {
					t.Fatal(err)
				}
				c.WaitHealthy()
				if primary := c.partitionOf(key).Primary; primary != nodeID(2) || !copied.Load() {
					t.Errorf("the primary is %s and copied = %t, want node-2 after a copy", primary, copied.Load())
				}
			})
		})
	}
}
