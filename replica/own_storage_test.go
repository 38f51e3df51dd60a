package replica_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

// mixedCluster has three nodes. Its program keeps a version number in a table and in its own storage.
type mixedCluster struct {
	*clustertest.Cluster[*replica.Table[uint64]]
	t         *testing.T
	tableDirs [3]string
	// disks is the program's own storage: a version for each node and partition. It survives restarts.
	disks map[string]*[6]atomic.Uint64
}

// mixedKeys is enough keys to reach every partition.
const mixedKeys = 40

func newMixedCluster(t *testing.T) *mixedCluster {
	c := &mixedCluster{t: t, disks: map[string]*[6]atomic.Uint64{"node-0": {}, "node-1": {}, "node-2": {}}}
	c.Cluster = clustertest.NewCluster(t, 3, c.setUp, func(i int, options *clusterkit.Options) {
		c.tableDirs[i] = filepath.Join(options.DataDir, "replica")
	})
	return c
}

func (c *mixedCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *mixedCluster) setUp(node *clusterkit.ClusterKit) *replica.Table[uint64] {
	disk := c.disks[node.GetMyNodeID()]
	node.OnTransition(func(_ context.Context, t clusterkit.Transition) error {
		if t.After == clusterkit.RoleLearner && t.Primary != nil {
			disk[t.Partition].Store(c.disks[t.Primary.ID][t.Partition].Load())
		}
		return nil
	})
	c.must(replica.Configure(node, replica.NodeOptions{LogBytes: 32 << 20}))
	return replica.New[uint64](node, "versions", replica.Options{})
}

func (c *mixedCluster) writeTable(version uint64) {
	for key := range mixedKeys {
		c.must(c.App(0).Set(c.t.Context(), fmt.Sprint(key), version))
	}
}

func (c *mixedCluster) writeStorage(nodes []int, version uint64) {
	for _, node := range nodes {
		disk := c.disks[c.Node(node).GetMyNodeID()]
		for partition := range disk {
			disk[partition].Store(version)
		}
	}
}

func (c *mixedCluster) checkVersion(nodes []int, want uint64) {
	for key := range mixedKeys {
		got, err := c.App(0).Get(c.t.Context(), fmt.Sprint(key))
		if err != nil || got != want {
			c.t.Fatalf("table key %d = %d, %v; want %d", key, got, err, want)
		}
	}
	for _, node := range nodes {
		disk := c.disks[c.Node(node).GetMyNodeID()]
		for partition := range disk {
			if got := disk[partition].Load(); got != want {
				c.t.Fatalf("own storage of node %d, partition %d = %d, want %d", node, partition, got, want)
			}
		}
	}
}

func TestOwnStorage_StartRefusesOnPositionWithTables(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	node, err := clusterkit.NewClusterKit(clusterkit.Options{NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Stop()
	node.OnPosition(func(int) (epoch, sequence uint64) { return 0, 0 })
	replica.New[int](node, "numbers", replica.Options{})

	if err := node.Start(); !errors.Is(err, clusterkit.ErrInvalid) || !strings.Contains(err.Error(), "OnPosition") {
		t.Errorf("Start = %v, want ErrInvalid that names OnPosition", err)
	}
}

func TestOwnStorage_NeitherSideDecidesForTheOther(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newMixedCluster(t)
		node := c.Node(0)

		err := node.Admin().SplitPartitions(t.Context(), 12)
		if !errors.Is(err, clusterkit.ErrConflict) {
			t.Errorf("SplitPartitions without OnSplit = %v, want ErrConflict", err)
		}
	})
}

func TestOwnStorage_SurvivesARebuildOfTheTables(t *testing.T) {
	all := []int{0, 1, 2}
	for name, killed := range map[string][]int{"one node": {0}, "power failure": all} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newMixedCluster(t)
				c.writeTable(1)
				c.writeStorage(all, 1)
				c.Kill(killed...)
				c.must(os.RemoveAll(filepath.Join(c.tableDirs[0], "wal")))

				c.Restart(killed...)
				c.WaitHealthy()

				c.checkVersion(all, 1)
				_, err := os.Stat(c.tableDirs[0] + ".damaged")
				c.must(err)
			})
		})
	}
}
