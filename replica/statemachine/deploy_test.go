package statemachine_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// oldAdd is add before it had a Note.
type oldAdd struct{ Amount int64 }

// oldCounters is the build that has oldAdd.
type oldCounters struct{ *counters }

func (c oldCounters) Apply(old statemachine.Command[oldAdd]) (int64, error) {
	value := add{Amount: old.Value.Amount}
	return c.counters.Apply(command{Index: old.Index, Time: old.Time, Key: old.Key, Value: value})
}

// newMixedCluster starts three nodes. Each start asks isOld whether the node runs oldCounters.
func newMixedCluster(t *testing.T, isOld func(node string) bool) *cluster {
	c := &cluster{t: t, faults: &faults{}, totals: make(map[string]int64)}
	c.Cluster = clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) app {
		if !isOld(node.GetMyNodeID()) {
			return inMemory.declare(node, c.faults, smallLog)
		}
		statemachine.New(node, machineName, func(dir string) (oldCounters, error) {
			opened, err := c.open(node.GetMyNodeID(), dir)
			return oldCounters{opened}, err
		}, smallLog)
		return app{}
	})
	return c
}

func TestRollback_CannotDiscardWhatTheNewerBuildHasAcknowledged(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		var isRolledBack atomic.Bool
		c := newMixedCluster(t, func(string) bool { return isRolledBack.Load() })
		c.totals["alice"] = must(c.App(0).Propose(t.Context(), "alice", add{Amount: 5, Note: "new"}))
		index := c.status(c.ownerOf("alice"), c.partitionOf("alice").Index).Applied
		isRolledBack.Store(true)
		c.Restart(0, 1, 2)
		_, err := must(statemachine.Dial[add, int64](c.Client(), machineName)).Propose(t.Context(), "alice", add{})
		if !errors.Is(err, statemachine.ErrStopped) || strings.Contains(err.Error(), "skip") {
			t.Errorf("got %v, want ErrStopped without an offer to discard", err)
		}
		p := must(c.Node(0).GetPartition("alice"))
		c.wantConflict(replica.AdminOf(c.Node(0)).SkipCommand(t.Context(), machineName, p.ID, index, true), "command")

		isRolledBack.Store(false)
		c.Restart(0, 1, 2)
		c.check()
	})
}

func TestOlderBuild_StopsAtACommandThatItCannotDecode(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		var isUpgraded atomic.Bool
		c := newMixedCluster(t, func(node string) bool { return node == nodeID(2) && !isUpgraded.Load() })
		c.addToAll(1)
		keyOn := make(map[bool]string)
		for i := range keyCount {
			keyOn[c.ownerOf(keyName(i)) == 2] = keyName(i)
		}
		_, err := c.App(0).Propose(t.Context(), keyOn[true], add{Note: "new"})
		if !errors.Is(err, replica.ErrTypeMismatch) {
			t.Errorf("the old primary returned %v, want ErrTypeMismatch", err)
		}

		key := keyOn[false]
		partition := c.partitionOf(key).Index
		c.await("the old follower has caught up", func() bool {
			return c.status(2, partition).Applied == c.status(c.ownerOf(key), partition).Applied
		})
		before := c.status(2, partition).Applied
		must(c.App(0).Propose(t.Context(), key, add{Note: "new"}))
		c.add(0, key, 1)
		time.Sleep(time.Minute) // Another fault would be retried, and replaced by a copy.
		status := c.status(2, partition)
		if status.Applied != before || !strings.Contains(status.Problem, "cannot decode") || c.isInSync(2, key) {
			t.Errorf("the old follower was at %d, and has %+v", before, status)
		}

		isUpgraded.Store(true)
		c.Restart(2)
		c.check()
	})
}

func TestUndeclaredMachine_KeepsItsStateThroughAReplacementOfAllNodes(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3, smallLog)
		c.awaitTrims()
		for node := 3; node < 6; node++ {
			c.undeclared.Store(nodeID(node), true)
		}
		if err := c.Start(3, 4, 5); err != nil {
			t.Fatal(err)
		}
		for node := range 3 {
			if err := c.Node(3).Admin().Drain(t.Context(), nodeID(node), nil); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := c.App(0).Propose(t.Context(), "alice", add{}); !errors.Is(err, replica.ErrUnknownTable) {
			t.Errorf("a primary without the machine returned %v, want ErrUnknownTable", err)
		}
		if status := c.status(3, 0); status.Phase != machine.PhaseUndeclared || status.Synced == 0 {
			t.Errorf("the new node has %+v", status)
		}

		c.undeclared.Clear()
		for node := 3; node < 6; node++ {
			c.Restart(node)
			c.WaitHealthy()
		}
		c.addToAll(1)
		c.check()
	})
}

func TestLog_StaysBoundedForAnInSyncReplicaThatCannotApply(t *testing.T) {
	runInMemory(t, func(t *testing.T, c *cluster) {
		key := "alice"
		follower := (c.restartFollowerWithoutMachine(key) + 1) % 3
		large := add{Amount: 1, Note: strings.Repeat("x", 512<<10)}
		var err error
		for err == nil && c.totals[key] < 40 {
			if _, err = c.App(c.anyNode()).Propose(t.Context(), key, large); err == nil {
				c.totals[key]++
			}
		}
		if !errors.Is(err, replica.ErrOverloaded) || !strings.Contains(err.Error(), nodeID(follower)+" needs it") {
			t.Errorf("after %d commands: got %v", c.totals[key], err)
		}

		c.undeclared.Clear()
		c.Restart(follower)
		c.add(0, key, 1)
		c.check()
	}, smallLog)
}

func TestUndeclaredMachine_LeavesTheInSyncSetBeforeTheLogIsFull(t *testing.T) {
	if testing.Short() {
		t.Skip("it proposes 300 MB of commands")
	}
	runInMemory(t, func(t *testing.T, c *cluster) {
		owner := c.restartFollowerWithoutMachine("alice")
		large := add{Amount: 1, Note: strings.Repeat("x", 1_000_000)}
		for c.totals["alice"] < 300 {
			c.totals["alice"] = must(c.App(owner).Propose(t.Context(), "alice", large))
			time.Sleep(100 * time.Millisecond)
		}
		if c.copies((owner+1)%3) == 0 {
			t.Error("the node without the machine has not renewed its files")
		}
	})
}

// restartFollowerWithoutMachine restarts the node after the owner of a key, and returns the owner.
func (c *cluster) restartFollowerWithoutMachine(key string) (owner int) {
	owner = c.ownerOf(key)
	follower := (owner + 1) % 3
	if err := c.Node(owner).Admin().Cordon(c.t.Context(), nodeID(follower)); err != nil { // It gets no primary role.
		c.t.Fatal(err)
	}
	c.undeclared.Store(nodeID(follower), true)
	c.Restart(follower)
	c.WaitHealthy()
	return owner
}
