package rebalance

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

func withOnlyTheHook(n *topology.Node) { n.Hooks = topology.HookPartitionChange }

// newSettledCluster returns a balanced cluster with 12 partitions of three replicas, whose nodes run the given program.
func newSettledCluster(t *testing.T, nodes int, program func(*topology.Node)) *simCluster {
	sim := newSimCluster(t, 12, 3, 0)
	sim.customize = func(_ int, n *topology.Node) { program(n) }
	for i := range nodes {
		sim.join(i)
	}
	sim.convergeAfterDelays()
	sim.copies = 0
	return sim
}

// timeUntil returns how long the condition takes to hold, if the planner wakes only at its own deadlines.
// It returns -1 if the planner has no deadline left.
func (sim *simCluster) timeUntil(condition func() bool) time.Duration {
	start := sim.now
	for sim.converge(); !condition(); sim.converge() {
		wait := sim.plan().Wait
		if wait == 0 {
			return -1
		}
		sim.advance(wait)
	}
	return sim.now - start
}

func (sim *simCluster) hasCopied() bool { return sim.copies > 0 }

func (sim *simCluster) partitionsOn(i int) (partitions []int) {
	for _, p := range sim.topo.Partitions {
		if p.Replica(nodeID(i)) != nil {
			partitions = append(partitions, p.Index)
		}
	}
	return partitions
}

func TestHealDelay_DependsOnTheStore(t *testing.T) {
	t.Parallel()
	const hook, volatile, early = topology.HookPartitionChange, topology.StorageVolatile, 2 * time.Second
	for name, test := range map[string]struct {
		program topology.Node
		want    time.Duration
	}{
		"only OnPartitionChange": {topology.Node{Hooks: hook}, early},
		"volatile store":         {topology.Node{Hooks: topology.HookTransition, Storage: volatile}, early},
		"volatile tables":        {topology.Node{HasTables: true, Storage: volatile}, early},
		"also OnTransition":      {topology.Node{Hooks: hook | topology.HookTransition}, time.Minute},
		"also OnPosition":        {topology.Node{Hooks: hook | topology.HookPosition}, time.Minute},
		"also tables":            {topology.Node{Hooks: hook, HasTables: true}, time.Minute},
		"no declaration":         {topology.Node{}, time.Minute},
	} {
		for _, reason := range []topology.DownReason{topology.DownCrash, topology.DownSilence} {
			sim := newSettledCluster(t, 4, func(n *topology.Node) {
				n.Hooks, n.HasTables, n.Storage = test.program.Hooks, test.program.HasTables, test.program.Storage
			})
			sim.failTogether(reason, 3)
			if got := sim.timeUntil(sim.hasCopied); got != test.want {
				t.Errorf("%s, %s: healing starts after %v, want %v", name, reason, got, test.want)
			}
			sim.checkHealthy(t, name)
		}
	}
}

func TestHealDelay_OtherWaitsKeepTheirEffect(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		reason                     topology.DownReason
		healAfter, announced, want time.Duration
	}{
		"graceful stop":   {reason: topology.DownStopped, want: time.Minute},
		"short restart":   {reason: topology.DownCrash, announced: time.Second, want: time.Minute},
		"long restart":    {reason: topology.DownCrash, announced: time.Hour, want: time.Hour},
		"explicit second": {reason: topology.DownCrash, healAfter: time.Second, want: time.Second},
		"explicit minute": {reason: topology.DownCrash, healAfter: time.Minute, want: time.Minute},
		"no healing":      {reason: topology.DownCrash, healAfter: -1, want: -1},
	} {
		sim := newSettledCluster(t, 4, withOnlyTheHook)
		sim.settings.HealAfter = test.healAfter
		for range flapThreshold { // Nor does a crash loop shorten them.
			sim.apply(fsm.ExpectRestart{Node: nodeID(3), UUID: "u-" + nodeID(3), TTL: test.announced})
			sim.failTogether(test.reason, 3)
			sim.copies = 0
			if got := sim.timeUntil(sim.hasCopied); got != test.want {
				t.Errorf("%s: healing starts after %v, want %v", name, got, test.want)
			}
			sim.join(3)
			sim.convergeAfterDelays()
		}
	}
}

func TestHealEarly_RecordStaysForAMinute(t *testing.T) {
	t.Parallel()
	sim := newSettledCluster(t, 4, withOnlyTheHook)
	sim.killTogether(3)
	if got := sim.timeUntil(func() bool { return sim.topo.Node(nodeID(3)) == nil }); got != time.Minute {
		t.Errorf("the record is removed after %v, want a minute", got)
	}
}

func TestHealEarly_StoreThatIsDownHasAMinute(t *testing.T) {
	t.Parallel()
	sim := newSettledCluster(t, 4, withStorage(topology.StorageVolatile))
	sim.reportStore(3, topology.ImpairmentStoreDown)
	if got := sim.timeUntil(sim.hasCopied); got != time.Minute {
		t.Errorf("healing starts after %v, want a minute", got)
	}
}

