package stores

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

var (
	firstSeed = flag.Uint64("first", 1, "the first of the seeds to run")
	seedCount = flag.Uint64("seeds", 3, "how many seeds to run")
)

const (
	// A history has minRounds rounds of faults. It adds more until a write has failed with an unknown outcome.
	minRounds, maxRounds = 4, 12
	// The clients use activeKeys keys at a time, and replace one after requestsPerKey requests. So no later write
	// hides that an old key is wrong.
	activeKeys, requestsPerKey = 12, 8
)

func TestRandomFaults(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*seedCount; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Cleanup(func() {
				if t.Failed() {
					t.Logf("to repeat it: go test ./internal/systemtest/stores -run TestRandomFaults -count 10 "+
						"-failfast -args -first %d -seeds 1 -logs", seed)
				}
			})
			rng := rand.New(rand.NewPCG(seed, 0))
			run(t, settings{
				nodes: pick(rng, 3, 3, 3, 3, 4, 5), partitions: 4,
				isNew: rng.IntN(4) > 0, inDataDir: rng.IntN(8) == 0,
				applyTime:    pick[time.Duration](rng, 1, 5, 40) * time.Millisecond,
				slowCopyTime: pick[time.Duration](rng, 10, 400, 3000) * time.Millisecond,
				historyBytes: pick(rng, 0, 0, 64<<10), paddingBytes: pick(rng, 0, 0, 4000),
			}, func(w *world) { (&history{world: w, rng: rng}).play() })
		})
	}
}

// history is one run of TestRandomFaults.
type history struct {
	*world
	rng      *rand.Rand // draws the faults
	requests atomic.Int64
	volumes  []volume
}

func (h *history) play() {
	for round := 1; round <= minRounds || (round <= maxRounds && h.ledger.count(unknown) == 0); round++ {
		h.playRound()
		// Otherwise the next faults hit the repairs.
		if awaitsRepairs := h.rng.IntN(2) == 0; !h.t.Failed() && (awaitsRepairs || round >= minRounds) {
			h.checkConvergence()
			h.readAfterFailedWrites()
		}
		if h.t.Failed() {
			return
		}
	}
	h.awaitEndOfSuspensions()

	succeeded, failed := h.ledger.count(acknowledged), h.ledger.count(unknown)
	h.t.Logf("%v, %d acknowledged writes, %d with an unknown outcome, %d copies, %d promotions",
		h.elapsed().Round(time.Second), succeeded, failed, h.takeCopies(), h.promotions.Load())
	if succeeded == 0 || failed == 0 {
		h.failf("the history shows nothing, because it needs both writes that succeed and writes that fail")
	}
}

// playRound injects several faults under load, and lets the cluster recover.
func (h *history) playRound() {
	in := &injector{world: h.world, spareNodes: h.Len() - 3}
	h.volumes = append(h.volumes, in.takeSnapshot(h.rng))
	in.volumes = h.volumes
	for i := range h.databases {
		in.dumps[i] = h.databases[i].Dump()
	}
	// A recovery may take minutes, for which the full load would cost too much CPU time.
	var isSlow atomic.Bool
	pause := func() time.Duration {
		if isSlow.Load() {
			return rand.N(400 * time.Millisecond)
		}
		return rand.N(16 * time.Millisecond)
	}
	defer repeat(pause, h.request)()
	defer repeat(func() time.Duration { return time.Second }, func() {
		if !in.isSplitting.Load() {
			h.audit(h.latestKeys(4 * activeKeys))
		}
	})()

	time.Sleep(1500 * time.Millisecond) // A dump of the last half second would pass for the database itself.
	for range 3 + h.rng.IntN(6) {
		in.injectRandomFault(h.rng)
		time.Sleep(mostlyShort(h.rng, 4*time.Second))
	}
	defer time.AfterFunc(5*time.Second, func() { isSlow.Store(true) }).Stop()
	in.endFaults()
}

// readAfterFailedWrites fails the test if a write that has failed keeps a sound cluster from reading its key.
func (h *history) readAfterFailedWrites() {
	for _, key := range h.ledger.keys() {
		if p := h.primaryOf(key); p != nil && h.ledger.hasUnknown(key) && !h.t.Failed() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			if err := p.read(ctx, key); err != nil {
				h.failf("%s cannot be read after the faults: %v%s", key, err, h.ledger.describe(key))
			}
			cancel()
		}
	}
}

// latestKeys returns the keys that the clients have begun to use last. Every third is a list.
func (h *history) latestKeys(count int) (keys []string) {
	end := activeKeys + int(h.requests.Load())/requestsPerKey
	for n := max(0, end-count); n < end; n++ {
		keys = append(keys, fmt.Sprint([]string{"key-", "key-", "list-"}[n%3], n))
	}
	return keys
}

// request makes one random request, and does not repeat it if it fails.
func (h *history) request() {
	h.requests.Add(1)
	key := h.latestKeys(activeKeys)[rand.N(activeKeys)]
	p := h.primaryOf(key)
	if p == nil {
		return
	}
	timeout := []time.Duration{3, 100, 2000, 8000}[rand.N(4)] * time.Millisecond
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	calls := []func(context.Context, string) error{p.read, p.read, p.put, p.put, p.delete, p.createIfAbsent}
	if isList(key) {
		calls = []func(context.Context, string) error{p.read, p.append, p.append}
	}
	_ = calls[rand.N(len(calls))](ctx, key) // The ledger has the result.
}

// awaitEndOfSuspensions fails the test if a node remains suspended, although all are sound.
func (h *history) awaitEndOfSuspensions() {
	const timeout = 70 * time.Minute // After three relapses, a node waits up to 64 minutes for its trial.
	isSuspension := func(p topology.Problem) bool { return p.Kind == topology.ProblemSuspended }
	for began := time.Now(); slices.ContainsFunc(h.Node(0).Health().Problems, isSuspension); time.Sleep(time.Second) {
		if time.Since(began) > timeout {
			h.failf("a sound node is still suspended after %v:%s", timeout, h.problems())
			return
		}
	}
}
