package rebalance

import (
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// newOwnStoreCluster returns a balanced cluster whose programs have their own stores, with three replicas.
func newOwnStoreCluster(t *testing.T, partitions, nodes int) *simCluster {
	sim := newSimCluster(t, partitions, 3, 0)
	sim.customize = func(_ int, n *topology.Node) { n.Hooks = topology.HookTransition }
	for i := range nodes {
		sim.join(i)
	}
	sim.runFor(time.Minute, -1)
	return sim
}

// runCopies simulates the given time in steps of minCopyPause. outcome returns how a copy of the given age ends, or ""
// if it continues.
func (sim *simCluster) runCopies(d time.Duration, outcome func(node string, age time.Duration) fsm.AckStep) {
	for end := sim.now + d; sim.now < end; sim.now += minCopyPause {
		for range 100 {
			cmds := sim.plan().Commands
			for f, node := range replicasWithFact(sim.topo, factCopy) {
				if step := outcome(node, sim.now-sim.memory[f]); step != "" {
					cmds = append(cmds, fsm.Ack{
						Partition: f.Partition, Node: node, Incarnation: f.Incarnation.Number, Session: f.Session,
						Step: step,
					})
				}
			}
			if len(cmds) == 0 {
				break
			}
			sim.apply(cmds...)
		}
	}
}

func copiesTake(d time.Duration) func(string, time.Duration) fsm.AckStep {
	return func(_ string, age time.Duration) fsm.AckStep {
		if age < d {
			return ""
		}
		return fsm.AckCopied
	}
}

// countInState returns how many replicas of node i have a state.
func (sim *simCluster) countInState(i int, state topology.ReplicaState) (count int) {
	for _, p := range sim.topo.Partitions {
		if r := p.Replica(nodeID(i)); r != nil && r.State == state {
			count++
		}
	}
	return count
}

// missWrites makes each follower on node i miss a write from the given primaries.
func (sim *simCluster) missWrites(i int, primaries ...string) {
	for _, p := range sim.topo.Partitions {
		if r := p.Replica(nodeID(i)); r != nil && slices.Contains(primaries, p.Primary) {
			sim.apply(fsm.MarkReplica{
				Partition: p.Index, Epoch: p.Epoch, Node: r.Node, Session: r.Session, KeepsMinimum: true,
			})
		}
	}
}

func (sim *simCluster) reportStore(i int, impairment topology.Impairment) {
	n := sim.topo.Node(nodeID(i))
	sim.apply(fsm.ReportImpairment{Node: n.ID, Incarnation: n.Incarnation, Impairment: impairment})
}

// The copies take far longer than HealAfter. A pause of the moves does not stop them.
func TestOut_RestartedNodeCopiesWithinItsLimit(t *testing.T) {
	t.Parallel()
	for _, isPaused := range []bool{false, true} {
		sim := newOwnStoreCluster(t, 16, 4)
		if isPaused {
			sim.apply(fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}})
		}
		moves := sim.copies
		sim.join(2)
		for want := 10; want >= 0; want -= 2 {
			sim.runCopies(70*time.Second, copiesTake(70*time.Second))
			out, learners := sim.countInState(2, topology.ReplicaOut), sim.countInState(2, topology.ReplicaLearner)
			if out != want || learners != 2 || sim.copies != moves {
				t.Fatalf("%d replicas are out, %d copy and %d were replaced; want %d, 2 and 0",
					out, learners, sim.copies-moves, want)
			}
		}
	}
}

func TestOut_FastCopiesRaiseOnlyTheDefaultLimit(t *testing.T) {
	t.Parallel()
	for nodeCopies, want := range map[int]int{0: 14, 2: 2} {
		sim := newOwnStoreCluster(t, 16, 3)
		sim.settings.NodeCopies = nodeCopies
		sim.join(2)
		sim.runCopies(750*time.Millisecond, copiesTake(500*time.Millisecond))
		if got := sim.countInState(2, topology.ReplicaLearner); got != want {
			t.Errorf("with NodeCopies %d, the second round has %d copies, want %d", nodeCopies, got, want)
		}
	}
}

