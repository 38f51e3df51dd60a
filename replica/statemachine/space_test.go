package statemachine_test

import (
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

var overwrite = tablebackup.Options{Tables: []string{machineName}, Overwrite: true}

// fillableDisk reports that it is full while isFull is set.
type fillableDisk struct {
	vfs.FS
	isFull *atomic.Bool
}

func (d fillableDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	if d.isFull.Load() {
		return vfs.DiskUsage{TotalBytes: 1 << 30, UsedBytes: 1 << 30}, nil
	}
	return vfs.DiskUsage{TotalBytes: 1 << 30, AvailBytes: 1 << 30}, nil
}

// newFillableCluster returns a cluster, and a function that fills or frees the disks of its first nodes.
func newFillableCluster(t *testing.T, k kind, nodes int, options ...statemachine.Option) (*cluster, func(bool)) {
	c := &cluster{t: t, faults: &faults{}, totals: make(map[string]int64)}
	disk := fillableDisk{FS: vfs.Default, isFull: new(atomic.Bool)}
	c.Cluster = clustertest.NewCluster(t, nodes, func(node *clusterkit.ClusterKit) app {
		declared := k.declare(node, c.faults, options...)
		if nodeNumber(node.GetMyNodeID()) < nodes {
			service.Of(attach.Of(node)).AdjustServer(func(config *server.Config) { config.Storage.FS = disk })
		}
		return declared
	}, func(_ int, o *clusterkit.Options) { o.Config.PartitionCount, o.Config.ReplicationFactor = 4, nodes })
	return c, func(isFull bool) {
		disk.isFull.Store(isFull)
		c.await("the nodes have measured their disks and states", func() bool {
			isLate := func(n *clusterkit.Node) bool { return (n.Impairment == clusterkit.ImpairmentDiskFull) != isFull }
			return !slices.ContainsFunc(c.Node(0).Snapshot().Nodes, isLate) &&
				!slices.ContainsFunc(c.allStatuses(), func(s machine.Status) bool { return s.Bytes == 0 })
		})
	}
}

func TestFullDisk_AcceptsDeletesAndRefusesASplit(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c, setFull := newFillableCluster(t, k, 3)
		c.addToAll(1)
		setFull(true)
		_, err := c.App(0).Propose(t.Context(), keyName(0), add{})
		wantRefusal(t, err, replica.ErrFull, "WithFreesSpace")
		for i := range keyCount {
			must(c.App(0).Propose(t.Context(), keyName(i), add{}, statemachine.WithFreesSpace()))
		}
		c.await("the smaller states are saved, and the logs trimmed", func() bool {
			return !slices.ContainsFunc(c.allStatuses(), func(s machine.Status) bool { return s.Floor < s.Applied })
		})
		wantRefusal(t, c.Node(0).Admin().SplitPartitions(t.Context(), 8), clusterkit.ErrConflict, "has no room for")
		setFull(false)
		c.splitTo(8)
		c.check()
	})
}

func TestFullDisk_SendsItsStatesToNewNodes(t *testing.T) {
	for name, added := range map[string][]int{"from the primary": {1}, "from a follower": {2, 3}} {
		t.Run(name, func(t *testing.T) {
			forEachKind(t, func(t *testing.T, k kind) {
				c, setFull := newFillableCluster(t, k, len(added), tinyLog)
				c.awaitTrims()
				setFull(true)
				c.beforeSave.Store(new(func(node string, _ *counterState) error {
					if nodeNumber(node) < len(added) {
						return errors.New("no space left on device")
					}
					return nil
				}))
				c.Restart(added...)
				for key, want := range c.totals {
					c.await("the key has its total, and takes commands", func() bool {
						total, err := c.App(0).Propose(t.Context(), key, add{})
						return err == nil && total == want
					})
				}
			})
		})
	}
}

func TestRestore_KeepsTheLiveMachineUntilTheBackupOpens(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c, setFull := newFillableCluster(t, k, 3)
		c.addToAll(1)
		b := c.backUp()
		c.addToAll(1)

		publish := c.loadBackup(b, overwrite)
		setFull(true)
		wantRefusal(t, publish(), clusterkit.ErrConflict, "has no room")
		setFull(false)
		c.check()

		c.beforeOpen.Store(new(func(node string) error {
			if node == nodeID(2) {
				return errors.New("the format is unknown")
			}
			return nil
		}))
		wantRefusal(t, c.loadBackup(b, overwrite)(), clusterkit.ErrConflict, "the format is unknown")
		c.beforeOpen.Store(nil)
		c.check()
		c.await("the trials have left no directory", func() bool {
			return len(must(filepath.Glob(filepath.Join(machine.Dir(c.DataDir(2)), "*")))) == 1
		})

		// Four such opens take longer than one request, and the second request does not start again.
		c.openTime.Store(int64(9 * time.Second))
		publish = c.loadBackup(b, overwrite)
		wantRefusal(t, publish(), clusterkit.ErrUnavailable, tablebackup.StillOpening)
		c.succeed(publish())
		c.openTime.Store(0)
		c.totals = maps.Clone(b.totals)
		c.check()
	})
}

// wantGap expects that a backup lacks some partitions of the machine, and that a restore leaves the machine alone.
func (c *cluster) wantGap(b *backup, partitions int, reason string) {
	c.t.Helper()
	plan := b.plan(overwrite)
	if len(plan.Tables) != 0 || len(plan.Skipped) != 1 {
		c.t.Fatalf("the restore has %v, and skips %v", plan.Tables, plan.Skipped)
	}
	if gap := plan.Skipped[0]; len(gap.Partitions) != partitions || !strings.Contains(gap.Reason, reason) {
		c.t.Errorf("got %v; want %d partitions and %q", gap, partitions, reason)
	}
}

func TestBackup_HasAllButAStoppedPartition(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3)
		c.addToAll(1)
		c.beforeApply.Store(new(func(string, *statemachine.Command[add]) error { return errors.New("a bug") }))
		_, _ = c.App(0).Propose(t.Context(), keyName(0), add{})
		started := time.Now()
		b := c.backUp()
		if took := time.Since(started); took > 10*time.Second {
			t.Errorf("the backup took %v", took)
		}
		c.wantGap(b, 1, "a bug")
		c.Kill(0, 1, 2)

		target := newCluster(t, k, 1)
		target.restore(b, tablebackup.Options{Partial: true})
		for key := range target.totals {
			if target.partitionOf(key).Index == target.partitionOf(keyName(0)).Index {
				target.totals[key] = 0
			}
		}
		target.addToAll(1)
		target.check()
	})
}
