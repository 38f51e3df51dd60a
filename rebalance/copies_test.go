package rebalance

import (
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// underReplicated counts the partitions with fewer live in-sync replicas than the replication factor.
func (sim *simCluster) underReplicated() int {
	n := 0
	for _, p := range sim.topo.Partitions {
		if sim.topo.ActiveInSync(p) < sim.topo.Config.ReplicationFactor {
			n++
		}
	}
	return n
}

// runFor plans and acknowledges hooks for the simulated duration d. Copies to the node with index
// hanging never finish; pass -1 for no such node. Time advances in steps of d/1000, or at least a
// second.
func (sim *simCluster) runFor(d time.Duration, hanging int) {
	sim.t.Helper()
	for end := sim.now + d; sim.now < end; sim.now += max(time.Second, d/1000) {
		for range 100 {
			out := sim.plan()
			if len(out.Commands) > 0 {
				sim.apply(out.Commands...)
				continue
			}
			acked := sim.ackHooksExcept(nodeID(hanging))
			if !acked {
				break
			}
		}
	}
}

// ackHooksExcept is ackHooks without the copies to one node.
func (sim *simCluster) ackHooksExcept(hanging string) bool {
	var cmds []fsm.Command
	for i, p := range sim.topo.Partitions {
		for _, r := range p.Replicas {
			if n := sim.topo.Node(r.Node); r.Node != hanging && r.State == topology.ReplicaLearner &&
				n.State == topology.NodeActive && p.Primary != "" {
				cmds = append(cmds, fsm.Ack{
					Partition: i, Node: r.Node, Incarnation: n.Incarnation, Session: r.Session,
					Step: fsm.AckCopied,
				})
			}
		}
		if m := p.Move; m.IsHandingOver() {
			cmds = append(cmds, fsm.Ack{
				Partition: i, Node: m.From, Incarnation: sim.topo.Node(m.From).Incarnation, Session: m.Session,
				Step: fsm.AckRevoked,
			})
		}
	}
	if len(cmds) > 0 {
		sim.apply(cmds...)
	}
	return len(cmds) > 0
}

// The copies to a new node hang, and another node fails permanently. The failed node's replicas must
// still be restored. The partitions with stuck copies heal after CopyTimeout.
func TestCopy_StuckCopiesDoNotBlockHealing(t *testing.T) {
	t.Parallel()
	sim := newSimCluster(t, 16, 3, 4)
	sim.converge()
	sim.join(4)
	sim.runFor(10*time.Second, 4)
	stuck := 0
	for _, p := range sim.topo.Partitions {
		if r := p.Replica(nodeID(4)); r != nil && r.State == topology.ReplicaLearner {
			stuck++
		}
	}
	if stuck == 0 {
		t.Fatal("no copy to the new node started")
	}
	sim.setGossipState(3, topology.MemberDead, topology.EvidenceCrash)
	sim.runFor(2*time.Minute, 4)
	if n := sim.underReplicated(); n > stuck {
		t.Errorf("%d partitions lack a replica while %d copies hang", n, stuck)
	}
	sim.runFor(3*time.Hour, 4)
	if n := sim.underReplicated(); n > 0 {
		t.Errorf("%d partitions lack a replica after the copies timed out, want 0", n)
	}
}

// Retries that never succeed stay within the node's limit, and do not keep another node from draining.
func TestCopy_RetriesDoNotBlockDrain(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 2, 4)
	sim.join(4)
	sim.plan()
	for range 20 {
		sim.advance(3 * time.Second)
		sim.failCopies(4)
		sim.apply(sim.plan().Commands...)
	}
	sim.apply(fsm.SetIntent{Node: nodeID(4), Intent: topology.IntentCordon})
	sim.failCopies(4)
	sim.apply(fsm.SetIntent{Node: nodeID(1), Intent: topology.IntentDrain})
	sim.runFor(5*time.Minute, 4)
	retrying := 0
	for _, p := range sim.topo.Partitions {
		if r := p.Replica(nodeID(4)); r != nil && r.State == topology.ReplicaLearner {
			retrying++
		}
	}
	if limit := sim.topo.EffectiveSettings().NodeCopies; retrying != limit {
		t.Errorf("%d copies are retrying, want %d", retrying, limit)
	}
	if sim.topo.HasReplicas(nodeID(1)) {
		t.Error("the draining node still holds replicas")
	}
}