func TestOut_EveryPartitionGetsItsMinimumFirst(t *testing.T) {
	t.Parallel()
	sim := newOwnStoreCluster(t, 16, 3)
	sim.join(1)
	sim.join(2)
	sim.runCopies(9*time.Second, copiesTake(2*time.Second)) // Each receives 8 copies, two at a time.
	if below := sim.topo.BelowMinInSync(); below > 0 {
		t.Errorf("%d partitions still refuse writes", below)
	}
}

func TestOut_ExplicitLimitHoldsForTheSender(t *testing.T) {
	t.Parallel()
	sim := newOwnStoreCluster(t, 16, 3)
	sim.settings.NodeCopies = 1
	sim.join(1)
	sim.join(2)
	sim.runCopies(time.Minute, copiesTake(time.Hour))
	if sent := sim.countInState(1, topology.ReplicaLearner) + sim.countInState(2, topology.ReplicaLearner); sent != 1 {
		t.Errorf("the only primary sends %d copies, want 1", sent)
	}
}

func TestOut_AReceiverThatHangsDelaysNoOther(t *testing.T) {
	t.Parallel()
	sim := newOwnStoreCluster(t, 16, 3)
	for _, i := range []int{2, 1} {
		sim.join(i)
		sim.runCopies(17*time.Second, func(node string, age time.Duration) fsm.AckStep {
			if node == nodeID(2) {
				return ""
			}
			return copiesTake(2*time.Second)(node, age)
		})
	}
	if below := sim.topo.BelowMinInSync(); below > 0 {
		t.Errorf("%d partitions still refuse writes", below)
	}
}

func TestOut_APauseHoldsNoCopyThatWritesNeed(t *testing.T) {
	t.Parallel()
	sim := newOwnStoreCluster(t, 4, 3)
	sim.apply(fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}})
	sim.join(2)
	sim.runCopies(2*time.Minute, func(string, time.Duration) fsm.AckStep { return fsm.AckPostponed })
	sim.failTogether(topology.DownCrash, 1)
	if sim.runCopies(time.Second, copiesTake(0)); sim.topo.BelowMinInSync() > 0 {
		t.Error("partitions still refuse writes")
	}
}

func TestOut_ANeededFollowerThatFailsWritesIsReplaced(t *testing.T) {
	t.Parallel()
	sim := newOwnStoreCluster(t, 8, 4)
	sim.apply(fsm.Configure{Settings: topology.Settings{MinInSyncReplicas: 3}})
	for i := range 3 {
		sim.accuse(i, topology.ProblemReplicationFailing, 3)
	}
	if sim.runFor(5*time.Second, -1); sim.topo.HasReplicas(nodeID(3)) {
		t.Error("writes still depend on the node that no primary reaches")
	}
}

func TestOut_FailingCopyWaitsLonger(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		minimum int
		want    []float64 // in seconds
	}{
		"usually":           {2, []float64{0.25, 0.5, 1, 2, 4, 8, 16, 30, 30}},
		"below the minimum": {3, nil},
	} {
		sim := newOwnStoreCluster(t, 1, 3)
		sim.apply(fsm.Configure{Settings: topology.Settings{MinInSyncReplicas: tc.minimum}})
		sim.join(2)
		var pauses []float64
		last := sim.now
		sim.runCopies(100*time.Second, func(string, time.Duration) fsm.AckStep {
			pauses, last = append(pauses, (sim.now-last).Seconds()), sim.now
			return fsm.AckPostponed
		})
		if tc.want == nil && slices.Max(pauses) != urgentCopyPause.Seconds() {
			t.Errorf("%s: got the pauses %v, want up to %v", name, pauses, urgentCopyPause)
		}
		if tc.want != nil && !slices.Equal(pauses[1:], tc.want) {
			t.Errorf("%s: got the pauses %v, want %v", name, pauses[1:], tc.want)
		}
	}
}

