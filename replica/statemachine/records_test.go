package statemachine_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/topology"
)

// runEachKind is runCustom for both machines.
func runEachKind(t *testing.T, nodes, factor int, test func(*testing.T, *cluster)) {
	t.Parallel()
	for _, k := range []kind{inMemory, onDisk} {
		t.Run(string(k), func(t *testing.T) { runCustom(t, nodes, factor, k.with(smallLog), test) })
	}
}

// stopAndStart restarts all nodes gracefully, and calls deploy while they are down.
func (c *cluster) stopAndStart(deploy func()) {
	nodes := c.Running()
	c.succeed(c.Stop(nodes...))
	deploy()
	c.Restart(nodes...)
}

func (c *cluster) machineFiles(node int, pattern string) []string {
	return must(filepath.Glob(filepath.Join(machine.Dir(c.DataDir(node)), "*", pattern)))
}

func TestRollback_RecoversFromABuildThatReportsAWrongIndex(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			runEachKind(t, nodes, nodes, func(t *testing.T, c *cluster) {
				c.awaitTrims()
				for _, factor := range []uint64{0, 2} {
					c.add(0, "alice", 1)
					all := c.Running()
					c.Kill(all...)
					c.afterOpen.Store(new(func(m *counters) { m.Last *= factor }))
					c.Restart(all...)
					c.await("the fault shows", func() bool {
						return strings.Contains(c.status(0, 0).Problem, "roll back")
					})
					for range 3 { // It does not matter whether the cluster accepts the promotion.
						p := c.partitionOf("alice")
						_ = c.Node(0).Admin().PromoteReplica(t.Context(), p.Primary, p.ID)
						time.Sleep(5 * time.Second)
					}
					c.stopAndStart(func() { c.afterOpen.Store(nil) })
					c.check()
				}
			})
		})
	}
}

// The log has both wrong indexes, so a replay from them would repeat or omit a command.
func TestIndex_ThatIsOffByOneChangesNoData(t *testing.T) {
	runEachKind(t, 3, 3, func(t *testing.T, c *cluster) {
		for _, misreport := range []func(*counters){func(m *counters) { m.Last-- }, func(m *counters) { m.Last++ }} {
			for range 3 {
				c.add(0, "alice", 1)
			}
			c.succeed(c.Stop(2))
			c.add(0, "alice", 1)
			c.afterOpen.Store(&misreport)
			c.Restart(2)
			c.await("the machine has opened", func() bool {
				phase := c.status(2, 0).Phase
				return phase == machine.PhaseApplying || phase == machine.PhaseStopped
			})
			c.stopAndStart(func() { c.afterOpen.Store(nil) })
			c.check()
		}
	})
}

func TestSync_ThatHasLiedHealsFromAnotherReplica(t *testing.T) {
	runCustom(t, 3, 3, onDisk.with(smallLog), func(t *testing.T, c *cluster) {
		c.awaitTrims()
		path := c.machineFiles(2, "0/state-*/"+stateFile)[0]
		older := must(os.ReadFile(path))
		c.awaitTrims()
		c.Kill(2)
		c.succeed(os.WriteFile(path, older, 0o600))
		c.Restart(2)
		c.await("the replica has copied", func() bool { return c.copies(2) == 1 })
		c.check()
	})
}

func TestStop_SavesTheStateAndKeepsTheLog(t *testing.T) {
	runEachKind(t, 3, 3, func(t *testing.T, c *cluster) {
		var replayed atomic.Int64
		c.onApply(func(string, *command) error {
			replayed.Add(1)
			return nil
		})
		for range 2 {
			c.add(0, "alice", 1)
			c.check() // The followers learn of the commit.
			c.stopAndStart(func() { replayed.Store(0) })
			c.check()
			if status := c.status(0, 0); replayed.Load() != 0 || status.Floor != 0 {
				t.Errorf("the nodes have replayed %d commands, and have %+v", replayed.Load(), status)
			}
		}
		c.add(0, "alice", 1)
		c.Kill(0, 1, 2)
		replayed.Store(0)
		c.Restart(0, 1, 2)
		c.check()
		if replayed.Load() != 3 {
			t.Errorf("after a kill, the nodes have replayed %d commands, want 3", replayed.Load())
		}
	})
}

