package rounds

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

const (
	ms            = time.Millisecond
	maxRoundBytes = 1 << 20
)

// node is node-1. It is the primary of partition 0 with the follower node-2, and of partition 1 with node-3.
type node struct {
	*Scheduler
	t          rapid.TB
	clock      uptime.Clock
	partitions []*Primary
	// released has the arguments of Config.Released.
	released []int
}

func newNode(t rapid.TB, busyCallers int) *node {
	n := &node{t: t}
	n.Scheduler = New(Config{
		Clock: &n.clock, BusyCallers: busyCallers, MaxRoundBytes: maxRoundBytes,
		Released: func(partition int) {
			n.released = append(n.released, partition)
			n.partitions[partition].Update(false)
		},
	})
	for i, follower := range []string{"node-2", "node-3"} {
		n.partitions = append(n.partitions, n.AddPrimary(i, enginetest.NewPrimary(enginetest.View(follower))))
		n.partitions[i].Update(true)
	}
	n.SetCPUUtilization(0.9)
	n.SetFullyReplicated(true)
	return n
}

// newBusyNode returns a node that has served 20 callers for a while, as have node-2 and node-3. It has just answered
// all of them.
func newBusyNode(t rapid.TB) *node {
	n := newNode(t, DefaultBusyCallers)
	n.serve(20, ms/2)
	return n
}

func (n *node) pass(d time.Duration) { n.clock.Advance(n.clock.Monotonic() + d) }

// serve runs 60 rounds on partition 0. Each takes the given time to commit.
func (n *node) serve(callers int, latency time.Duration) {
	for range 60 {
		n.propose(0, callers)
		n.Advance()
		n.ObserveEntries("node-2")
		n.ObserveEntries("node-3")
		n.LogWriteStarted(false)
		n.pass(latency)
		n.commit(0)
	}
	n.released = nil
}

func (n *node) propose(partition, entries int) {
	p := n.partitions[partition]
	for range entries {
		p.replica.Propose([]byte("entry"))
		p.Update(false)
	}
}

// commit has all replicas store the released entries of a partition.
func (n *node) commit(partition int) {
	p := n.partitions[partition]
	p.replica.MarkWritten(p.Released())
	p.replica.MarkStored()
	enginetest.Acknowledge(p.replica, p.replica.Followers()[0], p.Released())
	p.Update(false)
}

// wantWait ends an input, and checks for how long the next round would wait. With 0, no entries may be held.
func (n *node) wantWait(want time.Duration) {
	n.t.Helper()
	var wait time.Duration
	if wakeAt := n.Advance(); wakeAt != 0 {
		wait = wakeAt - n.clock.Monotonic()
	}
	isHeld := func(p *Primary) bool { return p.Released() < p.replica.Log().Last().Index }
	if holds := slices.ContainsFunc(n.partitions, isHeld); wait != want || holds != (want > 0) {
		n.t.Fatalf("the round waits for %v, want %v; entries are held: %t", wait, want, holds)
	}
}

// wantLogWait checks for how long the next log write would wait.
func (n *node) wantLogWait(want time.Duration) {
	n.t.Helper()
	var wait time.Duration
	if until, isDelayed := n.LogWriteDelay(); isDelayed {
		wait = until - n.clock.Monotonic()
	}
	if wait != want {
		n.t.Fatalf("the log write waits for %v, want %v", wait, want)
	}
}

// This is the case in the package comment.
func TestRound_ServesSixtyCallersWithOneSync(t *testing.T) {
	n := newBusyNode(t)
	n.propose(0, 13)
	n.wantWait(ms)
	n.propose(0, 1)
	n.wantWait(0)
	if !slices.Equal(n.released, []int{0}) {
		t.Errorf("the round has released the partitions %v, want 0 once", n.released)
	}

	n.LogWriteNeeded()
	n.wantLogWait(2 * ms)
	n.ObserveEntries("node-2")
	n.ObserveEntries("node-2")
	n.wantLogWait(2 * ms)
	n.ObserveEntries("node-3")
	n.wantLogWait(0)
}

