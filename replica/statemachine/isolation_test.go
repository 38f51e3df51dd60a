package statemachine_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/topology"
)

// awaitProblem waits until the cluster has a problem of a kind, whatever others it has.
func (c *cluster) awaitProblem(kind topology.ProblemKind) clusterkit.Problem {
	c.t.Helper()
	var found []clusterkit.Problem
	c.await("health shows "+string(kind), func() bool {
		found = c.Node(c.anyNode()).Health().Find(kind)
		return len(found) > 0
	})
	return found[0]
}

// readiness returns nil if a node becomes ready within 40 s.
func (c *cluster) readiness(node int) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), 40*time.Second)
	defer cancel()
	return c.Node(node).WaitReady(ctx)
}

// rollTo restarts a node as an orchestrator does, and returns its readiness. It calls install while the node is down.
func (c *cluster) rollTo(node int, install func()) error {
	c.t.Helper()
	started := time.Now()
	c.await("the node may restart", func() bool {
		err := c.Node(node).PrepareRestart(c.t.Context(), time.Minute)
		if time.Since(started) > 10*time.Second {
			c.t.Fatalf("node %d may not restart: %v", node, err)
		}
		return err == nil
	})
	c.succeed(c.Stop(node))
	install()
	c.Restart(node)
	return c.readiness(node)
}

// failApplyOn makes a node fail at every command with a note.
func (c *cluster) failApplyOn(victim int, note string) {
	c.onApply(func(node string, command *command) error {
		if node == nodeID(victim) && command.Value.Note == note {
			return errors.New("a bug")
		}
		return nil
	})
}

func TestStoppedMachine_IsNotReportedAsDamage(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newClusterWithRoles(t)
		c.poison("k")
		if health := c.Node(c.ownerOf("k")).Health(); health.Status == clusterkit.Healthy {
			t.Error("the cluster is healthy while calls fail")
		}
		c.awaitProblems(topology.ProblemMachineStopped, 3)
		_, err := c.total("k")
		text := fmt.Sprint(err, must(replica.Verify(t.Context(), c.Node(0), nil)))
		for _, path := range []string{"/status", "/timeline", "/partitions"} {
			_, body := c.fetch(path, operatorToken)
			text += body
		}
		c.wantText("the reports", text, "stopped the state machine counters", `"machine_stopped":true`)
		for _, word := range []string{"damage", "intact"} {
			if strings.Contains(text, word) {
				t.Errorf("the reports say %q: %s", word, text)
			}
		}
		c.succeed(c.readiness(0))

		// Damage in the same replica is reported alongside the machine's fault.
		host := attach.Of(c.Node(0))
		c.succeed(host.ReportDamage(t.Context(), map[int]bool{c.partitionOf("k").Index: true}, nil))
		if found := host.Topology().Node(nodeID(0)).DamageFound; found != 1 {
			t.Errorf("the node has counted damage %d times, want 1", found)
		}
	})
}

func TestReady_NotWithABuildThatFailsWhereOthersHavePassed(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3)
		err := c.rollTo(2, func() {
			c.failApplyOn(2, "rare")
			must(c.App(0).Propose(t.Context(), "k", add{Note: "rare"}))
			c.openTime.Store(int64(3 * time.Second))
		})
		c.wantText("the readiness", fmt.Sprint(err), "has stopped", "roll back")
		c.succeed(c.rollTo(2, func() { c.beforeApply.Store(nil) }))
		c.check()
	})
}

func TestReady_WaitsAfterACopyHasPassedTheFailingCommand(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		c.Kill(2)
		c.failApplyOn(2, "rare")
		must(c.App(0).Propose(t.Context(), keyName(0), add{Note: "rare"}))
		c.Restart(2)
		c.wantText("the readiness", fmt.Sprint(c.readiness(2)), "has stopped")
		c.awaitTrims()
		c.await("the node has copied", func() bool { return c.copies(2) > 0 })
		c.wantText("the readiness", fmt.Sprint(c.readiness(2)), "only through a copy")
		c.check()
	}, smallLog)
}

func TestReady_NotOnAJoiningNodeWithAFaultyBuild(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		c.addToAll(1)
		time.Sleep(time.Minute) // The cluster is no longer new.
		c.failApplyOn(3, "")
		defer c.startLoad(0)() // The node copies the states, and applies only later commands.
		c.succeed(c.Start(3))
		c.wantText("the readiness", fmt.Sprint(c.readiness(3)), "roll back")
		c.beforeApply.Store(nil)
	})
}

func TestStoppedMachine_LetsItsFixRollOut(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 2, 3, 5} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := newCluster(t, onDisk, nodes)
				c.poison("k")
				var fixed sync.Map
				c.onApply(func(node string, _ *command) error {
					if _, isFixed := fixed.Load(node); !isFixed {
						return errors.New("a bug")
					}
					return nil
				})
				c.succeed(c.rollTo(c.ownerOf("k"), func() {})) // A build without the fix is ready too.
				time.Sleep(70 * time.Second)                   // The pauses between the attempts become long.
				for node := range nodes {
					c.succeed(c.rollTo(node, func() { fixed.Store(nodeID(node), true) }))
				}
				c.totals["k"] = 1000
				c.check()
			})
		})
	}
}

