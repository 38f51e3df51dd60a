package statemachine_test

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/tablebackup"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// deployLossyOpen stores a total, and restarts all nodes with a build whose open loses it.
func (c *cluster) deployLossyOpen() {
	c.add(0, "alice", 7)
	c.check()
	c.stopAndStart(func() { c.afterOpen.Store(new(func(m *counters) { delete(m.Totals, "alice") })) })
	agrees := func(n *topology.Node) bool { return !n.HasMachineProblem(machineName, topology.ProblemMachineDiffers) }
	c.await("all nodes report a difference", func() bool {
		return !slices.ContainsFunc(tablehost.Of(c.Node(0)).Topology().Nodes, agrees)
	})
}

func TestRollback_RecoversAndEndsTheDifference(t *testing.T) {
	for name, beforeRollback := range map[string]func(*cluster){
		"after verify": func(c *cluster) {
			if findings := c.verifyFindings(); len(findings) != 2 {
				c.t.Errorf("got %+v, want both recorded differences", findings)
			}
		},
		"after the time for a Sync": func(*cluster) { time.Sleep(70 * time.Second) },
		"after a refused split": func(c *cluster) {
			wantRefusal(c.t, c.Node(0).Admin().SplitPartitions(c.t.Context(), 2), clusterkit.ErrConflict, "differs")
		},
	} {
		t.Run(name, func(t *testing.T) {
			runEachKind(t, 2, 2, func(_ *testing.T, c *cluster) {
				c.deployLossyOpen()
				c.add(0, "bob", 1)
				beforeRollback(c)
				c.stopAndStart(func() { c.afterOpen.Store(nil) })
				c.check()
			})
		})
	}
}

func TestDiffer_RefusesAnUpgrade(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newVersionedCluster(t, inMemory, 1, 1)
		c.deployVersion(2, 0)
		c.deployLossyOpen()
		wantRefusal(t, c.upgrade(2), clusterkit.ErrConflict, "differs")
	})
}

func TestDiffer_KeepsTheLastGoodStateWhenTheLogForcesASave(t *testing.T) {
	runEachKind(t, 1, 1, func(t *testing.T, c *cluster) {
		c.deployLossyOpen()
		c.awaitTrims()
		c.awaitTrims()
		kept := c.machineFiles(0, "set-aside-*/state-*/"+stateFile)
		if len(kept) != 1 || !strings.Contains(string(must(os.ReadFile(kept[0]))), `"alice":7}`) {
			t.Errorf("the node keeps %v, want the state of the last stop", kept)
		}
	})
}

func TestStop_DiscardsASaveThatLosesData(t *testing.T) {
	runCustom(t, 1, 1, inMemory.with(), func(_ *testing.T, c *cluster) {
		c.add(0, "alice", 1)
		c.stopAndStart(func() {
			c.beforeSave.Store(new(func(_ string, state *counterState) error {
				clear(state.Totals)
				return nil
			}))
		})
		c.add(0, "alice", 1)
		c.check()
		c.stopAndStart(func() { c.beforeSave.Store(nil) })
		c.check()
	})
}

// saltedCounters computes another Checksum for each salt.
type saltedCounters struct {
	*counters
	salt uint64
}

func (c saltedCounters) Checksum() (uint64, error) {
	sum, err := c.counters.Checksum()
	return sum + c.salt, err
}

func TestRepair_AcceptsAnotherWayToComputeTheChecksum(t *testing.T) {
	var salt uint64
	declare := func(node *clusterkit.ClusterKit, f *faults) app {
		salt := salt
		set := statemachine.New(node, machineName, func(dir string) (saltedCounters, error) {
			c, err := f.open(node.GetMyNodeID(), dir)
			return saltedCounters{counters: c, salt: salt}, err
		}, smallLog)
		return app{Proposer: &set.Proposer}
	}
	runCustom(t, 2, 2, declare, func(t *testing.T, c *cluster) {
		must(c.App(0).Propose(t.Context(), "alice", add{Amount: 7, Note: strings.Repeat("x", 4<<10)}))
		c.await("the log is trimmed", func() bool { return c.status(0, 0).Floor != 0 })
		c.stopAndStart(func() { salt++ })
		c.awaitProblems(topology.ProblemMachineDiffers, 2)
		c.awaitAllApplying()
		c.succeed(c.repairFrom(0))
		c.stopAndStart(func() {})
		c.check()
		total := must(c.App(0).Propose(t.Context(), "alice", add{}))
		if findings := c.verifyFindings(); total != 7 || len(findings) > 0 {
			t.Errorf("got the total %d and %+v, want 7 and no findings", total, findings)
		}
	})
}

func TestBackup_ReportsAStateThatDiffers(t *testing.T) {
	runEachKind(t, 1, 1, func(t *testing.T, c *cluster) {
		c.add(0, "bob", 1)
		c.deployLossyOpen()
		b := c.backUp()
		c.wantGap(b, 0, "its checksum")
		if gap := b.plan(overwrite).Skipped[0]; !slices.Equal(gap.Differing, []int{0}) {
			t.Errorf("got %v, want partition 0", gap)
		}
		c.Kill(0)

		target := newCluster(t, inMemory, 1)
		target.restore(b, tablebackup.Options{Partial: true})
		target.awaitOwnDifference(0, "backup")
		target.add(0, "bob", 1)
	})
}
