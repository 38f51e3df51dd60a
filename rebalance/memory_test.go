package rebalance

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// crashAndRestart crashes a node and restarts it a second later.
func (sim *simCluster) crashAndRestart(i int) {
	sim.setGossipState(i, topology.MemberDead, topology.EvidenceCrash)
	sim.converge()
	sim.advance(time.Second)
	sim.join(i)
	sim.converge()
}

// Only repeated, unannounced failures of one node within flapWindow mark it as flapping.
func TestFlapping_Detection(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name   string
		events func(*simCluster)
		want   bool
	}{
		{"two crashes", func(sim *simCluster) {
			sim.crashAndRestart(1)
			sim.crashAndRestart(1)
		}, false},
		{"three crashes", func(sim *simCluster) {
			sim.crashAndRestart(1)
			sim.crashAndRestart(1)
			sim.crashAndRestart(1)
		}, true},
		{"a crash loop that backs off", func(sim *simCluster) {
			for _, seconds := range []time.Duration{1, 10, 20, 40, 80} {
				sim.runWith(onNodes(), seconds*time.Second)
				sim.crashAndRestart(1)
			}
		}, true},
		{"three crashes, a minute apart", func(sim *simCluster) {
			for range 3 {
				sim.crashAndRestart(1)
				sim.advance(time.Minute)
			}
		}, false},
		{"four crashes, some of them close", func(sim *simCluster) {
			sim.crashAndRestart(1)
			sim.advance(40 * time.Second)
			sim.crashAndRestart(1)
			sim.crashAndRestart(1)
			sim.crashAndRestart(1)
		}, true},
		{"three restarts without a detected failure", func(sim *simCluster) {
			sim.join(1)
			sim.converge()
			sim.join(1)
			sim.converge()
			sim.join(1)
			sim.converge()
		}, true},
		{"three nodes, one crash each", func(sim *simCluster) {
			sim.crashAndRestart(1)
			sim.crashAndRestart(2)
			sim.crashAndRestart(3)
		}, false},
		{"announced restarts that crash", func(sim *simCluster) {
			for range 4 {
				sim.apply(fsm.ExpectRestart{Node: nodeID(1), TTL: time.Minute})
				sim.converge()
				sim.crashAndRestart(1)
			}
		}, false},
		{"announced restarts without a detected failure", func(sim *simCluster) {
			for range 4 {
				sim.apply(fsm.ExpectRestart{Node: nodeID(1), TTL: time.Minute})
				sim.converge()
				sim.join(1)
				sim.converge()
			}
		}, false},
		{"graceful stops", func(sim *simCluster) {
			for range 4 {
				sim.setGossipState(1, topology.MemberLeft, topology.EvidenceNone)
				sim.converge()
				sim.join(1)
				sim.converge()
			}
		}, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			sim := newBalancedCluster(t, 8, 2, 5)
			tc.events(sim)
			if got := sim.topo.Node(nodeID(1)).Suspension.InForce(); got != tc.want {
				t.Errorf("Flapping = %v, want %v; memory: %v", got, tc.want, sim.memory)
			}
		})
	}
}

// The suspension ends 90 s after the last crash, regardless of the number of earlier crashes.
func TestFlapping_ClearsAfterQuietPeriod(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		crashes              int
		stillMarked, cleared time.Duration // time since the last crash
	}{
		{3, 80 * time.Second, 100 * time.Second},
		{100, 80 * time.Second, 100 * time.Second},
	} {
		sim := newBalancedCluster(t, 8, 2, 5)
		for range tc.crashes {
			sim.crashAndRestart(1)
		}
		sim.runWith(onNodes(), tc.stillMarked)
		sim.converge()
		if !sim.topo.Node(nodeID(1)).Suspension.InForce() {
			t.Errorf("%d crashes: mark cleared too early, within %s", tc.crashes, tc.stillMarked)
		}
		sim.advance(tc.cleared - tc.stillMarked)
		sim.converge()
		if sim.topo.Node(nodeID(1)).Suspension.InForce() {
			t.Errorf("%d crashes: mark not cleared within %s", tc.crashes, tc.cleared)
		}
	}
}

