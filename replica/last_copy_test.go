package replica

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// lastCopyLab has one table, and a hook that records which nodes were told to delete a partition.
type lastCopyLab struct {
	*lab[*Table[int]]
	deleted sync.Map // by node ID
}

const lastCopyKeys = 60

// runLastCopy runs a test on the manual's "Two machines": nodes 2 and 3 have all the data, and node 1 only votes.
func runLastCopy(t *testing.T, test func(l *lastCopyLab)) {
	t.Parallel()
	l := &lastCopyLab{}
	adjust := func(o *clusterkit.Options) {
		o.Config.ReplicationFactor = 2
		o.Config.HealAfter = 5 * time.Second
	}
	setup := func(node *clusterkit.ClusterKit) *Table[int] {
		node.OnTransition(func(_ context.Context, t clusterkit.Transition) error {
			if t.After == clusterkit.RoleNone {
				l.deleted.Store(node.GetMyNodeID(), true)
			}
			return nil
		})
		return New[int](node, "numbers", Options{})
	}
	runLabWith(t, 3, false, adjust, setup, func(running *lab[*Table[int]]) {
		l.lab = running
		must(l.T, l.admin().Drain(l.T.Context(), "node-1", nil))
		must(l.T, l.admin().Cordon(l.T.Context(), "node-1"))
		time.Sleep(15 * time.Second) // Node 1 votes again.
		for i := range lastCopyKeys {
			must(l.T, l.Running()[1].App.Set(l.T.Context(), fmt.Sprint(i), i))
		}
		l.deleted.Delete("node-2")
		test(l)
	})
}

func (l *lastCopyLab) admin() clusterkit.Admin      { return l.Running()[1].Kit.Admin() }
func (l *lastCopyLab) snapshot() *topology.Topology { return raftState(l.Running()[1].Kit) }

// destroy crashes nodes that never start again.
func (l *lastCopyLab) destroy(nodes ...int) {
	for _, node := range nodes {
		l.Crash(node)
	}
}

// replaceNode2 starts node 4 and two more voters, and waits until node 4 has replaced node 2, whose record then
// expires. The cluster keeps its quorum without nodes 3 and 4.
func (l *lastCopyLab) replaceNode2() {
	ctx := l.T.Context()
	must(l.T, l.admin().PauseRebalancing(ctx, 0, ""))
	for node := 4; node <= 6; node++ {
		l.Start(node)
	}
	l.Await(time.Minute, "all have joined", func() bool { return len(l.snapshot().Nodes) == 6 })
	must(l.T, l.admin().Cordon(ctx, "node-5"))
	must(l.T, l.admin().Cordon(ctx, "node-6"))
	must(l.T, l.admin().ResumeRebalancing(ctx))
	l.Await(3*time.Minute, "node 2 is replaced", func() bool { return !l.snapshot().HasReplicas("node-2") })
	time.Sleep(15 * time.Second) // The record expires, and the new nodes become voters.
}

// recoverFromNode2 removes the lost nodes as the manual says, and reads all keys.
func (l *lastCopyLab) recoverFromNode2(lost ...string) {
	l.Await(time.Minute, "only node 2 is left", func() bool {
		t := l.snapshot()
		return t.Active("node-2") && !t.Active("node-3") && !t.Active("node-4")
	})
	time.Sleep(15 * time.Second) // Node 2 must outlast every timeout of a move.
	if _, deleted := l.deleted.Load("node-2"); deleted {
		l.T.Error("the hook of node 2 was told to delete the last copy")
	}
	for _, id := range lost {
		must(l.T, l.admin().RemoveNode(l.T.Context(), id, true))
	}
	for i := range lastCopyKeys {
		ctx, cancel := context.WithTimeout(l.T.Context(), time.Minute)
		got, err := l.Running()[1].App.Get(ctx, fmt.Sprint(i))
		cancel()
		if got != i || err != nil {
			l.T.Fatalf("key %d is %d, %v", i, got, err)
		}
	}
}

func TestLastCopy_StaysAssignedWithoutAReplacement(t *testing.T) {
	runLastCopy(t, func(l *lastCopyLab) {
		l.Crash(2)
		time.Sleep(15 * time.Second)
		l.destroy(3)
		l.Start(2)
		l.recoverFromNode2("node-3")
	})
}

func TestLastCopy_SurvivesItsReplacements(t *testing.T) {
	runLastCopy(t, func(l *lastCopyLab) {
		l.Crash(2)
		l.replaceNode2()
		l.destroy(3, 4)
		l.Start(2)
		l.recoverFromNode2("node-3", "node-4")
	})
}

// Node 2 is cut off but keeps running, so it sees the topology that has replaced it before it registers again.
func TestLastCopy_SurvivesOnANodeThatWasCutOff(t *testing.T) {
	runLastCopy(t, func(l *lastCopyLab) {
		must(l.T, l.admin().SetWeight(l.T.Context(), "node-2", 1)) // This keeps its record.
		l.Net.Isolate(nodeIP(2))
		l.replaceNode2()
		l.destroy(3, 4)
		l.Net.Heal()
		l.recoverFromNode2("node-3", "node-4")
	})
}

func TestLastCopy_IsDeletedOnceTheReplacementsRespond(t *testing.T) {
	runLastCopy(t, func(l *lastCopyLab) {
		l.Crash(2)
		l.replaceNode2()
		must(l.T, l.admin().PauseRebalancing(l.T.Context(), 0, ""))
		l.Start(2)
		l.Await(10*time.Second, "node 2 has deleted its data", func() bool {
			_, deleted := l.deleted.Load("node-2")
			return deleted && l.snapshot().Active("node-2") && !l.snapshot().HasReplicas("node-2")
		})
	})
}
