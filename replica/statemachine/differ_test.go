package statemachine_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// doubleOn makes some nodes apply each amount twice.
func (c *cluster) doubleOn(nodes ...int) {
	c.onApply(func(node string, command *command) error {
		if slices.Contains(nodes, nodeNumber(node)) {
			command.Value.Amount *= 2
		}
		return nil
	})
}

func (c *cluster) repairFrom(node int) error {
	return replica.AdminOf(c.Node(c.anyNode())).RepairMachine(c.t.Context(), machineName, "", nodeID(node))
}

func (c *cluster) verifyFindings() []tableapi.Finding {
	return must(replica.Verify(c.t.Context(), c.Node(0), nil)).Findings
}

// awaitOwnDifference waits for what the node itself knows. Health may still show the report of its last process.
func (c *cluster) awaitOwnDifference(node int, text string) {
	c.t.Helper()
	c.await("the node differs", func() bool {
		return slices.ContainsFunc(c.manager(node).Problems(), func(p topology.ServiceProblem) bool {
			return p.Kind == topology.ProblemMachineDiffers && strings.Contains(p.Error, text)
		})
	})
}

func TestDiffer_AnOutvotedReplicaStaysStoppedUntilARepairUnderLoad(t *testing.T) {
	runCustom(t, 3, 3, inMemory.withOneBinary(smallLog), func(t *testing.T, c *cluster) {
		owner := c.ownerOf("alice")
		victim := (owner + 1) % 3
		c.doubleOn(victim)
		c.add(0, "alice", 7)
		c.awaitReported(topology.ProblemMachineStopped, victim)
		c.wantText("the health", fmt.Sprint(c.Node(0).Health().Problems), "machine repair counters --from")

		c.succeed(c.Stop(victim))
		c.Restart(victim)
		c.awaitOwnDifference(victim, "its checksum")
		if c.status(victim, 0).Synced != 0 {
			t.Error("the stop has saved a state that differs")
		}
		if c.readiness(victim) == nil || c.isInSync(victim, "alice") {
			t.Error("the replica is back")
		}
		c.doubleOn()
		wantRefusal(t, c.repairFrom(9), clusterkit.ErrConflict, "no such replica")
		stop := c.startLoad(0)
		c.succeed(c.repairFrom((owner + 2) % 3))
		stop()
		c.check()
	})
}

func TestRepair_ReplacesThePrimaryAndLeavesNothingToReplay(t *testing.T) {
	runEachKind(t, 2, 3, func(t *testing.T, c *cluster) {
		owner := c.ownerOf("alice")
		source := 1 - owner
		c.doubleOn(source)
		c.add(0, "alice", 7)
		c.awaitProblems(topology.ProblemMachineDiffers, 2)
		c.doubleOn()

		c.add(0, "alice", 1) // Its hash reaches the log around the repair.
		c.succeed(c.repairFrom(source))
		c.totals["alice"] = 15
		aside := c.machineFiles(owner, "set-aside-*/state-*/"+stateFile)
		if len(aside) != 1 || !strings.Contains(string(must(os.ReadFile(aside[0]))), `"alice":8`) {
			t.Errorf("the primary has set aside %v, want its last state", aside)
		}
		c.Kill(source)
		c.Restart(source)
		c.succeed(c.Start(2))
		c.check()
	})
}

func TestDiffer_ResultsDecideWhereStatesCannotBeCompared(t *testing.T) {
	t.Parallel()
	for name, declare := range map[string]func(*clusterkit.ClusterKit, *faults) app{
		"no other replica": inMemory.withOneBinary(), "no Checksum": onDisk.with(statemachine.WithoutChecksum()),
	} {
		t.Run(name, func(t *testing.T) {
			runCustom(t, 1, 1, declare, func(_ *testing.T, c *cluster) {
				for range 3 {
					c.add(0, "alice", 1)
					time.Sleep(time.Second)
				}
				c.Kill(0)
				c.doubleOn(0)
				c.Restart(0)
				c.awaitProblems(topology.ProblemMachineDiffers, 1)
				c.succeed(c.repairFrom(0))
				c.awaitProblems("", 0)
				c.totals["alice"] = 6
				c.add(0, "alice", 0)
			})
		})
	}
}

// forgetfulBuild declares a machine in memory. If forgets is true at the start of a node, its open drops a field.
func forgetfulBuild(forgets *bool) func(*clusterkit.ClusterKit, *faults) app {
	return func(node *clusterkit.ClusterKit, f *faults) app {
		forgets := *forgets
		set := statemachine.New(node, machineName, func(dir string) (*counters, error) {
			c, err := f.open(node.GetMyNodeID(), dir)
			if forgets {
				clear(c.Histories)
			}
			return c, err
		})
		return app{Proposer: &set.Proposer, read: set.Read}
	}
}

// withChecksumHook declares a machine in memory whose Checksum first calls hook.
func withChecksumHook(hook func(*counters)) func(*clusterkit.ClusterKit, *faults) app {
	return func(node *clusterkit.ClusterKit, f *faults) app {
		set := statemachine.New(node, machineName, func(dir string) (pausingCounters, error) {
			c, err := f.open(node.GetMyNodeID(), dir)
			return pausingCounters{counters: c, pause: func() { hook(c) }}, err
		}, smallLog)
		read := func(ctx context.Context, key string, read func(*counters) error) error {
			return set.Read(ctx, key, func(c pausingCounters) error { return read(c.counters) })
		}
		return app{Proposer: &set.Proposer, read: read}
	}
}