// Memory stays bounded when a node crashes repeatedly, and Observe does not modify its input.
func TestObserve_IsBoundedAndPure(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 8, 2, 4)
	for range 200 {
		before, size := sim.memory, len(sim.memory)
		sim.crashAndRestart(1)
		if len(before) != size {
			t.Fatal("Observe modified its input")
		}
	}
	flaps := 0
	for f := range sim.memory {
		if f.Kind == factFlap {
			flaps++
		}
	}
	const maxFlaps = int(flapWindow / time.Second) // the node crashes once per second
	if flaps > maxFlaps || len(sim.memory) > 4*len(sim.topo.Nodes)+maxFlaps {
		t.Errorf("memory is not bounded: %d flaps and %d facts for %d nodes",
			flaps, len(sim.memory), len(sim.topo.Nodes))
	}
	sim.advance(10 * time.Minute)
	sim.converge()
	for f := range sim.memory {
		if f.Kind == factFlap {
			t.Errorf("flap still recorded after ten minutes: %+v", f)
		}
	}
}

// A new restart announcement restarts its timer. Once the node is down, the announced time counts from
// the stop.
func TestRestart_AnnouncementTimers(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 3, 5)
	announced := func() bool { return sim.topo.Node(nodeID(1)).RestartTTL > 0 }
	sim.apply(fsm.ExpectRestart{Node: nodeID(1), TTL: time.Minute})
	sim.converge()
	sim.advance(50 * time.Second)
	sim.converge()
	sim.apply(fsm.ExpectRestart{Node: nodeID(1), TTL: 2 * time.Minute})
	sim.converge()
	sim.advance(110 * time.Second)
	sim.converge()
	if !announced() {
		t.Fatal("the second announcement expired too early")
	}
	sim.advance(11 * time.Second)
	sim.converge()
	if announced() {
		t.Fatal("the second announcement did not expire")
	}
	// Healing starts after the announced time or HealAfter, whichever is longer.
	for _, tc := range []struct{ ttl, kept, healed time.Duration }{
		{time.Second, 59 * time.Second, 61 * time.Second},
		{5 * time.Minute, 299 * time.Second, 301 * time.Second},
	} {
		sim = newBalancedCluster(t, 16, 3, 5)
		sim.apply(fsm.ExpectRestart{Node: nodeID(1), TTL: tc.ttl})
		sim.converge()
		sim.setGossipState(1, topology.MemberLeft, topology.EvidenceNone)
		sim.converge()
		sim.advance(tc.kept)
		sim.converge()
		if sim.copies != 0 {
			t.Errorf("announced for %s: healed after %s", tc.ttl, tc.kept)
		}
		sim.advance(tc.healed - tc.kept)
		sim.converge()
		if sim.copies == 0 {
			t.Errorf("announced for %s: not healed after %s", tc.ttl, tc.healed)
		}
	}
}

// The record of a cordoned or drained node is kept, so that its intent applies when it returns.
func TestNodeRemoval_KeepsCordonedAndDrainedNodes(t *testing.T) {
	t.Parallel()
	for intent, kept := range map[topology.NodeIntent]bool{
		topology.IntentNone: false, topology.IntentCordon: true, topology.IntentDrain: true,
		topology.IntentLeave: false,
	} {
		sim := newBalancedCluster(t, 8, 2, 5)
		sim.apply(fsm.SetIntent{Node: nodeID(1), Intent: intent})
		sim.converge()
		sim.setGossipState(1, topology.MemberLeft, topology.EvidenceNone)
		sim.converge()
		sim.advance(2 * time.Minute)
		sim.converge()
		sim.advance(25 * time.Hour)
		sim.converge()
		if got := sim.topo.Node(nodeID(1)) != nil; got != kept {
			t.Errorf("intent %q: record kept = %v, want %v", intent, got, kept)
		}
	}
}
