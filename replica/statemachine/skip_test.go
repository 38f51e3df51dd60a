package statemachine_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// stoppedAt waits until all running replicas of a key have stopped at the same command, and returns that.
func (c *cluster) stoppedAt(key string) (index uint64) {
	c.t.Helper()
	c.await("the replicas have stopped", func() bool {
		p := attach.Of(c.Node(c.anyNode())).Topology().Partitions[c.partitionOf(key).Index]
		indexes := make(map[uint64]bool)
		for _, node := range c.Running() {
			if p.Replica(nodeID(node)) != nil {
				index = c.status(node, p.Index).FailedCommand
				indexes[index] = true
			}
		}
		return len(indexes) == 1 && index != 0 && p.Primary != "" && p.NoIntactReplica()
	})
	return index
}

// skipAt repeats a skip until the cluster has decided.
func (c *cluster) skipAt(key string, index uint64, acceptLoss bool) (err error) {
	c.t.Helper()
	c.await("the skip is decided", func() bool {
		admin := replica.AdminOf(c.Node(c.anyNode()))
		err = admin.SkipCommand(c.t.Context(), machineName, c.partitionOf(key).ID, index, acceptLoss)
		return !errors.Is(err, clusterkit.ErrUnavailable) && !errors.Is(err, clusterkit.ErrUnknown)
	})
	return err
}

func (c *cluster) skip(key string, acceptLoss bool) error {
	c.t.Helper()
	return c.skipAt(key, c.stoppedAt(key), acceptLoss)
}

func (c *cluster) wantConflict(err error, text string) {
	c.t.Helper()
	if !errors.Is(err, clusterkit.ErrConflict) || !strings.Contains(err.Error(), text) {
		c.t.Fatalf("got %v, want ErrConflict with %q", err, text)
	}
}

// failAmount makes all nodes fail at the commands with an amount.
func (c *cluster) failAmount(amount int64) {
	c.onApply(func(_ string, command *command) error {
		if command.Value.Amount == amount {
			return errors.New("a bug")
		}
		return nil
	})
}

func TestSkip_OfAcknowledgedCommandsNeedsConsentAndKeepsAllOthers(t *testing.T) {
	t.Parallel()
	for nodes, k := range map[int]kind{1: onDisk, 2: inMemory, 3: onDisk, 5: inMemory} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			runCustom(t, nodes, min(nodes, 3), k.withOneBinary(), func(t *testing.T, c *cluster) {
				for _, amount := range []int64{1, 100, 100, 2} {
					c.add(0, "alice", amount)
				}
				all := c.Running()
				c.Kill(all...)
				c.failAmount(100)
				c.Restart(all...)
				index := c.stoppedAt("alice")
				c.wantConflict(c.skipAt("alice", index, false), "may have been acknowledged")
				c.wantConflict(c.skipAt("alice", index+1, true), "has not stopped at")
				p := c.partitionOf("alice")
				c.wantConflict(c.Node(0).Admin().PromoteReplica(t.Context(), p.Primary, p.ID),
					fmt.Sprint("clusterkit machine skip counters partition-0 ", index))

				c.succeed(c.skipAt("alice", index, true))
				c.await("the next command fails", func() bool { return c.stoppedAt("alice") > index })
				c.succeed(c.skip("alice", true))
				c.succeed(c.skipAt("alice", index, false))
				c.totals["alice"] = 3
				c.check()
				c.beforeApply.Store(nil)
				c.Restart(all...)
				c.check()
				c.awaitProblems("", 0)
			})
		})
	}
}