func TestOut_MissedWritesShareOneProbe(t *testing.T) {
	t.Parallel()
	sim := newOwnStoreCluster(t, 16, 3)
	sim.missWrites(2, nodeID(0), nodeID(1))
	attempts := 0
	fail := func(string, time.Duration) fsm.AckStep { attempts++; return fsm.AckPostponed }
	sim.runCopies(time.Minute, fail)
	attempts = 0
	if sim.runCopies(4*maxCopyPause, fail); attempts != 4 {
		t.Errorf("got %d attempts in four pauses, want one after each", attempts)
	}
	sim.runCopies(maxCopyPause, copiesTake(0))
	if inSync := sim.countInState(2, topology.ReplicaInSync); inSync != 16 {
		t.Errorf("%d replicas are in-sync after the repair, want 16", inSync)
	}
}

// The store of node 2 has recovered, but node 1 still cannot reach it.
func TestOut_ABadLinkDoesNotStallTheOthers(t *testing.T) {
	t.Parallel()
	sim := newOwnStoreCluster(t, 32, 3)
	sim.missWrites(2, nodeID(0), nodeID(1))
	sim.runCopies(time.Minute, func(string, time.Duration) fsm.AckStep { return fsm.AckPostponed })
	for end := sim.now + 3*maxCopyPause; sim.now < end; {
		sim.runCopies(minCopyPause, copiesTake(time.Second))
		sim.missWrites(2, nodeID(1))
	}
	for _, p := range sim.topo.Partitions {
		if r := p.Replica(nodeID(2)); p.Primary == nodeID(0) && r.State != topology.ReplicaInSync {
			t.Errorf("%s has a sound primary, but its replica is %s after three pauses", p.ID, r.State)
		}
	}
}

func TestOut_IsReplacedAfterHealAfter(t *testing.T) {
	t.Parallel()
	faults := map[string]func(*simCluster){
		"store down":     func(sim *simCluster) { sim.reportStore(2, topology.ImpairmentStoreDown); sim.converge() },
		"failing copies": func(sim *simCluster) { sim.join(2) },
		"missed writes":  func(sim *simCluster) { sim.missWrites(2, nodeID(0), nodeID(1), nodeID(3)) },
	}
	outcome := func(node string, _ time.Duration) fsm.AckStep {
		if node == nodeID(2) {
			return fsm.AckPostponed
		}
		return fsm.AckCopied
	}
	for name, fault := range faults {
		for _, healAfter := range []time.Duration{20 * time.Second, time.Minute, -1} {
			sim := newOwnStoreCluster(t, 8, 4)
			sim.settings.HealAfter = healAfter
			moves := sim.copies
			fault(sim)
			before := healAfter - time.Second
			if healAfter < 0 {
				before = 3 * time.Minute
			}
			if sim.runCopies(before, outcome); sim.copies != moves {
				t.Errorf("%s: a replica was replaced within %v, although HealAfter is %v", name, before, healAfter)
			}
			sim.runCopies(2*time.Second, outcome)
			hasFailed := func(p *topology.Partition) bool {
				return p.Replica(nodeID(2)) != nil && p.Replica(nodeID(2)).CopyFailed()
			}
			if !slices.ContainsFunc(sim.topo.Partitions, hasFailed) {
				t.Errorf("%s: no replica shows the failure with a HealAfter of %v", name, healAfter)
			}
			isDegraded := func(p *topology.Partition) bool { return p.InSync() < 3 }
			if healAfter > 0 && slices.ContainsFunc(sim.topo.Partitions, isDegraded) {
				t.Errorf("%s: a partition lacks a replica after %v", name, healAfter)
			}
		}
	}
}

func TestOut_StoresThatAreDownLeaveTheMinimum(t *testing.T) {
	t.Parallel()
	sim := newOwnStoreCluster(t, 8, 3)
	for i := range 3 {
		sim.reportStore(i, topology.ImpairmentStoreDown)
		sim.converge()
		for _, p := range sim.topo.Partitions {
			if p.InSync() != 2 || p.Replica(nodeID(0)).State != topology.ReplicaOut {
				t.Fatalf("with %d stores down, got %+v; want only the first out", i+1, p.Replicas)
			}
		}
	}
}

