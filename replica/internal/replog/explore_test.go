package replog

import (
	"fmt"
	"hash/maphash"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// quick reports whether to explore less. The explorer has one goroutine, so the race detector only slows it down.
func quick() bool { return testing.Short() || bubble.RaceEnabled }

// report fails the test and prints the events that have led to the error.
func report(t *testing.T, s scenario, path []event, err error) {
	t.Helper()
	for _, e := range path {
		t.Log(e)
	}
	t.Fatalf("%+v: %v", s, err)
}

// TestReplica_EveryInterleavingIsSafeAndRecovers visits every state that a scenario can reach.
func TestReplica_EveryInterleavingIsSafeAndRecovers(t *testing.T) {
	scenarios := []scenario{
		{nodes: 2, proposals: 1, faults: 1},
		{nodes: 3, learners: 1, proposals: 1},
	}
	if !quick() {
		scenarios = append(scenarios,
			scenario{nodes: 2, learners: 1, minInSync: 2, proposals: 1, faults: 1},
			scenario{nodes: 2, proposals: 2, faults: 1, maxBytes: math.MaxInt},
			scenario{nodes: 2, faults: 2},
			scenario{nodes: 3, faults: 1},
		)
	}
	for _, s := range scenarios {
		seed := maphash.MakeSeed()
		seen := make(map[uint64]bool)
		var key []byte
		var visit func(c *cluster, path []event)
		visit = func(c *cluster, path []event) {
			for _, e := range c.events() {
				next := c.clone()
				if err := next.apply(e); err != nil {
					report(t, s, append(path, e), err)
				}
				key = next.appendKey(key[:0])
				if hash := maphash.Bytes(seed, key); !seen[hash] {
					seen[hash] = true
					visit(next, append(path, e))
				}
			}
			if err := c.checkRecovery(); err != nil {
				report(t, s, path, fmt.Errorf("after the faults stop: %w", err))
			}
		}
		visit(newCluster(s), nil)
		t.Logf("%+v: %d states", s, len(seen))
	}
}

// TestReplica_RandomHistoriesAreSafeAndRecover samples histories that are too long to enumerate.
func TestReplica_RandomHistoriesAreSafeAndRecover(t *testing.T) {
	walks := uint64(12_000)
	if quick() {
		walks = 800
	}
	counts := make(map[string]int)
	for seed := range walks {
		random := rand.New(rand.NewPCG(seed, 0)) //#nosec G404 -- the histories must be reproducible
		s := scenario{
			nodes: 2 + random.IntN(2), learners: random.IntN(2), minInSync: 1 + random.IntN(2),
			maxBytes: random.IntN(2) * math.MaxInt, proposals: 8, faults: 30,
		}
		// Each walk has its own weights, so that some starve a disk, a link or a kind of fault.
		weights := make(map[eventKind]float64)
		c := newCluster(s)
		var path []event
		for step := 1; step <= 150 && len(c.events()) > 0; step++ {
			e := pick(random, c.events(), weights)
			counts[e.name]++
			path = append(path, e)
			err := c.apply(e)
			if err == nil && step%25 == 0 {
				err = c.clone().checkRecovery()
			}
			if err != nil {
				report(t, s, path, fmt.Errorf("seed %d: %w", seed, err))
			}
		}
	}
	for _, name := range []string{"snapshot", "snapshot (delayed)", "promote", "trim", "become primary uncleanly"} {
		if counts[name] == 0 {
			t.Errorf("no history has the event %q", name)
		}
	}
}

type eventKind struct {
	name string
	node int
}

// pick returns a random event. It draws a weight for each kind of event that has none yet.
func pick(random *rand.Rand, events []event, weights map[eventKind]float64) event {
	var picked event
	total := 0.0
	for _, e := range events {
		kind := eventKind{e.name, e.node}
		if weights[kind] == 0 {
			weights[kind] = math.Exp2(-5 * random.Float64())
			if e.fault {
				weights[kind] = math.Exp2(-1 - 14*random.Float64())
			}
		}
		total += weights[kind]
		if random.Float64()*total < weights[kind] {
			picked = e
		}
	}
	return picked
}

// The model has no splits. During a split, only the session keeps the entries of a child from its parent.
func TestReplica_IgnoresAppendsForOtherSessions(t *testing.T) {
	r := New(Log{}, 0)
	if r.IsCurrent(&Append{Epoch: 1}) {
		t.Error("a replica without a view accepts an Append")
	}
	r.SetView(View{Epoch: 1, Session: 2})
	for session, want := range map[uint64]bool{1: false, 2: true, 3: false} {
		if got := r.IsCurrent(&Append{Epoch: 1, Session: session}); got != want {
			t.Errorf("IsCurrent for session %d = %v, want %v", session, got, want)
		}
	}
}