func TestRound_OfTheLastNodeWaitsForHalfOfItsCallers(t *testing.T) {
	n := newBusyNode(t)
	n.ObserveEntries("node-2")
	n.ObserveEntries("node-3")
	n.LogWriteNeeded()
	n.propose(0, 9)
	n.wantWait(ms)
	n.propose(0, 1)
	n.wantWait(0)
	n.wantLogWait(0)
}

func TestRound_StopsWaitingForCallers(t *testing.T) {
	n := newBusyNode(t)
	n.propose(0, 1)
	n.wantWait(ms)
	n.pass(ms)
	n.wantWait(0)
}

// newPendingNode returns a busy node with a round of partition 0 in flight.
func newPendingNode(t *testing.T) *node {
	n := newBusyNode(t)
	n.propose(0, 20)
	n.wantWait(0)
	return n
}

func TestRound_WaitsForThePreviousOne(t *testing.T) {
	for name, test := range map[string]struct {
		partition                 int
		ownStored, followerStored bool
		want                      time.Duration
	}{
		"all have stored it":                      {0, true, true, 0},
		"the follower is late":                    {0, true, false, 5 * ms},
		"the own disk is late":                    {0, false, true, 5 * ms},
		"the follower of another primary is late": {1, true, false, 0},
	} {
		t.Run(name, func(t *testing.T) {
			n := newPendingNode(t)
			p := n.partitions[0]
			if test.ownStored {
				enginetest.StoreLog(p.replica)
			}
			if test.followerStored {
				enginetest.Acknowledge(p.replica, p.replica.Followers()[0], p.Released())
			}
			n.propose(test.partition, 20)
			n.wantWait(test.want)
		})
	}
}

func TestRound_DoesNotWaitForALearner(t *testing.T) {
	n := newPendingNode(t)
	enginetest.StoreLog(n.partitions[0].replica)
	view := enginetest.View("node-2") // Node-2 has not stored the round of partition 0.
	view.Members[0].InSync = false
	n.partitions[1].replica.SetView(view)
	n.propose(1, 20)
	n.wantWait(0)
}

func TestRound_StartsWithoutThePreviousOne(t *testing.T) {
	for name, event := range map[string]func(*node){
		"after 5 ms":        func(n *node) { n.pass(5 * ms) },
		"with many entries": func(n *node) { n.propose(1, maxRoundEntries-1) },
		"with many bytes": func(n *node) {
			n.partitions[1].replica.Propose(make([]byte, maxRoundBytes))
			n.partitions[1].Update(false)
		},
		"when the CPU is no longer scarce": func(n *node) { n.SetCPUUtilization(0.1) },
	} {
		t.Run(name, func(t *testing.T) {
			n := newPendingNode(t)
			n.propose(0, 1)
			n.wantWait(5 * ms)
			event(n)
			n.wantWait(0)
		})
	}
}

func TestRound_SkipsARemovedPrimary(t *testing.T) {
	n := newBusyNode(t)
	n.propose(0, 10)
	n.propose(1, 10)
	n.partitions[0].Remove()
	if wakeAt := n.Advance(); wakeAt != 0 || !slices.Equal(n.released, []int{1}) {
		t.Errorf("the round has released the partitions %v and wakes at %v, want only 1", n.released, wakeAt)
	}
}

func TestScheduler_HoldsEntriesOnlyIfThatPaysOff(t *testing.T) {
	for name, test := range map[string]struct {
		busyCallers, callers, reads int
		latency, idle               time.Duration
		cpu                         []float64
		want                        bool
	}{
		"ten callers":             {busyCallers: 9, callers: 10, want: true},
		"eight callers":           {busyCallers: 9, callers: 8},
		"disabled":                {callers: 20},
		"slow round trips":        {busyCallers: 9, callers: 20, latency: 6 * ms},
		"the load has ended":      {busyCallers: 9, callers: 20, idle: loadMemory},
		"two writers and readers": {busyCallers: 9, callers: 2, reads: 10, want: true},
		"one writer and readers":  {busyCallers: 9, callers: 1, reads: 10},
		"few readers":             {busyCallers: 9, callers: 2, reads: 9},
		"the CPU load has fallen": {busyCallers: 9, callers: 20, cpu: []float64{0.5}, want: true},
		"the CPU load is rising":  {busyCallers: 9, callers: 20, cpu: []float64{0.3, 0.7}},
	} {
		n := newNode(t, test.busyCallers)
		n.serve(test.callers, test.latency)
		n.ObserveReads(test.reads)
		for _, utilization := range test.cpu {
			n.SetCPUUtilization(utilization)
		}
		n.pass(test.idle)
		n.LogWriteNeeded()
		n.propose(1, 1)
		_, isDelayed := n.LogWriteDelay()
		if isHeld := n.partitions[1].Released() == 1; isHeld != test.want || isDelayed != test.want {
			t.Errorf("%s: held is %t and delayed is %t, want %t", name, isHeld, isDelayed, test.want)
		}
	}
}

