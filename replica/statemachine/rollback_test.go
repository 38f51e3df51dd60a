package statemachine_test

import (
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// diverge gives two replicas of one build different states.
func (c *cluster) diverge() {
	c.doubleOn(1 - c.ownerOf("alice"))
	c.add(0, "alice", 7)
	c.awaitProblems(topology.ProblemMachineDiffers, 2)
	c.doubleOn()
}

func TestDiffer_RefusesAnUpgradeAndASplit(t *testing.T) {
	runRollouts(t, []int{2}, func(t *testing.T, r *rollout) {
		r.wantDeployed(binary{id: 5, options: []statemachine.Option{statemachine.WithVersion(2)}}, 0, 1)
		r.check()
		r.diverge()
		admin, upgrade := replica.AdminOf(r.Node(0)), replica.TableChange{Version: new(2)}
		wantRefusal(t, admin.AlterTable(t.Context(), machineName, upgrade), clusterkit.ErrConflict, "differs")
		wantRefusal(t, r.Node(0).Admin().SplitPartitions(t.Context(), 2), clusterkit.ErrConflict, "differs")
	})
}

func TestDiffer_AMoveSetsTheOldStateAside(t *testing.T) {
	runRollouts(t, []int{2}, func(t *testing.T, r *rollout) {
		r.diverge()
		r.succeed(r.Start(2))
		r.succeed(r.Node(0).Admin().MovePartition(t.Context(), "partition-0", nodeID(0), nodeID(2)))
		r.await("the state is kept", func() bool { return len(r.machineFiles(0, "set-aside-*/state-*")) == 1 })
	})
}

func TestStop_DiscardsASaveThatLosesData(t *testing.T) {
	runCustom(t, 1, 1, inMemory.withOneBinary(), func(_ *testing.T, c *cluster) {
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

func TestBackup_ReportsAStateThatDiffers(t *testing.T) {
	runEachKind(t, 2, 2, func(t *testing.T, c *cluster) {
		c.add(0, "bob", 1)
		c.diverge()
		b := c.backUp()
		c.wantGap(b, 0, "its checksum")
		if gap := b.plan(overwrite).Skipped[0]; !slices.Equal(gap.Differing, []int{0}) {
			t.Errorf("got %v, want partition 0", gap)
		}
		c.Kill(0, 1)

		target := newCluster(t, inMemory, 1)
		target.restore(b, tablebackup.Options{Partial: true})
		target.awaitOwnDifference(0, "backup")
		target.add(0, "bob", 1)
	})
}
