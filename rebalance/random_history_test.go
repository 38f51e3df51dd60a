package rebalance

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// The test applies random crashes, restarts, intents, pauses, copy failures and in-sync changes. The
// planner must converge whenever the events stop. After all intents are cleared, the cluster must be
// fully replicated and balanced. simCluster.apply checks the invariants at every step.
func TestPlan_ConvergesAfterRandomOperations(t *testing.T) {
	t.Parallel()
	for seed := range uint64(120) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			h := &randomHistory{rng: rand.New(rand.NewPCG(seed, 2)), failing: make(map[int]bool)}
			hasTables := seed%4 >= 2 // With tables, the minimum of in-sync replicas applies.
			h.simCluster = newSimClusterWith(t, 1+h.rng.IntN(40), 1+h.rng.IntN(3), 3, hasTables)
			h.nodes = 3
			for range 30 {
				h.randomEvent()
				if seed%2 == 1 {
					h.randomDiskEvent()
				}
				for range h.rng.IntN(6) { // make partial progress before the next event
					if out := h.plan(); len(out.Commands) > 0 {
						h.apply(out.Commands...)
					} else {
						h.completeHooks()
					}
				}
				if h.rng.IntN(4) == 0 {
					h.convergeWithFaults()
				}
			}
			h.recoverAndCheck()
		})
	}
}

// The programs have their own stores, so replicas go out, and the planner has to start every copy.
func TestPlan_ConvergesWithOwnStores(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			h := &randomHistory{rng: rand.New(rand.NewPCG(seed, 4)), failing: make(map[int]bool), nodes: 4}
			h.simCluster = newOwnStoreCluster(t, 1+h.rng.IntN(12), h.nodes)
			for range 30 {
				h.randomEvent()
				switch i := h.rng.IntN(h.nodes); {
				case !h.topo.Active(nodeID(i)):
				case h.rng.IntN(6) == 0:
					h.reportStore(i, topology.ImpairmentStoreDown)
				case h.rng.IntN(4) == 0:
					h.accuse(i, topology.ProblemReplicationFailing, (i+1+h.rng.IntN(h.nodes-1))%h.nodes)
				case h.rng.IntN(4) == 0:
					h.missWrites(i, nodeID(h.rng.IntN(h.nodes)))
				default:
					h.reportStore(i, topology.ImpairmentNone)
				}
				if h.apply(h.plan().Commands...); h.rng.IntN(3) == 0 {
					h.convergeWithFaults()
				}
			}
			for i := range h.nodes {
				if h.topo.Active(nodeID(i)) {
					h.reportStore(i, topology.ImpairmentNone)
					h.accuse(i, topology.ProblemReplicationFailing)
				}
			}
			h.recoverAndCheck()
		})
	}
}

// The nodes run different programs, on some of which a job fails. The planner must converge, and must leave no primary
// role on a node that a replica could replace with a more suitable one.
func TestPlan_ConvergesWithRandomPrograms(t *testing.T) {
	t.Parallel()
	for seed := range uint64(90) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			h := &randomHistory{rng: rand.New(rand.NewPCG(seed, 3)), failing: make(map[int]bool), nodes: 4}
			h.simCluster = newSimCluster(t, 1+h.rng.IntN(30), 1+h.rng.IntN(3), h.nodes)
			for range 30 {
				h.randomEvent()
				h.randomProgramEvent(seed%3 == 0)
				if seed%6 == 0 {
					h.randomDiskEvent()
				}
				h.plan()
				h.advance(suspensionDelay)
				if h.rng.IntN(2) == 0 {
					h.convergeWithFaults()
					h.checkRolesFollowWork()
				} else {
					h.apply(h.plan().Commands...)
				}
			}
			for i := range h.nodes {
				if h.topo.Active(nodeID(i)) {
					h.join(i) // A restart ends the suspensions, and declares nothing.
				}
			}
			h.recoverAndCheck()
		})
	}
}