// Two of five nodes fail. Partitions with one live replica heal during the pause, and the others after
// it expires. The pause's note names the failed nodes.
func TestMassFailure_PauseExpires(t *testing.T) {
	t.Parallel()
	sim := newSimCluster(t, 64, 3, 5)
	sim.converge()
	for _, i := range []int{3, 4} {
		sim.setGossipState(i, topology.MemberDead, topology.EvidenceCrash)
	}
	sim.runFor(90*time.Second, -1)
	pause := sim.topo.Pause
	if pause == nil || pause.Reason != topology.PauseMassFailure ||
		pause.Note != "failed nodes: node-03, node-04" || pause.TTL != massFailurePause {
		t.Fatalf("pause = %+v, want a mass failure pause that names both nodes", pause)
	}
	for _, p := range sim.topo.Partitions {
		if n := sim.topo.ActiveInSync(p); n < 2 {
			t.Errorf("%s has %d live replicas after 90 s, want at least 2", p.ID, n)
		}
	}
	if sim.underReplicated() == 0 {
		t.Error("all partitions healed during the pause")
	}
	sim.runFor(massFailurePause, -1)
	if n := sim.underReplicated(); n > 0 || sim.topo.Pause != nil {
		t.Errorf("%d partitions lack a replica after the pause: %+v", n, sim.topo.Pause)
	}
}

// Machines are replaced one at a time, faster than HealAfter. No partition loses its last live replica
// if each step waits until every partition has two.
func TestHeal_RollingReplacementKeepsLiveReplica(t *testing.T) {
	t.Parallel()
	sim := newSimCluster(t, 32, 3, 3)
	sim.converge()
	stop := func(i int) {
		sim.apply(fsm.FailNode{Node: nodeID(i), UUID: "u-" + nodeID(i), Incarnation: 1, Reason: topology.DownStopped})
		sim.setGossipState(i, topology.MemberLeft, topology.EvidenceNone)
	}
	for i := 1; i < 6; i++ { // node-00 is the Raft leader and keeps running
		sim.join(i + 2)
		for range 30 {
			sim.runFor(time.Second, -1)
			atRisk := func(p *topology.Partition) bool { return sim.topo.ActiveInSync(p) < 2 }
			if !slices.ContainsFunc(sim.topo.Partitions, atRisk) {
				break
			}
		}
		stop(i)
		for _, p := range sim.topo.Partitions {
			if sim.topo.ActiveInSync(p) == 0 {
				t.Fatalf("%s has no live replica after %d replacements in %v", p.ID, i, sim.now)
			}
		}
	}
	if sim.now > time.Minute {
		t.Errorf("five replacements took %v, want at most a minute", sim.now)
	}
}

// When thirty nodes start together and copies are instant, balancing needs few log entries and copies no
// replica twice.
func TestCopyLimits_EmptyPartitionsNeedFewRounds(t *testing.T) {
	t.Parallel()
	sim := newSimCluster(t, 256, 3, 1)
	sim.converge()
	for i := range 29 {
		sim.join(i + 1)
	}
	sim.plan()
	sim.advance(2 * time.Second)
	before := sim.index
	sim.converge()
	sim.checkHealthy(t, "thirty nodes")
	if entries := sim.index - before; entries > 60 {
		t.Errorf("balancing took %d log entries, want at most 60", entries)
	}
	// The first node keeps its share of the 3*256 replicas, rounded down or up. All others are copied.
	if minCopies := 3*256 - 3*256/30 - 1; sim.copies < minCopies || sim.copies > minCopies+1 {
		t.Errorf("%d copies, want the %d replicas that the first node does not keep", sim.copies, minCopies)
	}
}

// Partitions grow over time, so the limits return to their defaults after fastCopyRetention.
func TestCopyLimits_ResetWhenIdle(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		idle       time.Duration
		wantRaised bool
	}{{time.Second, true}, {fastCopyRetention, false}} {
		sim := newSimCluster(t, 256, 3, 1)
		sim.converge()
		for i := range 9 {
			sim.join(i + 1)
		}
		sim.plan()
		sim.advance(2 * time.Second)
		sim.converge()
		sim.advance(tc.idle)
		in := Input{Topology: sim.topo, Memory: Observe(sim.memory, sim.topo, sim.now)}
		if n := in.computeCopyLimits().forNode(sim.topo.Node(nodeID(0))); (n > 2) != tc.wantRaised {
			t.Errorf("after %v idle: per-node limit = %d, want raised above the default of 2: %v",
				tc.idle, n, tc.wantRaised)
		}
	}
}