func TestHealEarly_DropsNoReplicaWithoutAReplacement(t *testing.T) {
	t.Parallel()
	sim := newSettledCluster(t, 3, withStorage(topology.StorageVolatile))
	sim.failTogether(topology.DownSilence, 2)
	if got := sim.timeUntil(func() bool { return len(sim.partitionsOn(2)) < 12 }); got != time.Minute {
		t.Errorf("the node loses a replica after %v, want a minute", got)
	}
}

func TestHealEarly_ReturningNodeKeepsUnreplacedReplicas(t *testing.T) {
	t.Parallel()
	for _, program := range []func(*topology.Node){withOnlyTheHook, withStorage(topology.StorageVolatile)} {
		sim := newSettledCluster(t, 4, program)
		sim.killTogether(3)
		sim.runFor(10*time.Second, 1) // The copies to node 1 hang.
		kept := sim.partitionsOn(3)
		if len(kept) == 0 || len(kept) == 9 {
			t.Fatalf("the node has %d of its 9 replicas, want only some", len(kept))
		}
		sim.join(3)
		sim.converge()
		for _, i := range kept {
			if p := sim.topo.Partitions[i]; p.Replica(nodeID(3)) == nil || p.Replica(nodeID(1)) != nil {
				t.Errorf("%s has the replicas %+v, want its earlier ones", p.ID, p.Replicas)
			}
		}
	}
}

// A partition that refuses writes would heal despite the pause, so the minimum is 1.
func TestHealEarly_PausesAfterAMassFailure(t *testing.T) {
	t.Parallel()
	for _, gap := range []time.Duration{0, time.Second, 10 * time.Second} {
		sim := newSettledCluster(t, 5, withOnlyTheHook)
		sim.apply(fsm.Configure{Settings: topology.Settings{MinInSyncReplicas: 1}})
		sim.killTogether(3)
		sim.runFor(gap, -1)
		if gap > 2*time.Second {
			sim.copies = 0 // So far, it was an ordinary failure.
		}
		sim.killTogether(4)
		sim.runFor(30*time.Second, -1)
		if sim.topo.Pause == nil || sim.copies != 0 {
			t.Errorf("%v apart: got %d copies and the pause %v, want only a pause", gap, sim.copies, sim.topo.Pause)
		}
		// The first node that returns ends the pause, and the other one is likely to follow.
		sim.join(3)
		sim.runFor(10*time.Second, -1)
		if sim.topo.Pause != nil || len(sim.partitionsOn(4)) == 0 {
			t.Errorf("%v apart: got the pause %v, and the last node has %v", gap, sim.topo.Pause, sim.partitionsOn(4))
		}
	}
}

// crashLoop describes a node that keeps failing.
type crashLoop struct{ down, up, copyTime time.Duration }

// play crashes and restarts a node, and returns the number of copies of any kind that have started.
func (l crashLoop) play(sim *simCluster, node, crashes int) int {
	copies := make(map[fact]bool)
	run := func(duration time.Duration) {
		const busy = 30 * time.Second // The clock takes larger steps once the copies have had this long.
		end := sim.now + duration
		for step := min(duration, busy); sim.now < end; step = minCopyPause {
			sim.runCopies(step, func(_ string, age time.Duration) fsm.AckStep {
				for f := range replicasWithFact(sim.topo, factCopy) {
					copies[f] = true
				}
				if age < l.copyTime {
					return ""
				}
				return fsm.AckCopied
			})
			sim.advance(min(busy, end-sim.now))
		}
	}
	for range crashes {
		sim.killTogether(node)
		run(l.down)
		sim.join(node)
		run(l.up)
	}
	return len(copies)
}

func TestCrashLoop_CopiesEnd(t *testing.T) {
	t.Parallel()
	const s = time.Second
	for loop, want := range map[crashLoop]time.Duration{
		{s / 4, s, 0}: time.Minute, {s / 4, 10 * s, 5 * s}: time.Minute, {3 * s, s, 5 * s}: time.Minute,
		{5 * s, 5 * s, 0}: time.Minute, {10 * s, 30 * s, 5 * s}: time.Minute, {62 * s, 10 * s, 5 * s}: time.Minute,
		{300 * s, 10 * s, 0}: time.Minute, {10 * s, 120 * s, 0}: 4 * time.Minute, {10 * s, 3000 * s, 0}: time.Hour,
	} {
		t.Run(fmt.Sprint(loop.down, loop.up, loop.copyTime), func(t *testing.T) {
			t.Parallel()
			sim := newSettledCluster(t, 4, withStorage(topology.StorageVolatile))
			first, later := loop.play(sim, 3, 8), loop.play(sim, 3, 4)
			t.Logf("%d copies in the first 8 crashes", first)
			if later != 0 || sim.underReplicated() != 0 {
				t.Errorf("got %d more copies, and %d partitions lack a replica", later, sim.underReplicated())
			}
			wait := sim.timeUntil(func() bool { return len(sim.partitionsOn(3)) == 9 })
			if loop.up+wait != want {
				t.Errorf("the node has its share after running for %v, want %v", loop.up+wait, want)
			}
		})
	}
}