// Only node-2 makes its commands durable, so the others replay them with a faulty build.
func TestSkip_SetsAsideAReplicaThatReturnsWithTheCommand(t *testing.T) {
	t.Parallel()
	for _, k := range []kind{inMemory, onDisk} {
		t.Run(string(k), func(t *testing.T) {
			declare := func(node *clusterkit.ClusterKit, f *faults) app {
				if node.GetMyNodeID() == nodeID(2) {
					return k.withOneBinary(smallLog)(node, f)
				}
				return k.withOneBinary()(node, f)
			}
			runCustom(t, 3, 3, declare, func(t *testing.T, c *cluster) {
				c.add(0, "alice", 100)
				c.await("node-2 has a checkpoint", func() bool {
					c.addToAll(1)
					return c.status(2, 0).Synced != 0
				})
				c.Kill(0, 1, 2)
				c.failAmount(100)
				c.Restart(0, 1)
				c.succeed(c.skip("alice", true))
				c.totals["alice"] = 0
				c.addToAll(1)
				c.Restart(2)
				c.check()
				if c.copies(2) != 1 {
					t.Errorf("node-2 has copied %d snapshots, want 1", c.copies(2))
				}
				aside := filepath.Join(machine.Dir(c.DataDir(2)), "*", "set-aside-*", "*", stateFile)
				if found := must(filepath.Glob(aside)); len(found) != 1 {
					t.Errorf("node-2 has set aside %q, want one state", found)
				}
				c.restore(c.backUp(), tablebackup.Options{Overwrite: true})
				c.addToAll(1)
				c.check()
			})
		})
	}
}

func TestSkip_IsRefusedIfAStateThatDoesNotOpenHasTheCommand(t *testing.T) {
	var isFaulty atomic.Bool
	declare := func(node *clusterkit.ClusterKit, f *faults) app {
		switch {
		case node.GetMyNodeID() != nodeID(2):
			return inMemory.declare(node, f)
		case isFaulty.Load():
			statemachine.New(node, machineName, func(string) (*counters, error) { return nil, errors.New("a bug") })
			return app{}
		}
		return inMemory.declare(node, f, smallLog)
	}
	runCustom(t, 3, 3, declare, func(_ *testing.T, c *cluster) {
		c.add(0, "alice", 100)
		c.await("node-2 has a checkpoint", func() bool {
			c.addToAll(1)
			return c.status(2, 0).Synced != 0
		})
		c.Kill(0, 1, 2)
		c.failAmount(100)
		isFaulty.Store(true)
		c.Restart(0, 1)
		index := c.stoppedAt("alice")
		time.Sleep(2 * time.Minute) // Retries become rare, so that the skip precedes a copy from node-2.
		c.Restart(2)
		c.await("node-2 has failed", func() bool { return c.status(2, 0).Problem != "" })
		c.wantConflict(c.skipAt("alice", index, true), fmt.Sprint(index)) // Such a copy only changes the reason.
	})
}

func TestSkip_YieldsToARunningRetryThatSucceeds(t *testing.T) {
	runCustom(t, 1, 1, onDisk.with(), func(_ *testing.T, c *cluster) {
		c.poison("alice")
		index := c.stoppedAt("alice")
		var isRetrying atomic.Bool
		c.onApply(func(string, *command) error {
			isRetrying.Store(true)
			time.Sleep(time.Second)
			return nil
		})
		c.await("the primary tries again", isRetrying.Load)
		c.wantConflict(c.skipAt("alice", index, false), "has applied")
		c.totals["alice"] = 1000
		c.check()
	})
}

func TestSkip_ThatCannotCommitLetsAFixedBuildApplyTheCommand(t *testing.T) {
	runCustom(t, 3, 3, inMemory.with(), func(t *testing.T, c *cluster) {
		c.poison("alice")
		index, primary := c.stoppedAt("alice"), c.ownerOf("alice")
		admin, absent := c.Node(primary).Admin(), (primary+1)%3
		c.succeed(admin.Configure(t.Context(), clusterkit.Settings{MinInSyncReplicas: 3}))
		c.Kill(absent)
		c.await("the replica has left", func() bool { return !c.isInSync(absent, "alice") })
		err := replica.AdminOf(c.Node(primary)).SkipCommand(t.Context(), machineName, "partition-0", index, true)
		if !errors.Is(err, clusterkit.ErrUnavailable) {
			t.Fatalf("got %v, want ErrUnavailable", err)
		}
		c.onApply(func(node string, _ *command) error {
			if node != nodeID(primary) {
				return errors.New("a bug")
			}
			return nil
		})
		c.await("the primary applies the command", func() bool { return c.status(primary, 0).Applied == index })
	})
}
