package systemtest

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func withVolatileStorage(_ int, o *clusterkit.Options) { o.Storage = clusterkit.StorageVolatile }

// newClusterWithOneCopy returns three volatile nodes whose copies do not finish. Only node-1 is in-sync. node-2 has
// started empty, and node-0 has been cut off after that, so it has the data but the newer session.
func newClusterWithOneCopy(t *testing.T, initialNodes int) *clustertest.Cluster[any] {
	t.Helper()
	var copyTime atomic.Int64
	c := clustertest.NewCluster(t, initialNodes, func(ck *clusterkit.ClusterKit) any {
		slowCopies(&copyTime)(ck)
		return nil
	}, withVolatileStorage, func(_ int, o *clusterkit.Options) { o.Config.PartitionCount = 1 })
	time.Sleep(61 * time.Second)
	copyTime.Store(int64(time.Hour))
	c.Restart(2)
	time.Sleep(15 * time.Second)
	c.Partition(0)
	time.Sleep(4 * time.Second)
	c.Heal()
	time.Sleep(4 * time.Second)
	return c
}

func TestVolatile_EmptyReplicaLosesToOneWithData(t *testing.T) {
	t.Parallel()
	for name, initialNodes := range map[string]int{"restarted": 3, "new": 2} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newClusterWithOneCopy(t, initialNodes)
				c.Restart(1)
				time.Sleep(10 * time.Second)
				if p := c.Node(0).Snapshot().Partitions[0]; p.Primary != nodeID(0) {
					t.Errorf("got %+v, want node-0 as the primary", p)
				}
			})
		})
	}
}

func TestVolatile_PartitionAndRolloutWaitForASilentLastCopy(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newClusterWithOneCopy(t, 3)
		c.Partition(1)
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		if c.Node(2).WaitReady(ctx) == nil {
			t.Error("the empty node is ready")
		}
		<-ctx.Done()
		c.Heal()
		time.Sleep(10 * time.Second)
		if p := c.Node(0).Snapshot().Partitions[0]; p.Primary != nodeID(1) || p.Losses != 0 {
			t.Errorf("got %+v, want node-1 as the primary, and no loss", p)
		}
	})
}
