package replica_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/replicatest"
)

// mixedCluster has three nodes. Its program keeps a version number in a table and in its own storage.
type mixedCluster struct {
	*replicatest.Cluster[*replica.Table[uint64]]
	t         *testing.T
	tableDirs [3]string
	// disks is the program's own storage: a version for each node and partition. It survives restarts.
	disks map[string]*[6]atomic.Uint64
	// positionDelay is the duration of each call of OnPosition.
	positionDelay time.Duration
	// padding is a second table, on the node that has started last.
	padding atomic.Pointer[replica.Table[[]byte]]
}

// mixedKeys is enough keys to reach every partition.
const mixedKeys = 40

func newMixedCluster(t *testing.T) *mixedCluster {
	c := &mixedCluster{t: t, disks: map[string]*[6]atomic.Uint64{"node-0": {}, "node-1": {}, "node-2": {}}}
	c.Cluster = replicatest.NewCluster(t, 3, c.setUp, func(i int, options *clusterkit.Options) {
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
	delay := c.positionDelay
	node.OnPosition(func(partition int) (epoch, sequence uint64) {
		time.Sleep(delay)
		return 1, disk[partition].Load()
	})
	node.OnTransition(func(_ context.Context, t clusterkit.Transition) error {
		if t.After == clusterkit.RoleLearner && t.Primary != nil {
			disk[t.Partition].Store(c.disks[t.Primary.ID][t.Partition].Load())
		}
		return nil
	})
	c.must(replica.Configure(node, replica.NodeOptions{LogBytes: 32 << 20}))
	c.padding.Store(replica.New[[]byte](node, "padding", replica.Options{}))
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

// backUpTables copies the table files of nodes. The result puts them back while the nodes are down.
func (c *mixedCluster) backUpTables(nodes []int) (restore func()) {
	synctest.Wait() // No goroutine writes a file until virtual time advances.
	for _, node := range nodes {
		c.must(os.CopyFS(c.tableDirs[node]+".old", os.DirFS(c.tableDirs[node])))
	}
	return func() {
		for _, node := range nodes {
			c.must(os.RemoveAll(c.tableDirs[node]))
			c.must(os.CopyFS(c.tableDirs[node], os.DirFS(c.tableDirs[node]+".old")))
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

func TestOwnStorage_FullRestartKeepsTheNewestOfBoth(t *testing.T) {
	all := []int{0, 1, 2}
	for name, test := range map[string]struct {
		staleTables, staleStorage, returning []int
		positionDelay                        time.Duration
	}{
		"slow OnPosition":           {staleTables: []int{0, 1}, returning: all, positionDelay: time.Second},
		"stale storage":             {staleStorage: []int{0, 1}, returning: all},
		"stale tables":              {staleTables: []int{0}, returning: all},
		"newest on different nodes": {staleTables: []int{0}, staleStorage: []int{1, 2}, returning: all},
		"one node stays down":       {staleTables: []int{0}, staleStorage: []int{1}, returning: []int{0, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newMixedCluster(t)
				c.writeTable(1)
				restoreTables := c.backUpTables(test.staleTables)
				c.writeTable(2)
				c.writeStorage(all, 2)
				c.Kill(all...)
				restoreTables()
				c.writeStorage(test.staleStorage, 1)
				c.positionDelay = test.positionDelay

				c.Restart(test.returning...)
				c.WaitHealthy()

				c.checkVersion(test.returning, 2)
			})
		})
	}
}

func TestOwnStorage_TransferWaitsForANodeThatRestarts(t *testing.T) {
	all := []int{0, 1, 2}
	bubble.Test(t, func(t *testing.T) {
		c := newMixedCluster(t)
		c.writeTable(1)
		restoreTables := c.backUpTables([]int{0})
		for range 20 { // One partition falls so far behind that it needs a snapshot.
			c.must(c.padding.Load().Set(t.Context(), "key", make([]byte, 256<<10)))
		}
		c.writeTable(2)
		c.writeStorage([]int{0}, 2)
		c.Kill(all...)
		restoreTables()
		c.positionDelay = 200 * time.Millisecond
		c.Restart(all...)
		for view := c.Node(1).Snapshot(); !view.Partitions[0].TransfersTables; view = c.Node(1).Snapshot() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			err := c.Node(1).WaitVersion(ctx, view.Version+1)
			cancel()
			c.must(err)
		}

		c.Kill(0)
		time.Sleep(5 * time.Second) // The outage is longer than an election's wait for replicas.
		c.Restart(0)
		c.WaitHealthy()

		c.checkVersion(all, 2)
	})
}

func TestOwnStorage_NeitherSideDecidesForTheOther(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newMixedCluster(t)
		node := c.Node(0)

		err := node.Admin().SplitPartitions(t.Context(), 12)
		if !errors.Is(err, clusterkit.ErrConflict) {
			t.Errorf("SplitPartitions without OnSplit = %v, want ErrConflict", err)
		}

		partitions := node.Snapshot().Partitions
		token, err := node.Token(partitions[slices.IndexFunc(partitions, node.IsPrimary)])
		c.must(err)
		err = node.MarkInSync(t.Context(), token, "node-1", 0)
		if !errors.Is(err, clusterkit.ErrInvalid) {
			t.Errorf("MarkInSync with tables = %v, want ErrInvalid", err)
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