// A new node starts with a limit of two copies, even if recent copies to other nodes were fast. Only its
// own fast copies raise the limit.
func TestCopyLimits_GrowPerNode(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name      string
		durations []time.Duration // the duration of the copies in each round
		want      []int           // the number of concurrent copies in each round
	}{
		{"fast copies", []time.Duration{0, 0}, []int{2, 4, 8}},
		{"slow copy", []time.Duration{0, fastCopyThreshold}, []int{2, 4, 2}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			sim := newSimCluster(t, 64, 3, 4)
			sim.converge()
			sim.join(4)
			sim.plan()
			for i, want := range tc.want {
				for out := sim.plan(); len(out.Commands) > 0; out = sim.plan() {
					sim.apply(out.Commands...)
				}
				got := 0
				for _, p := range sim.topo.Partitions {
					if r := p.Replica(nodeID(4)); r != nil && r.State == topology.ReplicaLearner {
						got++
					}
				}
				if got != want {
					t.Fatalf("round %d: %d copies to the new node, want %d", i, got, want)
				}
				if i < len(tc.durations) {
					sim.advance(tc.durations[i])
					sim.plan()
					sim.ackHooks()
				}
			}
		})
	}
}

// Copies that take a second or more keep the limits at their defaults, even after earlier fast copies.
func TestCopyLimits_StayLowForSlowCopies(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name       string
		fastRounds int // rounds of instant copies before the slow ones
		limits     topology.Settings
		maxCopies  int
	}{
		{"slow from the start", 0, topology.Settings{}, 2},
		{"slow after fast", 5, topology.Settings{}, 2},
		{"explicit limit also applies to fast copies", 5, topology.Settings{NodeCopies: 3}, 3},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			sim := newSimCluster(t, 256, 3, 1)
			sim.settings = tc.limits
			sim.converge()
			for i := range 9 {
				sim.join(i + 1)
			}
			sim.plan()
			sim.advance(2 * time.Second)
			for round := range 12 {
				for out := sim.plan(); len(out.Commands) > 0; out = sim.plan() {
					sim.apply(out.Commands...)
				}
				copying, bySource := 0, make(map[string]int)
				for _, p := range sim.topo.Partitions {
					for _, r := range p.Replicas {
						if r.State == topology.ReplicaLearner {
							bySource[p.Primary]++
							copying = max(copying, bySource[p.Primary])
						}
					}
				}
				// The first slow round starts while the limits are still raised.
				if (round > tc.fastRounds || tc.limits.NodeCopies > 0) && copying > tc.maxCopies {
					t.Fatalf("round %d: %d copies from one node at a time, want at most %d",
						round, copying, tc.maxCopies)
				}
				if round >= tc.fastRounds {
					sim.advance(time.Second)
					sim.plan()
				}
				sim.ackHooks()
			}
		})
	}
}

// In a cluster with many partitions, the limit of a node grows beyond maxFastCopies.
func TestCopyLimits_CapGrowsWithPartitions(t *testing.T) {
	t.Parallel()
	node := &topology.Node{ID: "a", UUID: "u-a", Incarnation: 1, State: topology.NodeActive}
	for partitions, want := range map[int]int{256: 2 + maxFastCopies, 16384: 2 + 1638} {
		topo := &topology.Topology{
			Nodes:      []*topology.Node{node},
			Partitions: slices.Repeat([]*topology.Partition{{Primary: node.ID}}, partitions),
		}
		earlier := Memory{{Kind: factFastCopies, Incarnation: node.Process(), Session: 10_000}: 0}
		in := Input{Topology: topo, Memory: Observe(earlier, topo, 0)}
		if got := in.computeCopyLimits().forNode(node); got != want {
			t.Errorf("%d partitions: the limit of the node is %d, want %d", partitions, got, want)
		}
	}
}
