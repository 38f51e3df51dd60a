package histories

import (
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// expectPlacement checks that each partition has its replicas on the same nodes as in an earlier topology.
func (w *world) expectPlacement(earlier *topology.Topology) {
	w.t.Helper()
	for i, p := range w.topology(w.anyNode()).Partitions {
		was := earlier.Partitions[i]
		isNew := func(r topology.Replica) bool { return was.Replica(r.Node) == nil }
		if len(p.Replicas) != len(was.Replicas) || slices.ContainsFunc(p.Replicas, isNew) {
			w.t.Fatalf("%s has the replicas %v, and had %v", p.ID, p.Replicas, was.Replicas)
		}
	}
}

// Two peers report the closed connections, so the partitions fail over before a gossip probe would time out.
func TestCrash_FailsOverImmediatelyAndMovesNoReplica(t *testing.T) {
	run(t, settings{}, func(w *world) {
		w.form(5)
		before := w.topology(0)
		w.killAndAwaitFailover(2, 100*time.Millisecond)
		time.Sleep(30 * time.Second)
		w.expectPlacement(before)
		w.start(2)
		w.awaitSettled(20 * time.Second)
		w.expectPlacement(before)
	})
}

func TestCrash_LeaderIsReplacedBeforeTheHeartbeatTimeout(t *testing.T) {
	run(t, settings{}, func(w *world) {
		w.form(5)
		w.killAndAwaitFailover(0, 400*time.Millisecond)
		w.start(0)
		w.awaitSettled(20 * time.Second)
	})
}

func TestCrash_ReplicasAreRebuiltAfterAMinute(t *testing.T) {
	run(t, settings{}, func(w *world) {
		w.form(4)
		w.killAndAwaitFailover(3, 100*time.Millisecond)
		time.Sleep(61 * time.Second)
		w.awaitSettled(20 * time.Second)
	})
}

func TestStop_FailsOverImmediatelyAndMovesNoReplica(t *testing.T) {
	run(t, settings{}, func(w *world) {
		w.form(3)
		before := w.topology(0)
		w.stop(0)
		w.await(10*time.Millisecond, "failed over", failedOver(0))
		w.start(0)
		w.awaitSettled(20 * time.Second)
		w.expectPlacement(before)
	})
}

func TestIsolation_NodeRejoinsAndNoReplicaMoves(t *testing.T) {
	run(t, settings{}, func(w *world) {
		w.form(5)
		before := w.topology(0)
		w.isolate(1)
		time.Sleep(4 * time.Second)
		w.heal()
		w.awaitSettled(30 * time.Second)
		w.expectPlacement(before)
	})
}

// The two other nodes have in-sync replicas. The third later returns with an empty disk.
func TestPowerFailure_MajorityServesWithoutTheLastNode(t *testing.T) {
	run(t, settings{}, func(w *world) {
		w.form(3)
		w.kill(0, 1, 2)
		w.start(0, 1)
		w.await(10*time.Second, "served", w.allServed)
		w.wipe(2)
		w.start(2)
		w.awaitSettled(time.Minute)
	})
}

func TestVolatile_OnlyARestartOfAllNodesReportsALoss(t *testing.T) {
	inMemory := func(_ int, o *clusterkit.Options) { o.Storage = clusterkit.StorageVolatile }
	run(t, settings{option: inMemory}, func(w *world) {
		w.form(3)
		w.kill(0)
		w.start(0)
		w.awaitSettled(30 * time.Second)
		if w.dataLosses.Load() != 0 {
			w.t.Error("a restart of one node has reported a loss")
		}
		w.kill(0, 1, 2)
		w.start(0, 1, 2)
		w.await(20*time.Second, "served", w.allServed)
		w.awaitSettled(30 * time.Second)
		if w.dataLosses.Load() == 0 {
			w.t.Error("a restart of all nodes has reported no loss")
		}
	})
}

// The replicas of a partition crash one at a time. It then waits for the last of them, until an operator promotes
// another one.
func TestPromote_EndsTheWaitForTheLastInSyncReplica(t *testing.T) {
	run(t, settings{}, func(w *world) {
		w.formFiveVoters()
		replicas := w.topology(0).Partitions[0].Replicas
		first, second, last := nodeNumber(replicas[0].Node), nodeNumber(replicas[1].Node), nodeNumber(replicas[2].Node)
		w.killAndAwaitFailover(first, time.Second)
		w.killAndAwaitFailover(second, time.Second)
		w.kill(last) // No quorum is left.
		w.start(first)
		w.await(20*time.Second, "waiting", func(t *topology.Topology) bool {
			offline, _ := t.OfflineStatus(t.Partitions[0])
			return slices.Contains(offline.Candidates, nodeID(first)) &&
				slices.Equal(offline.AwaitedNodes, []string{nodeID(last)})
		})
		w.must(w.cluster.Node(w.anyNode()).Admin().PromoteReplica(w.t.Context(), nodeID(first)))
		w.await(5*time.Second, "served", w.allServed)
		w.start(second, last)
		w.awaitSettled(time.Minute)
	})
}

// A restarted node has the current topology within a second, however long it was down.
func TestRestart_CatchesUpAfterLongDowntime(t *testing.T) {
	run(t, settings{partitions: 10}, func(w *world) {
		w.formFiveVoters()
		for k, downtime := range []time.Duration{25 * time.Second, 40 * time.Second, 55 * time.Second} {
			follower := k + 1
			w.kill(follower)
			time.Sleep(downtime)
			before, began := w.topology(0).Version, time.Now()
			w.start(follower)
			w.await(time.Second, "active again", func(t *topology.Topology) bool {
				return t.Version > before && t.Active(nodeID(follower))
			})
			if took := time.Since(began); took > time.Second {
				w.t.Fatalf("catching up after %v of downtime took %v, want at most 1s", downtime, took)
			}
			w.awaitSettled(time.Minute)
		}
	})
}

// After a restart of all nodes, no timer delays the choice of the primaries, and no replica moves.
func TestRestart_AllNodesServeOnceRegistered(t *testing.T) {
	run(t, settings{partitions: 10}, func(w *world) {
		w.formFiveVoters()
		nodes, before := w.cluster.Running(), w.topology(0)
		w.kill(nodes...)
		w.start(nodes...) // It returns when the nodes have registered.
		w.await(100*time.Millisecond, "served", w.allServed)
		w.awaitSettled(30 * time.Second)
		w.expectPlacement(before)
	})
}