// randomProgramEvent lets a node declare more, or makes its jobs fail.
func (h *randomHistory) randomProgramEvent(mayHaveData bool) {
	i := h.rng.IntN(h.nodes)
	if !h.topo.Active(nodeID(i)) {
		return
	}
	workload := []topology.Workload{rooms, importJob, importJob, mailJob, billing}[h.rng.IntN(5)]
	switch event := h.rng.IntN(6); {
	case event == 0 && mayHaveData:
		n := *h.topo.Node(nodeID(i))
		withStorage(topology.StorageDurable)(&n)
		h.apply(fsm.RegisterNode{Node: n})
	case event == 1:
		h.reportFailures(func(node, _ int) bool { return node == i })
	default:
		h.declare(i, workload)
	}
}

// checkRolesFollowWork fails if a replica that could take a primary role is more suitable than the primary, although
// the planner has finished.
func (h *randomHistory) checkRolesFollowWork() {
	h.t.Helper()
	if r := h.topo.Rebalance; r == nil || !r.Done || h.topo.Pause != nil || h.plan().Wait > 0 {
		return
	}
	for _, p := range h.topo.Partitions {
		for _, r := range p.Replicas {
			n, primary := h.topo.Node(r.Node), h.topo.Node(p.Primary)
			if primary != nil && !hasPinnedPrimary(p) && mayTakeRole(&r, n) &&
				h.topo.Penalty(p, n) < h.topo.Penalty(p, primary) {
				h.t.Fatalf("%s stays on %s, although %s is more suitable", p.ID, p.Primary, n.ID)
			}
		}
	}
}

// randomHistory drives a simCluster with random faults, operator actions and failing copies.
type randomHistory struct {
	*simCluster
	rng     *rand.Rand
	nodes   int
	failing map[int]bool // nodes whose copies fail
}

func (h *randomHistory) randomEvent() {
	i := h.rng.IntN(h.nodes)
	n := h.topo.Node(nodeID(i))
	switch h.rng.IntN(14) {
	case 0:
		if h.nodes < 9 {
			h.join(h.nodes)
			h.nodes++
		}
	case 1, 2:
		if i != 0 && n != nil && n.State == topology.NodeActive {
			evidence := []topology.Evidence{topology.EvidenceCrash, topology.EvidenceSilence}[h.rng.IntN(2)]
			h.leases[n.Process()] = Lease{Expired: true}
			h.setGossipState(i, topology.MemberDead, evidence)
		}
	case 3:
		if i != 0 && n != nil && n.State == topology.NodeActive {
			h.setGossipState(i, topology.MemberLeft, topology.EvidenceNone)
		}
	case 4, 5:
		if h.members["u-"+nodeID(i)].State != topology.MemberAlive || n == nil {
			h.join(i)
		}
	case 6, 7:
		intent := []topology.NodeIntent{
			"", "", topology.IntentCordon, topology.IntentDrain, topology.IntentLeave,
		}[h.rng.IntN(5)]
		h.apply(fsm.SetIntent{Node: nodeID(i), Intent: intent})
	case 8:
		h.apply(fsm.ExpectRestart{Node: nodeID(i), TTL: time.Duration(h.rng.IntN(3)) * time.Minute})
	case 9:
		if h.topo.Pause != nil {
			h.apply(fsm.ResumeMoves{})
			return
		}
		h.apply(fsm.PauseMoves{
			Pause: topology.Pause{Reason: topology.PauseOperator, TTL: time.Duration(h.rng.IntN(2)) * time.Minute},
		})
	case 10:
		h.failing[i] = !h.failing[i]
	case 11:
		h.apply(fsm.SetWeight{Node: nodeID(i), Weight: h.rng.IntN(4)})
	case 12:
		h.randomReplicaEvent()
	default:
		h.advance(time.Duration(h.rng.IntN(90)) * time.Second)
	}
}

// randomDiskEvent changes the size of a partition and the capacity of a node.
func (h *randomHistory) randomDiskEvent() {
	h.setSize(h.rng.IntN(len(h.topo.Partitions)), h.rng.Int64N(100))
	if i := h.rng.IntN(h.nodes); h.topo.Active(nodeID(i)) {
		h.setCapacity(i, h.rng.Int64N(600))
	}
}