// The marks alone can suspend a primary, before it has reported that its writes fail.
func TestEvidence_AnIsolatedPrimaryLeavesNoAccusations(t *testing.T) {
	t.Parallel()
	sim := newOwnStoreCluster(t, 8, 3)
	sim.missWrites(0, nodeID(2))
	sim.apply(fsm.SetSuspension{Node: nodeID(2), Incarnation: 1, Suspension: topology.Suspension{
		Phase: topology.PhaseFailing, Reason: topology.SuspendedIsolated,
	}})
	sim.failTogether(topology.DownCrash, 2)
	if accusersOf, _ := findAccusers(sim.topo); len(accusersOf) > 0 {
		t.Errorf("got the accusers %v, although the new primary has seen no failure", accusersOf)
	}
}

func TestEvidence_MissedWritesBlameTheRightEnd(t *testing.T) {
	t.Parallel()
	refuse := func(sim *simCluster, primary, follower int) {
		sim.accuse(primary, topology.ProblemReplicationFailing, follower)
	}
	gatherRoles := func(sim *simCluster, primary int) {
		for _, p := range sim.topo.Partitions {
			sim.apply(primaryMove(p, nodeID(primary), topology.ReasonManual))
		}
		sim.ackHooks()
	}
	isolate := func(sim *simCluster, i int) {
		sim.apply(fsm.SetSuspension{Node: nodeID(i), Incarnation: 1, Suspension: topology.Suspension{
			Phase: topology.PhaseWaiting, Reason: topology.SuspendedIsolated,
		}})
	}
	accuseFormerSuspect := func(sim *simCluster) {
		isolate(sim, 1)
		sim.missWrites(0, nodeID(2))
		refuse(sim, 2, 1)
	}
	for name, tc := range map[string]struct {
		fault func(*simCluster)
		want  [3]topology.SuspensionReason
	}{
		"one link": {fault: func(sim *simCluster) { sim.missWrites(0, nodeID(2)) }},
		"one link of the only primary": {fault: func(sim *simCluster) {
			gatherRoles(sim, 2)
			sim.missWrites(0, nodeID(2))
		}},
		"one node accuses the only other": {
			fault: func(sim *simCluster) { sim.failTogether(topology.DownCrash, 0); refuse(sim, 2, 1) },
		},
		"one node alone keeps a suspension alive": {
			func(sim *simCluster) {
				sim.apply(fsm.SetSuspension{Node: nodeID(0), Incarnation: 1, Suspension: topology.Suspension{
					Phase: topology.PhaseFailing, Reason: topology.SuspendedLagging,
				}})
				sim.missWrites(0, nodeID(2))
				refuse(sim, 2, 1)
			},
			[3]topology.SuspensionReason{2: topology.SuspendedIsolated},
		},
		"the trouble follows the roles": {fault: func(sim *simCluster) {
			gatherRoles(sim, 2)
			accuseFormerSuspect(sim)
		}},
		"another primary reaches the former suspect": {
			accuseFormerSuspect, [3]topology.SuspensionReason{2: topology.SuspendedIsolated},
		},
		"the other primary is a suspect too": {fault: func(sim *simCluster) {
			isolate(sim, 0)
			accuseFormerSuspect(sim)
		}},
		"both peers accuse one node": {
			func(sim *simCluster) { sim.missWrites(0, nodeID(1), nodeID(2)); refuse(sim, 2, 1) },
			[3]topology.SuspensionReason{0: topology.SuspendedLagging},
		},
		"one node accuses both peers": {
			func(sim *simCluster) { sim.missWrites(0, nodeID(2)); refuse(sim, 2, 1) },
			[3]topology.SuspensionReason{2: topology.SuspendedIsolated},
		},
	} {
		sim := newOwnStoreCluster(t, 8, 3)
		tc.fault(sim)
		found := findEvidence(sim.topo, sim.memory, sim.now)
		for i, want := range tc.want {
			if got := found[nodeID(i)].Reason; got != want {
				t.Errorf("%s: the evidence against %s is %q, want %q", name, nodeID(i), got, want)
			}
		}
	}
}
