package cache

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/replicatest"
)

// The operations of a history. Both are readings of its logical clock.
type (
	invalidateCalledAt int64
	gotValueLoadedAt   int64
)

// freshnessModel specifies one key. Its state is the time of the latest call of Invalidate that has taken effect.
var freshnessModel = porcupine.Model{
	Init: func() any { return invalidateCalledAt(0) },
	Step: func(state, input, _ any) (bool, any) {
		latest := state.(invalidateCalledAt)
		if called, ok := input.(invalidateCalledAt); ok {
			return true, max(latest, called)
		}
		return int64(input.(gotValueLoadedAt)) > int64(latest), latest
	},
}

type history struct {
	clock atomic.Int64

	mu                  sync.Mutex
	byKey               map[string][]porcupine.Operation
	hits, invalidations int
}

// load returns the time at which it began. Some loads outlast a move.
func (h *history) load(ctx context.Context, _ string) (int64, error) {
	began := h.clock.Add(1)
	duration := 20 * time.Millisecond
	if began%8 == 0 {
		duration = 400 * time.Millisecond
	}
	wakeup.Sleep(ctx, duration)
	return began, ctx.Err()
}

func (h *history) record(key string, called int64, input any) {
	returned := h.clock.Add(1)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.byKey[key] = append(h.byKey[key], porcupine.Operation{Input: input, Call: called, Return: returned})
	if loaded, isGet := input.(gotValueLoadedAt); !isGet {
		h.invalidations++
	} else if int64(loaded) < called {
		h.hits++
	}
}

func randomKey(random *rand.Rand) string { return fmt.Sprint("key-", random.IntN(6)) }

func (h *history) runCaller(ctx context.Context, c cluster[int64], node int, random *rand.Rand) {
	for wakeup.Sleep(ctx, time.Duration(random.IntN(40))*time.Millisecond) {
		key := randomKey(random)
		called := h.clock.Add(1)
		if random.IntN(5) == 0 {
			attempt, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			if c.App(node).Invalidate(attempt, key) == nil { // A failed call promises nothing.
				h.record(key, called, invalidateCalledAt(called))
			}
			cancel()
			continue
		}
		value, err := c.App(node).Get(c.t.Context(), key)
		if err != nil {
			c.t.Errorf("Get on node %d: %v", node, err)
			return
		}
		h.record(key, called, gotValueLoadedAt(value))
	}
}

// injectFaults splits the partitions and moves one back and forth. It then applies each fault in random order.
func injectFaults(c cluster[int64], random *rand.Rand) {
	time.Sleep(time.Second)
	must(c.t, c.Node(0).Admin().SplitPartitions(c.t.Context(), 12))
	c.WaitHealthy()
	key := randomKey(random)
	for i := range 20 {
		if c.App(i%2).service.locate(key).owner != c.Node(i%2).GetMyNodeID() {
			c.move(key, i%2)
		}
	}
	must(c.t, c.Node(0).Admin().ResumeRebalancing(c.t.Context()))
	isolate := func(node int, duration time.Duration) {
		c.Partition(node)
		time.Sleep(duration)
		c.Heal()
	}
	faults := []func(node int){
		func(node int) { c.Restart(node) },
		func(node int) { isolate(node, 4*time.Second) },
		func(node int) { isolate(node, 400*time.Millisecond) },
		func(node int) {
			_ = c.Node(node).Stop() // An earlier fault may cut the handover short.
			c.Restart(node)
		},
		func(node int) { // The lease of the third node lapses and returns.
			c.Kill(node, (node+1)%3)
			time.Sleep(2 * time.Second)
			c.Restart(node, (node+1)%3)
		},
		func(node int) { // The target of a move fails.
			_ = c.startMove(randomKey(random), node) // The node may be the owner already.
			c.Restart(node)
		},
	}
	for _, i := range random.Perm(len(faults)) {
		faults[i](random.IntN(3))
		time.Sleep(3 * time.Second)
	}
}

func TestHistories_NoGetReturnsAnInvalidatedValue(t *testing.T) {
	t.Parallel()
	seeds := uint64(20)
	if testing.Short() {
		seeds = 2
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			h := &history{byKey: make(map[string][]porcupine.Operation)}
			bubble.Test(t, func(t *testing.T) {
				var options []replicatest.Option
				if seed%2 == 1 {
					options = append(options, serveWithoutQuorum)
				}
				c := newCluster(t, testOptions, h.load, options...)
				var callers sync.WaitGroup
				defer callers.Wait()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				for i := range 9 {
					callers.Go(func() { h.runCaller(ctx, c, i%3, rand.New(rand.NewPCG(seed, uint64(i+1)))) })
				}
				injectFaults(c, rand.New(rand.NewPCG(seed, 0)))
			})
			if h.hits < 500 || h.invalidations < 200 {
				t.Errorf("the history has only %d hits and %d invalidations", h.hits, h.invalidations)
			}
			for key, operations := range h.byKey {
				result := porcupine.CheckOperationsTimeout(freshnessModel, operations, time.Minute)
				if result != porcupine.Ok {
					t.Errorf("the %d operations on %s are %s", len(operations), key, result)
				}
			}
		})
	}
}
