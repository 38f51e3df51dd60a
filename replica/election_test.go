package replica_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/topology"
)

// electionCluster starts with three nodes and one partition, whose table files a test can replace by older ones.
type electionCluster struct {
	*clustertest.Cluster[*replica.Table[int]]
	t         *testing.T
	tableDirs [4]string
	losses    atomic.Int64
}

func runElection(t *testing.T, test func(c *electionCluster)) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := &electionCluster{t: t}
		setUp := func(node *clusterkit.ClusterKit) *replica.Table[int] {
			node.OnEvent(func(e topology.Event) {
				if e.Kind == topology.EventDataLoss {
					c.losses.Add(1)
				}
			})
			c.must(replica.Configure(node, replica.NodeOptions{LogBytes: 32 << 20}))
			return replica.New[int](node, "numbers", replica.Options{})
		}
		c.Cluster = clustertest.NewCluster(t, 3, setUp, func(i int, options *clusterkit.Options) {
			options.Config = &clusterkit.Config{PartitionCount: 1}
			c.tableDirs[i] = filepath.Join(options.DataDir, "replica")
		})
		test(c)
	})
}

func (c *electionCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// writeUpTo sets the key to each number up to last, with one write each.
func (c *electionCluster) writeUpTo(node, last int) {
	for value := range last {
		c.must(c.App(node).Set(c.t.Context(), "key", value+1))
	}
}

func (c *electionCluster) wantValue(node, want int) {
	c.t.Helper()
	if got, err := c.App(node).Get(c.t.Context(), "key"); err != nil || got != want {
		c.t.Errorf("the key is %d, %v; want %d", got, err, want)
	}
}

// backUp copies the table files of nodes. The result puts them back while the nodes are down.
func (c *electionCluster) backUp(nodes ...int) (restore func()) {
	synctest.Wait() // No goroutine writes a file until virtual time advances.
	for _, node := range nodes {
		c.must(os.CopyFS(c.tableDirs[node]+".old", os.DirFS(c.tableDirs[node])))
	}
	return func() {
		for _, node := range nodes {
			c.must(os.RemoveAll(c.tableDirs[node]))
			c.must(os.Rename(c.tableDirs[node]+".old", c.tableDirs[node]))
		}
	}
}

// rollbacks returns the nodes whose disks the cluster has named.
func (c *electionCluster) rollbacks(observer int) (nodes []string) {
	for _, n := range attach.Of(c.Node(observer)).Topology().Nodes {
		if n.Rollbacks > 0 {
			nodes = append(nodes, n.ID)
		}
	}
	return nodes
}

func TestElection_NamesADiskThatLostAcknowledgedWrites(t *testing.T) {
	runElection(t, func(c *electionCluster) {
		c.writeUpTo(0, 1)
		restore := c.backUp(1)
		c.writeUpTo(0, 10)
		c.Kill(0, 1, 2)
		restore()

		c.Restart(0, 1)
		c.WaitHealthy()

		c.wantValue(1, 10)
		if named := fmt.Sprint(c.rollbacks(1)); named != "[node-1]" || c.losses.Load() > 0 {
			c.t.Errorf("the cluster names %s after %d losses, want node-1 and none", named, c.losses.Load())
		}
	})
}

func TestElection_RecordsALossBeforeALateReplicaIsOverwritten(t *testing.T) {
	runElection(t, func(c *electionCluster) {
		c.writeUpTo(0, 1)
		restore := c.backUp(0, 1)
		c.writeUpTo(0, 10)
		c.Kill(0, 1, 2)
		restore()
		c.Restart(0, 1)
		c.WaitHealthy()
		if c.losses.Load() > 0 {
			c.t.Fatal("the cluster reports a loss before it has any evidence")
		}

		c.Restart(2)
		c.WaitHealthy()

		if c.losses.Load() == 0 || len(c.rollbacks(0)) == 0 {
			c.t.Errorf("the cluster names %v after %d losses, want some of both", c.rollbacks(0), c.losses.Load())
		}
	})
}

// splitWithout replaces the replica of a node that is down, splits the partition, and starts that node again.
func (c *electionCluster) splitWithout(late int) {
	others := slices.DeleteFunc([]int{0, 1, 2}, func(node int) bool { return node == late })
	c.Restart(others...)
	c.WaitHealthy()
	c.Restart(3)
	time.Sleep(2 * time.Minute) // The cluster heals.
	c.must(c.Node(3).Admin().SplitPartitions(c.t.Context(), 2))
	if p := attach.Of(c.Node(3)).Topology().Partitions[1]; len(p.Absentees) != 1 || c.losses.Load() > 0 {
		c.t.Fatalf("the absentees are %+v after %d losses, want one and none", p.Absentees, c.losses.Load())
	}
	c.Restart(late)
	c.WaitHealthy()
	if p := attach.Of(c.Node(3)).Topology().Partitions[1]; len(p.Absentees) > 0 {
		c.t.Fatalf("the cluster still waits for %+v", p.Absentees)
	}
}

func TestElection_RecordsNoLossForAWriteInFlightThatMissedASplit(t *testing.T) {
	runElection(t, func(c *electionCluster) {
		c.writeUpTo(0, 1)
		primary := slices.Index([]string{"node-0", "node-1", "node-2"}, c.Node(0).Snapshot().Partitions[0].Primary)
		c.Cut(primary, (primary+1)%3)
		c.Cut(primary, (primary+2)%3)
		ctx, cancel := context.WithTimeout(c.t.Context(), 20*time.Millisecond)
		defer cancel()
		if err := c.App(primary).Set(ctx, "key", 2); err == nil {
			c.t.Fatal("a write succeeded without the followers")
		}
		c.Kill(0, 1, 2)
		c.Heal()

		c.splitWithout(primary)

		c.wantValue(primary, 1)
		if named := c.rollbacks(3); c.losses.Load() > 0 || len(named) > 0 {
			c.t.Errorf("the cluster names %v after %d losses, want neither", named, c.losses.Load())
		}
	})
}

func TestElection_RecordsALossOfAReplicaThatMissedASplit(t *testing.T) {
	runElection(t, func(c *electionCluster) {
		c.writeUpTo(0, 1)
		restore := c.backUp(0, 1)
		c.writeUpTo(0, 10)
		c.Kill(0, 1, 2)
		restore()

		c.splitWithout(2)

		for _, p := range attach.Of(c.Node(3)).Topology().Partitions {
			if p.Losses != 1 {
				c.t.Errorf("%s has %d losses, want 1", p.ID, p.Losses)
			}
		}
	})
}

// No later entry carries the commit index of the last write to the disks.
func TestElection_RecordsTheLossOfASingleWrite(t *testing.T) {
	const commitIndexDelay = 200 * time.Millisecond // by then, a replica has stored that the write is committed
	for name, late := range map[string]int{"the primary is late": 1, "a follower is late": 2} {
		t.Run(name, func(t *testing.T) {
			runElection(t, func(c *electionCluster) {
				c.writeUpTo(0, 1)
				if p := c.Node(0).Snapshot().Partitions[0]; p.Primary != "node-1" {
					c.must(c.Node(0).Admin().PauseRebalancing(c.t.Context(), time.Hour, ""))
					c.must(c.Node(0).Admin().MovePartition(c.t.Context(), p.ID, p.Primary, "node-1"))
					c.WaitHealthy()
					c.must(c.Node(0).Admin().UnpinPartition(c.t.Context(), p.ID))
				}
				restore := c.backUp(0, 3-late)
				c.must(c.App(0).Set(c.t.Context(), "key", 2))
				time.Sleep(commitIndexDelay)
				c.Kill(0, 1, 2)
				restore()
				c.Restart(0, 3-late)
				c.WaitHealthy()

				c.Restart(late)
				c.WaitHealthy()

				if c.losses.Load() == 0 {
					c.t.Error("the cluster has overwritten an acknowledged write, and reports no loss")
				}
			})
		})
	}
}

func TestElection_PrefersTheNewestRunningReplicaToTheOperatorsChoice(t *testing.T) {
	for name, operate := range map[string]func(clusterkit.Admin) error{
		"remove":  func(admin clusterkit.Admin) error { return admin.RemoveNode(context.Background(), "node-2", true) },
		"promote": func(admin clusterkit.Admin) error { return admin.PromoteReplica(context.Background(), "node-0") },
	} {
		t.Run(name, func(t *testing.T) {
			runElection(t, func(c *electionCluster) {
				c.writeUpTo(0, 1)
				c.Kill(0)
				c.writeUpTo(1, 10)
				c.must(c.Node(1).Stop())
				c.Kill(1, 2)
				c.Restart(0, 1)
				time.Sleep(10 * time.Second) // virtual time, in which the partition must stay offline

				c.must(operate(c.Node(0).Admin()))
				c.WaitHealthy()

				c.wantValue(0, 10)
			})
		})
	}
}