func TestStop_WhoseCheckpointIsUnusableFallsBackToThePreviousOne(t *testing.T) {
	runEachKind(t, 1, 1, func(t *testing.T, c *cluster) {
		must(c.App(0).Propose(t.Context(), "bob", add{Note: strings.Repeat("x", 4<<10)}))
		c.await("the log is trimmed", func() bool { return c.status(0, 0).Floor != 0 })
		c.add(0, "alice", 1)
		last := c.status(0, 0).Applied
		older := must(os.ReadFile(c.machineFiles(0, "0/state-*/"+stateFile)[0]))
		c.stopAndStart(func() {
			for _, path := range c.machineFiles(0, "0/state-*/"+stateFile) {
				if strings.Contains(string(must(os.ReadFile(path))), "alice") {
					c.succeed(os.WriteFile(path, older, 0o600))
				}
			}
		})
		c.add(0, "alice", 1)
		c.stopAndStart(func() {})
		c.check()
		if synced := c.status(0, 0).Synced; synced != last {
			t.Errorf("the record is %d, want %d: the machine has opened behind it", synced, last)
		}
	})
}

func TestStop_DoesNotPostponeTheRegularCheckpoint(t *testing.T) {
	runEachKind(t, 1, 1, func(t *testing.T, c *cluster) {
		for range 3 {
			c.stopAndStart(func() {})
			must(c.App(0).Propose(t.Context(), "alice", add{Note: strings.Repeat("x", 800)}))
		}
		c.await("the log is trimmed", func() bool { return c.status(0, 0).Floor != 0 })
	})
}

func TestStop_EndsInTimeIfASaveHangs(t *testing.T) {
	runCustom(t, 1, 1, inMemory.with(), func(t *testing.T, c *cluster) {
		c.add(0, "alice", 1)
		c.onSave(func(string) error {
			<-t.Context().Done()
			return errors.New("the test has ended")
		})
		started := time.Now()
		c.stopAndStart(func() {
			c.beforeSave.Store(nil)
			if took := time.Since(started); took > 5*time.Second {
				t.Errorf("the stop took %v", took)
			}
		})
		c.check()
	})
}

func TestAcceptedLoss_EndsTheOutageAfterASplit(t *testing.T) {
	runEachKind(t, 3, 1, func(t *testing.T, c *cluster) {
		c.addToAll(1)
		c.succeed(c.Node(0).Admin().SplitPartitions(t.Context(), 2))
		c.check()
		victim := c.Node(0).Snapshot().Partitions[1].Primary
		for key := range c.totals {
			if c.partitionOf(key).Primary == victim {
				c.totals[key] = 0
			}
		}
		c.Kill(nodeNumber(victim))
		c.await("the node is removed", func() bool {
			return c.Node(c.anyNode()).Admin().RemoveNode(t.Context(), victim, true) == nil
		})
		c.addToAll(1)
		c.check()
	})
}

// wantSetAside checks that a node keeps and reports exactly one state, which has a key, until that is deleted.
func (c *cluster) wantSetAside(node int, key string) {
	c.t.Helper()
	isReported := func() bool {
		return slices.ContainsFunc(c.Node(node).Health().Problems, func(p topology.Problem) bool {
			return p.Kind == topology.ProblemMachineSetAside
		})
	}
	c.await("health reports the state", isReported)
	c.Restart(node)
	c.check()
	kept := c.machineFiles(node, "set-aside-*/state-*/"+stateFile)
	if len(kept) != 1 || !strings.Contains(string(must(os.ReadFile(kept[0]))), key) {
		c.t.Fatalf("the node keeps %v, want one state with %q", kept, key)
	}
	c.deleteTree(filepath.Dir(filepath.Dir(kept[0])))
	c.await("the warning ends", func() bool { return !isReported() })
}

func TestLastCopy_ThatReturnsAfterAnAcceptedLossIsSetAside(t *testing.T) {
	runEachKind(t, 3, 3, func(t *testing.T, c *cluster) {
		c.add(0, "alice", 1)
		c.awaitTrims()
		c.Kill(2)
		c.add(0, "alice", 1)
		c.Kill(0, 1)
		c.deleteTree(machine.Dir(c.DataDir(0)))
		c.deleteTree(machine.Dir(c.DataDir(1)))
		c.Restart(0, 1)
		c.promote("alice")
		clear(c.totals)
		for range 3 {
			c.awaitTrims() // The log no longer shows that the state has another history.
		}
		c.Restart(2)
		c.wantSetAside(2, "alice")
	})
}

func TestState_WithADamagedManifestIsSetAside(t *testing.T) {
	runCustom(t, 1, 1, onDisk.with(), func(_ *testing.T, c *cluster) {
		c.add(0, "alice", 1)
		c.stopAndStart(func() { c.succeed(os.WriteFile(c.machineFiles(0, "0/manifest.json")[0], nil, 0o600)) })
		c.wantSetAside(0, "alice")
	})
}
