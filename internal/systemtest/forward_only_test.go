package systemtest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/cache"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
	"github.com/skshohagmiah/clusterkit/topology"
	"github.com/skshohagmiah/clusterkit/workload"
)

// awaitCondition polls until condition holds, for two minutes of virtual time.
func awaitCondition(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func wantNoError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantHealth checks the node's status, and that its warnings contain the text. "" means no warning.
func wantHealth(t *testing.T, ck *clusterkit.ClusterKit, status clusterkit.HealthStatus, warning string) {
	t.Helper()
	health := ck.Health()
	warnings := fmt.Sprint(
		health.Find(topology.ProblemOnlyForwards, topology.ProblemFewVoters, topology.ProblemLeaseGrowing))
	if health.Status != status || !strings.Contains(warnings, warning) || (warning == "" && warnings != "[]") {
		t.Fatalf("got %+v, want the status %s and the warning %q", health, status, warning)
	}
}

func TestForwardOnly_WebPodsComeAndGoWithoutMoves(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const workers, web = 3, 3
		// The web pods declare neither the table, nor the hook, nor the job.
		c := newOwnerCluster(t, workers+1, func(ck *clusterkit.ClusterKit) {
			if ck.GetMyNodeID() >= nodeID(web) {
				ck.Mount(workload.Route(ck, "test", queryKey, nil))
				return
			}
			table := replica.New[int](ck, "visits", replica.Options{})
			slowCopies(new(atomic.Int64))(ck)
			workload.RunOnPrimary(ck, "work", func(context.Context, int, clusterkit.FencingToken) error { return nil })
			ck.Mount(workload.Route(ck, "test", queryKey,
				http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if err := table.Set(r.Context(), queryKey(r), 1); err != nil {
						http.Error(w, err.Error(), http.StatusInternalServerError)
					}
				})))
		}, func(i int, o *clusterkit.Options) { o.ForwardOnly, o.NonVoter = i >= web, i >= web })
		var calls atomic.Int64
		stop := repeat(1, func() {
			wantReply(t, c.send(web, fmt.Sprint("GET /visit?key=", calls.Add(1)), ""), http.StatusOK, "")
			time.Sleep(200 * time.Millisecond)
		})
		defer stop()

		before := c.Node(0).Snapshot().Partitions
		c.Restart(4, 5, 6)
		c.WaitHealthy()
		wantNoError(t, c.Stop(4))
		c.Restart(4)
		c.Kill(4, 5, 6) // With workers, the loss of three nodes out of seven would pause healing.
		c.WaitHealthy()
		wantHealth(t, c.Node(web), clusterkit.Healthy, "")
		if after := c.Node(0).Snapshot(); !slices.Equal(before, after.Partitions) || after.Pause != nil {
			t.Fatalf("the web pods have changed the partitions, or caused the pause %+v", after.Pause)
		}
		wantReply(t, c.send(0, "GET /nodes", ""), http.StatusOK, "forwards only")

		for i := range workers {
			wantNoError(t, c.Stop(i))
			c.Restart(i)
			c.WaitHealthy()
		}
		p := c.Node(0).Snapshot().Partitions[0]
		err := c.Node(0).Admin().MovePartition(t.Context(), p.ID, p.Primary, nodeID(web))
		if !errors.Is(err, clusterkit.ErrInvalid) || !strings.Contains(err.Error(), "ForwardOnly") {
			t.Errorf("a move to a web pod returned %v, want ErrInvalid with the option", err)
		}
		backup := c.send(web, "POST /backup/export", "{}", "Content-Type: application/json")
		wantReply(t, backup, http.StatusBadRequest, "ForwardOnly")
		if raftState(c.Node(0)).HasReplicas(nodeID(web)) {
			t.Error("the web pod has replicas")
		}
	})
}