func TestLogWrite_StopsWaiting(t *testing.T) {
	// without runs log writes that have the entries of node-1 and node-2 only.
	without := func(n *node, writes int) {
		for range writes {
			n.propose(0, maxRoundEntries)
			n.Advance()
			n.ObserveEntries("node-2")
			n.LogWriteStarted(false)
		}
		n.propose(0, maxRoundEntries)
		n.Advance()
		n.ObserveEntries("node-2")
		n.LogWriteNeeded()
	}
	for name, event := range map[string]func(*node){
		"after 2 ms":                 func(n *node) { n.pass(2 * ms); n.LogWriteNeeded() },
		"if a node lacks partitions": func(n *node) { n.SetFullyReplicated(false) },
		"after a full write":         func(n *node) { n.LogWriteStarted(true); n.LogWriteNeeded() },
		"for an irregular primary":   func(n *node) { without(n, 5) },
		"for a node that has left":   func(n *node) { n.Forget("node-3"); without(n, 1) },
		"for an urgent entry": func(n *node) {
			n.partitions[1].replica.Propose([]byte("entry"))
			n.partitions[1].Update(true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newBusyNode(t)
			without(n, 1)
			n.wantLogWait(2 * ms)
			event(n)
			n.wantLogWait(0)
		})
	}
}

// The driver calls Advance after each input and at the time that it returns.
func TestScheduler_BoundsAllDelays(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := newBusyNode(t)
		partitions := rapid.IntRange(0, 1)
		type entry struct {
			partition int
			index     uint64
		}
		proposedAt := make(map[entry]time.Duration)
		var wakeAt time.Duration
		t.Repeat(map[string]func(*rapid.T){
			"propose": func(t *rapid.T) {
				i := partitions.Draw(t, "partition")
				n.propose(i, rapid.IntRange(1, 20).Draw(t, "entries"))
				proposedAt[entry{i, n.partitions[i].replica.Log().Last().Index}] = n.clock.Monotonic()
			},
			"propose urgently": func(t *rapid.T) {
				p := n.partitions[partitions.Draw(t, "partition")]
				index := p.replica.Propose([]byte("entry")).Index
				if p.Update(true); p.Released() != index {
					t.Fatal("an urgent entry is held")
				}
			},
			"commit":    func(t *rapid.T) { n.commit(partitions.Draw(t, "partition")) },
			"receive":   func(*rapid.T) { n.ObserveEntries("node-2"); n.LogWriteNeeded() },
			"write log": func(*rapid.T) { n.LogWriteStarted(false) },
			"wait": func(t *rapid.T) {
				until := n.clock.Monotonic() + time.Duration(rapid.IntRange(1, 4).Draw(t, "ms"))*ms
				n.clock.Advance(min(until, cmp.Or(wakeAt, until)))
			},
			"": func(t *rapid.T) {
				wakeAt = n.Advance()
				for e, at := range proposedAt {
					if n.partitions[e.partition].Released() < e.index && (wakeAt == 0 || wakeAt > at+5*ms) {
						t.Fatalf("%+v is held since %v, and the node wakes at %v", e, at, wakeAt)
					}
				}
				if until, isDelayed := n.LogWriteDelay(); isDelayed && until > n.clock.Monotonic()+2*ms {
					t.Fatalf("at %v, the log write waits until %v", n.clock.Monotonic(), until)
				}
			},
		})
	})
}