func TestCrashLoop_WaitsAMinuteAtFirstAndShowsInHealth(t *testing.T) {
	t.Parallel()
	sim := newSettledCluster(t, 4, withStorage(topology.StorageVolatile))
	crashLoop{down: 5 * time.Second, up: 4 * time.Minute}.play(sim, 3, flapThreshold-1)
	for _, want := range []time.Duration{time.Minute, 4 * time.Minute} {
		crashLoop{down: 5 * time.Second}.play(sim, 3, 1)
		end := time.UnixMilli(sim.topo.Node(nodeID(3)).Since).Add(want).UTC().Format(time.RFC3339)
		sim.converge()
		if got := sim.health().Problems; len(got) != 1 || !strings.HasSuffix(got[0].Message, end) {
			t.Errorf("got the problems %v, want a wait until %s", got, end)
		}
		if got := sim.timeUntil(func() bool { return len(sim.partitionsOn(3)) == 9 }); got != want {
			t.Errorf("the node has its share after %v, want %v", got, want)
		}
		if got := sim.health().Problems; len(got) > 0 {
			t.Errorf("got the problems %v after the wait", got)
		}
	}
}

func TestCrashLoop_CutsDoNotCount(t *testing.T) {
	t.Parallel()
	for _, reason := range []topology.DownReason{topology.DownSilence, topology.DownCrash} {
		sim := newSettledCluster(t, 4, withStorage(topology.StorageVolatile))
		process := *sim.topo.Node(nodeID(3))
		for i := range flapThreshold + 1 {
			sim.failTogether(reason, 3)
			sim.runFor(3*time.Second, -1)
			sim.customize = func(_ int, n *topology.Node) { *n = process }
			sim.join(3)
			sim.runFor(40*time.Second, -1)
			if got := len(sim.partitionsOn(3)); got != 9 {
				t.Fatalf("%s: the node has %d replicas after %d cuts, want 9", reason, got, i+1)
			}
		}
	}
}

func TestCrashLoop_IsRecognizedWithNewDataDirs(t *testing.T) {
	t.Parallel()
	sim := newSettledCluster(t, 4, withOnlyTheHook)
	var replicas []int
	for i := range 4 {
		sim.failTogether(topology.DownCrash, 3)
		sim.runFor(5*time.Second, -1)
		sim.customize = func(_ int, n *topology.Node) { n.Hooks, n.UUID = topology.HookPartitionChange, fmt.Sprint(i) }
		sim.join(3)
		sim.runFor(10*time.Second, -1)
		replicas = append(replicas, len(sim.partitionsOn(3)))
	}
	if want := []int{9, 9, 0, 0}; !slices.Equal(replicas, want) {
		t.Errorf("the node has %v replicas after its restarts, want %v", replicas, want)
	}
}

func TestCrashLoop_NodeGetsTheReplicasThatNoOtherCanTake(t *testing.T) {
	t.Parallel()
	sim := newSettledCluster(t, 4, withOnlyTheHook)
	crashLoop{down: 5 * time.Second, up: 5 * time.Second}.play(sim, 3, flapThreshold)
	sim.killTogether(2)
	sim.runFor(3*time.Second, -1)
	if got := len(sim.partitionsOn(3)); got != 12 {
		t.Errorf("the node has %d replicas, want all 12", got)
	}
}

func TestCrashLoop_NodesThatCannotBeSparedKeepTheirReplicas(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		nodes   int
		looping []int
		ownZone string // the node that is alone in its zone
	}{
		"the last node of a zone": {nodes: 5, looping: []int{3}, ownZone: nodeID(3)},
		"two of four":             {nodes: 4, looping: []int{2, 3}},
		"half of the nodes":       {nodes: 6, looping: []int{3, 4, 5}},
	} {
		sim := newSettledCluster(t, test.nodes, func(n *topology.Node) {
			n.Hooks, n.Zone = topology.HookPartitionChange, fmt.Sprint(n.ID == test.ownZone)
		})
		share := len(sim.partitionsOn(3))
		for range flapThreshold + 1 {
			for _, i := range test.looping {
				crashLoop{down: 5 * time.Second, up: 40 * time.Second}.play(sim, i, 1)
			}
		}
		before := sim.partitionsOn(3)
		sim.failTogether(topology.DownCrash, 3)
		sim.runFor(30*time.Second, -1)
		if after := sim.partitionsOn(3); len(before) != share || !slices.Equal(before, after) {
			t.Errorf("%s: the node has %v before another crash, and %v after it", name, before, after)
		}
	}
}

func TestCrashLoop_ShortCutsMoveNoReplica(t *testing.T) {
	t.Parallel()
	sim := newSettledCluster(t, 4, withOnlyTheHook)
	before := sim.partitionsOn(3)
	for range flapThreshold + 1 {
		sim.failTogether(topology.DownSilence, 3)
		sim.runFor(time.Second, -1)
		sim.join(3)
		sim.runFor(2*time.Minute, -1)
	}
	if after := sim.partitionsOn(3); !slices.Equal(before, after) {
		t.Errorf("the node had %v, and has %v", before, after)
	}
}