func TestForwardOnly_CallsTablesLocksAndCachesThroughAFailover(t *testing.T) {
	type app struct {
		table *replica.Table[int]
		locks *lock.Table
		names *cache.Cache[string]
	}
	bubble.Test(t, func(t *testing.T) {
		const web = 3
		c := clustertest.NewCluster(t, web+1, func(ck *clusterkit.ClusterKit) app {
			loader := func(context.Context, string) (string, error) { return ck.GetMyNodeID(), nil }
			return app{
				replica.New[int](ck, "numbers", replica.Options{}), lock.New(ck, "locks"),
				cache.New(ck, "names", cache.Options{MaxBytes: 1 << 20}, loader),
			}
		}, func(i int, o *clusterkit.Options) { o.ForwardOnly = i == web })
		callAll := func(round int) {
			t.Helper()
			for k := range 12 {
				key, ctx := fmt.Sprint(round, "-", k), t.Context()
				wantNoError(t, c.App(web).table.Set(ctx, key, k))
				held, err := c.App(web).locks.Lock(ctx, key)
				wantNoError(t, err)
				wantNoError(t, held.Unlock(ctx))
				if loadedOn, err := c.App(web).names.Get(ctx, key); err != nil || loadedOn == nodeID(web) {
					t.Fatalf("the cache has loaded %s on %q: %v", key, loadedOn, err)
				}
			}
		}
		callAll(0)
		c.Kill(1)
		callAll(1)
		time.Sleep(90 * time.Second) // Healing begins after a minute, and finds only the web pod.
		if raftState(c.Node(web)).HasReplicas(nodeID(web)) {
			t.Error("healing has given replicas to the web pod")
		}
		c.Restart(1)
		c.WaitHealthy()
		wantNoError(t, c.Node(web).Admin().SplitPartitions(t.Context(), 12))
		callAll(2)
		wantNoError(t, c.Node(web).Leave(t.Context()))
	})
}

func TestForwardOnly_NodeChangesItsKindWithoutLoss(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		forwards := map[int]bool{0: true}
		c := clustertest.NewCluster(t, 0, func(ck *clusterkit.ClusterKit) *replica.Table[int] {
			return replica.New[int](ck, "numbers", replica.Options{})
		}, withStorage(durable, 1), func(i int, o *clusterkit.Options) { o.ForwardOnly = forwards[i] })
		restartAs := func(i int, forwardOnly bool) {
			t.Helper()
			wantNoError(t, c.Stop(i))
			forwards[i] = forwardOnly
			c.Restart(i)
			wantNoError(t, c.Node(i).WaitReady(t.Context()))
		}
		const keys = 20
		wantAllKeysOn := func(i int) {
			t.Helper()
			awaitCondition(t, nodeID(i)+" has the only replicas", func() bool {
				return !slices.ContainsFunc(c.Node(0).Snapshot().Partitions, func(p *clusterkit.Partition) bool {
					return p.Primary != nodeID(i) || len(p.Replicas) != 1
				})
			})
			for k := range keys {
				if got, err := c.App(0).Get(t.Context(), fmt.Sprint(k)); got != k || err != nil {
					t.Fatalf("key %d: got %v, %v", k, got, err)
				}
			}
		}

		c.Restart(0)
		wantNoError(t, c.Node(0).WaitReady(t.Context()))
		wantHealth(t, c.Node(0), clusterkit.Critical, "every running node has ForwardOnly")
		c.Restart(1)
		c.WaitHealthy()
		wantHealth(t, c.Node(0), clusterkit.Healthy, "")
		for k := range keys {
			wantNoError(t, c.App(0).Set(t.Context(), fmt.Sprint(k), k))
		}

		restartAs(1, true) // No other node can take the last copies, so it keeps and serves them.
		wantAllKeysOn(1)
		wantHealth(t, c.Node(1), clusterkit.Healthy, "every running node has ForwardOnly")
		restartAs(0, false)
		wantAllKeysOn(0)
	})
}
