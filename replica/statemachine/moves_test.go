package statemachine_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
)

// drains starts to drain a node, and reports whether that ends soon.
func (c *cluster) drains(node int) bool {
	ctx, cancel := context.WithTimeout(c.t.Context(), 20*time.Second)
	defer cancel()
	return c.Node(node).Admin().Drain(ctx, nodeID(node), nil) == nil
}

func TestMove_ToABuildThatDropsAFieldWaitsForAnOperator(t *testing.T) {
	t.Parallel()
	for _, size := range []struct{ nodes, factor int }{{1, 1}, {1, 3}, {3, 3}} {
		t.Run(fmt.Sprintf("%+v", size), func(t *testing.T) {
			forgets, added := false, size.nodes
			runCustom(t, size.nodes, size.factor, forgetfulBuild(&forgets), func(t *testing.T, c *cluster) {
				c.add(0, "alice", 1)
				wantHeldBack := func(when string) {
					if c.drains(0) || c.isInSync(added, "alice") {
						t.Fatalf("%s, the new replica has joined", when)
					}
					c.awaitOwnDifference(added, "its checksum")
				}
				forgets = true
				c.Restart(added)
				wantHeldBack("at first")
				if size.nodes == 1 { // Otherwise the drain ends with the two other old replicas.
					c.Kill(added)
					c.Restart(added)
					wantHeldBack("after a restart")
				}
				c.succeed(c.repairFrom(0))
				wantHeldBack("after a repair under the same build")

				c.succeed(c.repairFrom(added))
				c.await("the chosen replica has joined", func() bool { return c.isInSync(added, "alice") })
			})
		})
	}
}

func TestMove_EndsAlthoughChecksumFails(t *testing.T) {
	runCustom(t, 1, 1, withChecksumHook(func(*counters) { panic("a bug") }), func(t *testing.T, c *cluster) {
		c.add(0, "alice", 1)
		c.Restart(1)
		c.await("the move has ended", func() bool { return c.drains(0) })
	})
}

func TestNewReplica_DoesNotReplayUnderNewRules(t *testing.T) {
	runEachKind(t, 1, 2, func(t *testing.T, c *cluster) {
		c.add(0, "alice", 7)
		c.doubleOn(0, 1)
		c.succeed(c.Start(1))
		c.check()
	})
}

// smallDisk always has smallDiskBytes free.
type smallDisk struct{ vfs.FS }

const smallDiskBytes = 20 << 20

func (smallDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: smallDiskBytes, AvailBytes: smallDiskBytes}, nil
}

func TestFullDisk_KeepsRoomForTheNextOpen(t *testing.T) {
	declare := func(node *clusterkit.ClusterKit, f *faults) app {
		declared := inMemory.declare(node, f, smallLog)
		service.Of(attach.Of(node)).AdjustServer(func(c *server.Config) { c.Storage.FS = smallDisk{vfs.Default} })
		return declared
	}
	runCustom(t, 1, 1, declare, func(t *testing.T, c *cluster) {
		c.beforeSave.Store(new(func(_ string, state *counterState) error {
			state.Histories[strings.Repeat("x", smallDiskBytes)] = 1
			return nil
		}))
		must(c.App(0).Propose(t.Context(), "alice", add{Note: strings.Repeat("x", 16<<10)}))
		proposeReturns := func(want error) func() bool {
			return func() bool {
				_, err := c.App(0).Propose(t.Context(), "alice", add{})
				return errors.Is(err, want)
			}
		}
		c.await("the copy that a restart needs fills the disk", proposeReturns(replica.ErrFull))
		c.Kill(0)
		c.Restart(0)
		c.await("the copy exists, and does not count twice", proposeReturns(nil))
	})
}

func TestSetAside_StaysInHealthAfterARestore(t *testing.T) {
	runCustom(t, 2, 2, inMemory.with(), func(t *testing.T, c *cluster) {
		c.add(0, "alice", 1)
		b := c.backUp()
		admin := replica.AdminOf(c.Node(0))
		c.succeed(admin.RepairMachine(t.Context(), machineName, c.partitionOf("alice").ID, nodeID(1)))
		c.restore(b, overwrite)
		c.stopAndStart(func() {})
		c.await("the new process warns", func() bool {
			return len(c.manager(0).Problems()) == 1 &&
				slices.ContainsFunc(c.Node(0).Health().Problems, func(p clusterkit.Problem) bool {
					return p.Kind == topology.ProblemMachineSetAside && p.Subject.Name == machineName
				})
		})
	})
}

func TestStop_DoesNotSaveNewReplicasBeforeTheirComparison(t *testing.T) {
	runCustom(t, 1, 2, onDisk.with(), func(t *testing.T, c *cluster) {
		c.add(0, "alice", 1)
		var dir atomic.Value
		c.afterOpen.Store(new(func(m *counters) {
			if m.node == nodeID(1) {
				dir.Store(m.dir)
				clear(m.Totals)
			}
		}))
		var isComparing atomic.Bool
		c.onSave(func(node string) error {
			if node == nodeID(1) {
				isComparing.Store(true)
				<-t.Context().Done()
			}
			return t.Context().Err()
		})
		c.Restart(1)
		c.await("the comparison has begun", isComparing.Load)
		c.manager(1).Stop(t.Context())
		if saved := must(new(faults).open("", dir.Load().(string))); saved.Totals["alice"] != 1 {
			t.Errorf("the stop has saved %v", saved.Totals)
		}
	})
}
