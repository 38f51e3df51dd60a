package systemtest

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

// singletonRuns follows the runs of singletons, and fails if two of one name overlap or if a token does not rise.
type singletonRuns struct {
	t *testing.T

	mu     sync.Mutex
	latest map[string]singletonRun
}

type singletonRun struct {
	node      string
	epoch     uint64
	isRunning bool
}

func (r *singletonRuns) declare(ck *clusterkit.ClusterKit, name string) {
	workload.Singleton(ck, name, func(ctx context.Context, token clusterkit.FencingToken) error {
		run := singletonRun{node: ck.GetMyNodeID(), epoch: token.Epoch, isRunning: true}
		r.mu.Lock()
		previous := r.latest[name]
		isRepeated := previous.node == run.node && previous.epoch == run.epoch // after an aborted move
		if previous.isRunning || (run.epoch <= previous.epoch && !isRepeated) {
			r.t.Errorf("%s has started as %+v after %+v", name, run, previous)
		}
		r.latest[name] = run
		r.mu.Unlock()

		<-ctx.Done()
		r.mu.Lock()
		defer r.mu.Unlock()
		run.isRunning = false
		r.latest[name] = run
		return nil
	})
}

// awaitSpread waits until the given number of singletons run on the given number of nodes.
func (r *singletonRuns) awaitSpread(singletons, nodes int) {
	r.t.Helper()
	eventually(r.t, fmt.Sprint(singletons, " singletons on ", nodes, " nodes"), func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		running, busy := 0, make(map[string]bool)
		for _, run := range r.latest {
			if run.isRunning {
				running++
				busy[run.node] = true
			}
		}
		return running == singletons && len(busy) == nodes
	})
}

func TestSingleton_SpreadsWithRisingTokens(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		t.Run(fmt.Sprint(replicas, " replicas"), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				names := []string{"billing", "indexer", "mailer", "outbox", "reports"}
				runs := &singletonRuns{t: t, latest: make(map[string]singletonRun)}
				c := newOwnerCluster(t, 5, func(ck *clusterkit.ClusterKit) {
					for _, name := range names {
						runs.declare(ck, name)
					}
				}, withReplicas(replicas), withoutStorage)
				runs.awaitSpread(5, 5)
				c.Kill(3)
				runs.awaitSpread(5, 4)
				c.Restart(3)
				runs.awaitSpread(5, 5)

				c.WaitHealthy()
				partitions := len(c.Node(0).Snapshot().Partitions)
				if err := c.Node(0).Admin().SplitPartitions(t.Context(), 2*partitions); err != nil {
					t.Fatal(err)
				}
				c.WaitHealthy()
				runs.awaitSpread(5, 5)
			})
		})
	}
}

func TestSingleton_TokenRisesAfterAReleaseWithoutIt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		runs := &singletonRuns{t: t, latest: make(map[string]singletonRun)}
		var names []string
		c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
			runs.declare(ck, "always")
			for _, name := range names {
				runs.declare(ck, name)
			}
		})
		rollOut := func(release ...string) {
			names = release
			for i := range c.Len() {
				if err := c.Node(i).Stop(); err != nil {
					t.Fatal(err)
				}
				c.Restart(i)
				c.WaitHealthy()
			}
			runs.awaitSpread(1+len(names), 1+len(names))
		}
		// Both names hash to one partition, so the one that comes second gets another home.
		first, second := "job", ""
		for i := 0; second == ""; i++ {
			if name := fmt.Sprint("job-", i); c.partitionOf(name).ID == c.partitionOf(first).ID {
				second = name
			}
		}
		rollOut(second)
		home := raftState(c.Node(0)).SingletonHome(second)
		for range 20 {
			admin, primary := c.Node(0).Admin(), raftState(c.Node(0)).Partitions[home.Index].Primary
			to := nodeID(0)
			if primary == to {
				to = nodeID(1)
			}
			if err := admin.MovePartition(t.Context(), home.ID, "", to); err != nil {
				t.Fatal(err)
			}
			c.WaitHealthy()
		}
		rollOut()
		rollOut(first, second)
		if got := raftState(c.Node(0)).SingletonHome(second); got.Index == home.Index {
			t.Errorf("the singleton has returned to %s, so its token has not been tested", got.ID)
		}
	})
}