// One of the two stopped replicas is in-sync only for the tables. The other one takes its place when it restarts.
func TestStoppedMachine_RestartsWithoutFailingWritesToTables(t *testing.T) {
	var table *replica.Table[int]
	declare := func(node *clusterkit.ClusterKit, f *faults) app {
		if declared := replica.New[int](node, "numbers", replica.Options{}); node.GetMyNodeID() == nodeID(0) {
			table = declared
		}
		return onDisk.declare(node, f)
	}
	runCustom(t, 3, 3, declare, func(t *testing.T, c *cluster) {
		c.onSave(func(string) error { return errors.New("no copy may end the fault") })
		c.onApply(func(node string, _ *command) error {
			if node != nodeID(0) {
				return errors.New("a bug")
			}
			return nil
		})
		c.add(0, "k", 1)
		c.await("both have stopped, and one has left", func() bool {
			stopped := c.Node(0).Health().Find(topology.ProblemMachineStopped)
			return len(stopped) == 2 && c.isInSync(1, "k") != c.isInSync(2, "k")
		})
		c.wantText("the check", fmt.Sprint(c.Node(0).Admin().SafeToStop(nodeID(0))), "roll back those nodes first")
		needed, unneeded := 1, 2
		if c.isInSync(unneeded, "k") {
			needed, unneeded = unneeded, needed
		}
		c.succeed(c.Node(needed).PrepareRestart(t.Context(), time.Minute))
		if c.Node(needed).Admin().SafeToStop(nodeID(unneeded)).Safe {
			t.Error("both may stop together")
		}
		c.succeed(c.Stop(needed))
		c.succeed(table.Set(t.Context(), "k", 1))
	})
}

func TestSave_ThatFailsEverywhereStopsNoMachine(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		var saves atomic.Int64
		c.onSave(func(string) error {
			saves.Add(1)
			panic("a bug")
		})
		c.addToAll(80)
		c.wantText("the problem", c.awaitProblems(topology.ProblemMachineSaveFailing, 3)[0].Error, "a bug")
		time.Sleep(20 * time.Second)
		c.addToAll(1)
		if perReplica := saves.Load() / 12; perReplica > 20 {
			t.Errorf("each replica has tried %d saves", perReplica)
		}
		c.beforeSave.Store(nil)
		c.await("the log is trimmed", func() bool { return c.status(0, c.partitionOf(keyName(0)).Index).Floor != 0 })
		c.awaitProblems("", 0)
		c.check()
	}, smallLog)
}

func TestSave_ThatFailsOnOneNodeReplacesItsStateOnce(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3)
		c.addToAll(2)
		p, victim := c.partitionOf(keyName(0)), c.ownerOf(keyName(0))
		c.onSave(func(node string) error {
			if node == nodeID(victim) {
				return errors.New("a bad page")
			}
			return nil
		})
		if _, err := c.manager(victim).Export(t.Context(), machineName, p.Index, p.Epoch); err == nil {
			t.Fatal("the save has succeeded")
		}
		for range 200 {
			c.add(0, keyName(0), 1)
			time.Sleep(100 * time.Millisecond)
		}
		c.awaitProblems(topology.ProblemMachineSaveFailing, 1)
		if copies := c.copies(victim); copies != 1 {
			t.Errorf("the node has copied %d snapshots, want 1", copies)
		}
		c.beforeSave.Store(nil)
		c.awaitProblems("", 0)
		c.check()
	})
}

func TestSave_ThatHangsOnOneNodeDoesNotFillTheLog(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		resume, key := make(chan struct{}), keyName(0)
		victim := c.ownerOf(key)
		c.onSave(func(node string) error {
			if node == nodeID(victim) {
				<-resume
			}
			return nil
		})
		for range 20 {
			must(c.App(0).Propose(t.Context(), key, add{Note: strings.Repeat("x", 2000)}))
		}
		c.await("the log is trimmed", func() bool { return c.status(victim, c.partitionOf(key).Index).Floor != 0 })
		c.add(0, key, 1)
		close(resume)
		c.awaitProblems("", 0)
		c.check()
	}, smallLog, statemachine.WithApplyTimeout(time.Second))
}

// holdRead starts a read of a key that lasts until the result is called.
func (c *cluster) holdRead(key string) (release func()) {
	var reader sync.WaitGroup
	gate := make(chan struct{})
	reader.Go(func() {
		c.succeed(c.App(c.ownerOf(key)).read(c.t.Context(), key, func(*counters) error {
			gate <- struct{}{}
			<-gate
			return nil
		}))
	})
	<-gate
	return func() {
		close(gate)
		reader.Wait()
	}
}

func TestSlowRead_StopsNoMachine(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, onDisk, 3)
		c.add(0, "k", 1)
		epoch, release := c.partitionOf("k").Epoch, c.holdRead("k")
		time.Sleep(70 * time.Second) // Sync is due, and waits.
		must(c.total("k"))
		c.awaitProblems("", 0)
		// The first command waits in the log until its deadline, so only a caller on the primary learns why.
		// The primary refuses the later ones, and tells every caller.
		for _, caller := range []int{c.ownerOf("k"), 0, 1, 2} {
			_, err := c.App(caller).Propose(t.Context(), "k", add{})
			c.wantText("the error", fmt.Sprint(err), "slow read")
		}
		c.awaitProblems(topology.ProblemMachineBlocked, 1)
		release()
		c.awaitProblems("", 0)
		if c.partitionOf("k").Epoch != epoch {
			t.Error("the primary has changed")
		}
	})
}

func TestConcurrentReads_DelayOnlyPrune(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog, statemachine.WithConcurrentReads())
		release := c.holdRead(keyName(0))
		c.awaitTrims()
		c.succeed(c.Node(0).Admin().SplitPartitions(t.Context(), 8))
		c.awaitProblems(topology.ProblemMachineBlocked, 1)
		release()
		c.check()
	})
}
