package systemtest

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/raftstore/recovery"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Without positions, the partitions resume in the commit that registers the only survivor.
func TestRecovery_CallsOnEventOnTheSurvivor(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var reported atomic.Int64
		c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
			ck.OnEvent(func(e topology.Event) {
				if e.Kind == topology.EventDataLoss {
					reported.Add(int64(len(e.Partitions)))
				}
			})
		}, withStorage(durable, 3))
		c.Kill(0, 1, 2)
		recoverNode(t, c.DataDir(0))

		for _, start := range []string{"first", "second"} { // The second start must not repeat the report.
			c.Restart(0)
			time.Sleep(10 * time.Second)
			if got := reported.Load(); got != 8 {
				t.Errorf("after the %s start, OnEvent has reported %d partitions, want 8", start, got)
			}
			c.Kill(0)
		}
	})
}

// A node that rejoins receives entries that are more than four billion beyond the old ones in its log.
func TestRecovery_LeavesARejoinedNodeALogWithoutAGap(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 3, declareRoute)
		c.Kill(0, 1, 2)
		recoverNode(t, c.DataDir(0))
		c.Restart(0)
		c.Restart(1, 2)
		c.WaitHealthy()

		c.Kill(1)
		c.Restart(1) // It verifies its log, which would take hours with the gap.

		c.WaitHealthy()
	})
}

// recoverNode makes a stopped node the only voter, like "clusterkit recover".
func recoverNode(t *testing.T, dataDir string) {
	t.Helper()
	store, err := recovery.OpenStopped(dataDir, "")
	if err != nil {
		t.Fatal(err)
	}
	plan, planErr := store.State().PlanRecovery(nil)
	_, err = store.Recover(plan, time.Now())
	if err := errors.Join(planErr, err, store.Close()); err != nil {
		t.Fatal(err)
	}
}
