package systemtest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/topology"
)

// A copy to a program without a store succeeds without copying anything, and its source would then delete the data.
func TestStateless_GetsNoReplicaOfAStore(t *testing.T) {
	for _, test := range []struct {
		replicas int
		canary   clusterkit.Storage
	}{{1, noStorage}, {2, noStorage}, {3, noStorage}, {1, durable}, {3, durable}} {
		t.Run(fmt.Sprint(test.replicas, " replicas, ", test.canary), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				const canary = 3
				c := newOwnerCluster(t, canary, func(ck *clusterkit.ClusterKit) {
					declareRoute(ck)
					if ck.GetMyNodeID() < nodeID(canary) {
						slowCopies(new(atomic.Int64))(ck)
					}
				}, withStorage(durable, test.replicas), func(i int, o *clusterkit.Options) {
					if i >= canary {
						o.Storage = test.canary
					}
				})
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

				must(t, c.Node(canary).Admin().Configure(ctx, clusterkit.Settings{MinInSyncReplicas: 1}))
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

var dataHooks = map[string]func(*clusterkit.ClusterKit){
	"OnTransition": slowCopies(new(atomic.Int64)),
	"OnPartitionChange": func(ck *clusterkit.ClusterKit) {
		ck.OnPartitionChange(func(string, *clusterkit.Node, *clusterkit.Node) {})
	},
	"OnPosition": func(ck *clusterkit.ClusterKit) {
		ck.OnPosition(func(int) (epoch, sequence uint64) { return 0, 0 })
	},
}

func wantStorageError(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, clusterkit.ErrInvalid) || !strings.Contains(err.Error(), "Options.Storage") {
		t.Errorf("got %v, want ErrInvalid that names Options.Storage", err)
	}
}

func TestStorageNone_StartRefusesAStore(t *testing.T) {
	stores := maps.Clone(dataHooks)
	stores["table"] = func(ck *clusterkit.ClusterKit) { replica.New[int](ck, "t", replica.Options{}) }
	for name, declare := range stores {
		t.Run(name, func(t *testing.T) {
			ck, err := clusterkit.NewClusterKit(clusterkit.Options{
				NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: t.TempDir(), Storage: noStorage,
				Logger: slog.New(slog.DiscardHandler),
			})
			if err != nil {
				t.Fatal(err)
			}
			defer ck.Stop()
			declare(ck)
			wantStorageError(t, ck.Start())
		})
	}
}

func TestStorageNone_LateHookStopsTheNode(t *testing.T) {
	for name, register := range dataHooks {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newOwnerCluster(t, 1, declareRoute, withStorage(noStorage, 1))
				register(c.Node(0))
				<-c.Node(0).Done()
				wantStorageError(t, c.Node(0).Err())
				c.Kill(0)
			})
		})
	}
}

func TestStorage_FollowsTheOptionAcrossRestarts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var storage clusterkit.Storage
		c := newOwnerCluster(t, 3, declareRoute, func(_ int, o *clusterkit.Options) { o.Storage = storage })
		for _, storage = range []clusterkit.Storage{noStorage, durable} {
			for i := range c.Len() {
				c.Kill(i)
				c.Restart(i)
				c.WaitHealthy()
				if got := c.Node(i).Snapshot().Node(nodeID(i)).Storage; got != storage {
					t.Errorf("%s has the storage %v, want %v", nodeID(i), got, storage)
				}
			}
			checkServedWithoutLoss(t, c.Node(0))
		}
	})
}

func TestStorage_OfflinePartitionNamesTheOptionUnlessThereIsAStore(t *testing.T) {
	for _, hasHook := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			c := newOwnerCluster(t, 3, declareRoute, withStorage(durable, 1))
			if hasHook {
				for i := range c.Len() {
					dataHooks["OnPartitionChange"](c.Node(i))
				}
			}
			c.Kill(2)
			time.Sleep(10 * time.Second)
			text := fmt.Sprint(c.Node(0).Health().Find(topology.ProblemOffline))
			if !strings.Contains(text, "for node-2") || strings.Contains(text, "Options.Storage") == hasHook {
				t.Errorf("with a hook = %t, got %s", hasHook, text)
			}
		})
	}
}
