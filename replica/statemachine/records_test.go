package statemachine_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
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