// randomReplicaEvent changes a replica's in-sync status, makes its node lag, resets it, or starts a manual move.
func (h *randomHistory) randomReplicaEvent() {
	p := h.topo.Partitions[h.rng.IntN(len(h.topo.Partitions))]
	r := topology.Replica{}
	if len(p.Replicas) > 0 {
		r = p.Replicas[h.rng.IntN(len(p.Replicas))]
	}
	switch h.rng.IntN(4) {
	case 3:
		h.makeLag(r.Node)
	case 0:
		h.apply(fsm.MarkReplica{
			Partition: p.Index, Epoch: p.Epoch, Node: r.Node, Session: r.Session, InSync: h.rng.IntN(2) == 0,
		})
	case 1:
		h.apply(fsm.ResetReplica{Partition: p.Index, Node: r.Node})
	default:
		if m, err := ManualMove(h.topo, p.ID, "", nodeID(h.rng.IntN(h.nodes))); err == nil {
			h.apply(m)
			if h.topo.Partitions[p.Index].Move == nil && p.Move == nil {
				h.t.Fatalf("the state machine rejected a validated manual move: %+v", m)
			}
		}
	}
}

// completeHooks fails the pending copies of one failing node, or else acknowledges all pending hooks. It
// reports whether any hook was pending.
func (h *randomHistory) completeHooks() bool {
	for i := range h.nodes {
		if !h.failing[i] || !h.topo.Active(nodeID(i)) {
			continue
		}
		if failed := h.failCopies(i); failed {
			return true
		}
	}
	return h.ackHooks()
}

// convergeWithFaults plans and completes hooks until there is nothing left to do.
func (h *randomHistory) convergeWithFaults() {
	h.t.Helper()
	for range 5000 {
		if out := h.plan(); len(out.Commands) > 0 {
			before := h.topo.Version
			h.apply(out.Commands...)
			if h.topo.Version == before {
				h.t.Fatalf("a plan changed nothing: %+v", out.Commands)
			}
			h.checkCopyLimits(out.Commands)
			continue
		}
		if completed := h.completeHooks(); !completed {
			return
		}
	}
	h.t.Fatalf("the planner does not converge; last plan: %+v", h.plan().Commands)
}

// recoverFromFaults restarts all nodes, clears all faults, intents and pins, and lets the planner converge.
func (h *randomHistory) recoverFromFaults() {
	clear(h.failing)
	for i := range h.nodes {
		if n := h.topo.Node(nodeID(i)); n == nil || n.State != topology.NodeActive ||
			h.members[n.UUID].State != topology.MemberAlive {
			h.join(i)
		}
		h.setCapacity(i, 1<<20)
		h.apply(fsm.SetIntent{Node: nodeID(i)}, fsm.ExpectRestart{Node: nodeID(i)},
			fsm.SetWeight{Node: nodeID(i), Weight: 1})
	}
	for i, p := range h.topo.Partitions {
		for _, r := range p.Replicas {
			h.apply(fsm.ResetReplica{Partition: i, Node: r.Node})
		}
	}
	h.repairAll()
	h.apply(fsm.ResumeMoves{})
	// Let join delays and suspensions expire.
	for round := 0; round < 6 || (round < 200 && h.hasSuspension()); round++ {
		h.convergeWithFaults()
		h.readmitLagging()
		h.advance(2 * time.Minute)
	}
	h.convergeWithFaults()
	for i, p := range h.topo.Partitions {
		if r := p.PinnedPrimary(); r != nil && r.Node != p.Primary {
			h.t.Errorf("%s is pinned on %s, but its primary is %q", p.ID, r.Node, p.Primary)
		}
		h.apply(fsm.Unpin{Partition: i})
	}
	h.convergeWithFaults()
}

// recoverAndCheck checks that the cluster is healthy and balanced after recoverFromFaults.
func (h *randomHistory) recoverAndCheck() {
	h.recoverFromFaults()
	h.checkHealthy(h.t, "final state")
	if out := h.plan(); len(out.Commands) != 0 {
		h.t.Errorf("got %+v after convergence, want no commands", out.Commands)
	}
	if r := h.topo.Rebalance; r != nil && !r.Done {
		h.t.Errorf("rebalance = %+v after convergence, want Done", r)
	}
}