func TestVerify_ReplacesAStateWhoseChecksumFails(t *testing.T) {
	scan := func(c *counters) {
		if c.Totals["bad page"] != 0 {
			panic("the file is corrupt")
		}
	}
	runCustom(t, 3, 3, withChecksumHook(scan), func(t *testing.T, c *cluster) {
		c.add(0, "alice", 1)
		c.succeed(c.App(c.ownerOf("alice")).read(t.Context(), "alice", func(m *counters) error {
			m.Totals["bad page"] = 1
			return nil
		}))
		if f := c.verifyFindings(); len(f) != 1 || f[0].Kind != tableapi.FindingDamaged || !f[0].Repaired {
			t.Errorf("got %+v, want one repaired damage", f)
		}
		c.check()
	})
}

// The faulty build cannot open the snapshots of other nodes either, so no copy replaces its state.
func TestDiffer_ARollbackRecoversAStateThatOnlyTheBuildCouldNotRead(t *testing.T) {
	var isFaulty atomic.Bool
	declare := func(node *clusterkit.ClusterKit, f *faults) app {
		set := statemachine.New(node, machineName, func(dir string) (*counters, error) {
			if node.GetMyNodeID() == nodeID(1) && isFaulty.Load() {
				return nil, errors.New("the build is faulty")
			}
			return f.open(node.GetMyNodeID(), dir)
		})
		return app{Proposer: &set.Proposer, read: set.Read}
	}
	runCustom(t, 3, 3, declare, func(t *testing.T, c *cluster) {
		c.add(0, "alice", 1)
		c.check()
		isFaulty.Store(true)
		if f := c.verifyFindings(); len(f) != 1 || f[0].Kind != tableapi.FindingDamaged || f[0].Repaired {
			t.Fatalf("got %+v, want one damage that is not repaired", f)
		}
		c.awaitProblems(topology.ProblemMachineDiffers, 1)

		c.succeed(c.Stop(1))
		isFaulty.Store(false)
		c.Restart(1)
		c.await("the node is in sync", func() bool { return c.isInSync(1, "alice") })
		c.await("the replicas agree", func() bool { return len(c.verifyFindings()) == 0 })
		c.check()
	})
}

func TestVerify_ComparesOnePartitionAtATimeWhileCommandsContinue(t *testing.T) {
	var running, overlaps atomic.Int32
	var isSlow atomic.Bool
	slow := func(c *counters) {
		if c.node == nodeID(0) && isSlow.Load() {
			overlaps.Add(running.Add(1) - 1)
			time.Sleep(3 * time.Second)
			running.Add(-1)
		}
	}
	runCustom(t, 2, 2, withChecksumHook(slow), func(t *testing.T, c *cluster) {
		c.splitTo(2)
		c.check()
		// The follower's snapshot is behind, and the log would be trimmed while it is being saved.
		follower := nodeID(1 - c.ownerOf("alice"))
		c.onApply(func(node string, _ *command) error {
			if node == follower {
				time.Sleep(60 * time.Millisecond)
			}
			return nil
		})
		c.onSave(func(string) error { time.Sleep(500 * time.Millisecond); return nil })
		isSlow.Store(true)
		defer isSlow.Store(false)
		findings := make(chan []tableapi.Finding, 1)
		time.AfterFunc(time.Second, func() { findings <- c.verifyFindings() })
		for len(findings) == 0 {
			started := time.Now()
			if c.add(0, "alice", 1); time.Since(started) > time.Second {
				t.Errorf("a command took %v", time.Since(started))
			}
			time.Sleep(50 * time.Millisecond)
		}
		if got := <-findings; len(got) > 0 || overlaps.Load() > 0 {
			t.Errorf("got %+v, and %d overlapping checksums", got, overlaps.Load())
		}
	})
}

func TestVerify_SkipsAChecksumWithoutRoom(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, setFull := newFillableCluster(t, onDisk, 1)
		c.addToAll(1)
		c.await("the sizes are known", func() bool { return c.status(0, 0).Bytes > 0 })
		setFull(true)
		if f := c.verifyFindings(); len(f) == 0 || !strings.Contains(f[0].Detail, "no room") {
			t.Errorf("got %+v, want a notice", f)
		}
	})
}

func TestDiffer_NoAutomaticCopyDeletesTheOtherState(t *testing.T) {
	runEachKind(t, 2, 2, func(t *testing.T, c *cluster) {
		p, owner := c.partitionOf("alice"), c.ownerOf("alice")
		c.doubleOn(1 - owner)
		c.add(0, "alice", 7)
		c.awaitProblems(topology.ProblemMachineDiffers, 2)

		var failures atomic.Int64
		failOnOwner := func(node string) error {
			if node != nodeID(owner) {
				return nil
			}
			failures.Add(1)
			return errors.New("a bad page")
		}
		c.onSave(failOnOwner)
		if _, err := c.manager(owner).Export(t.Context(), machineName, p.Index, p.Epoch); err == nil {
			t.Fatal("the save has succeeded")
		}
		c.await("the node has asked for a snapshot, and saves again", func() bool { return failures.Load() >= 3 })
		if c.copies(owner) != 0 {
			t.Fatal("a state that differs has replaced one that still serves")
		}

		c.beforeSave.Store(nil)
		c.onApply(func(node string, _ *command) error { return failOnOwner(node) })
		_, _ = c.App(0).Propose(t.Context(), "alice", add{Amount: 1}) // Its outcome may be unknown.
		c.await("the stopped replica has copied", func() bool { return c.copies(owner) == 1 })
		if aside := c.machineFiles(owner, "set-aside-*/state-*"); len(aside) != 1 {
			t.Errorf("the node has set aside %v, want its state", aside)
		}
	})
}
