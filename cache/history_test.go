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

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/leasetest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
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

// invalidate calls Invalidate, and reports whether it has succeeded. A failed call promises nothing.
func (h *history) invalidate(ctx context.Context, cache *Cache[int64], key string) bool {
	ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	called := h.clock.Add(1)
	if cache.Invalidate(ctx, key) != nil {
		return false
	}
	h.record(key, called, invalidateCalledAt(called))
	return true
}

// startCallers starts three callers on each node. The result stops them.
func (h *history) startCallers(c cluster[int64], seed uint64) (stop func()) {
	var callers sync.WaitGroup
	ctx, cancel := context.WithCancel(c.t.Context())
	for i := range 9 {
		callers.Go(func() { h.runCaller(ctx, c, i%3, rand.New(rand.NewPCG(seed, uint64(i+1)))) })
	}
	return func() {
		cancel()
		callers.Wait()
	}
}

// check fails if a Get has returned an invalidated value.
func (h *history) check(t *testing.T) {
	t.Helper()
	for key, operations := range h.byKey {
		result := porcupine.CheckOperationsTimeout(freshnessModel, operations, time.Minute)
		if result != porcupine.Ok {
			t.Errorf("the %d operations on %s are %s", len(operations), key, result)
		}
	}
}

func (h *history) runCaller(ctx context.Context, c cluster[int64], node int, random *rand.Rand) {
	for wakeup.Sleep(ctx, time.Duration(random.IntN(40))*time.Millisecond) {
		key := randomKey(random)
		if random.IntN(5) == 0 {
			h.invalidate(ctx, c.App(node), key)
			continue
		}
		called := h.clock.Add(1)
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
	leasetest.Each(t, testHistoriesNoGetReturnsAnInvalidatedValue)
}

func testHistoriesNoGetReturnsAnInvalidatedValue(t *testing.T, minLease time.Duration) {
	t.Parallel()
	withLease := func(_ int, o *clusterkit.Options) { o.Failover.MinLease = minLease }
	seeds := uint64(20)
	if testing.Short() {
		seeds = 2
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			h := &history{byKey: make(map[string][]porcupine.Operation)}
			bubble.Test(t, func(t *testing.T) {
				c := newCluster(t, testOptions, h.load, withLease)
				defer h.startCallers(c, seed)()
				injectFaults(c, rand.New(rand.NewPCG(seed, 0)))
			})
			if h.hits < 500 || h.invalidations < 200 {
				t.Errorf("the history has only %d hits and %d invalidations", h.hits, h.invalidations)
			}
			h.check(t)
		})
	}
}

// moveAndInvalidate moves a key to a node, and invalidates it there as soon as that node owns it. It reports whether
// the node was still copying the entries of the previous owner.
func (h *history) moveAndInvalidate(c cluster[int64], key string, to int) bool {
	if c.startMove(key, to) != nil {
		return false // The node is the owner already, or has not seen the last move yet.
	}
	s := c.App(to).service
	c.await("the move", func() bool { return s.locate(key).owner == s.host.ID() })
	isCopying := s.inbox.pending(s.locate(key).term) != nil
	return h.invalidate(c.t.Context(), c.App(to), key) && isCopying
}

// The network is slow, so that invalidations, splits and further moves meet the copies.
func TestHistories_InvalidateHoldsAcrossHandovers(t *testing.T) {
	t.Parallel()
	h := &history{byKey: make(map[string][]porcupine.Operation)}
	duringCopies := 0
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, testOptions, h.load)
		admin := c.Node(0).Admin()
		must(t, admin.PauseRebalancing(t.Context(), time.Hour, ""))
		simnet.Of(c.Cluster).SetDelay(5*time.Millisecond, 5*time.Millisecond)
		defer h.startCallers(c, 1)()
		random := rand.New(rand.NewPCG(1, 0))
		for round := range 30 {
			key, first := randomKey(random), random.IntN(3)
			for step := range 3 {
				if h.moveAndInvalidate(c, key, (first+step)%3) {
					duringCopies++
				}
			}
			if round == 15 {
				c.await("the split", func() bool { return admin.SplitPartitions(t.Context(), 12) == nil })
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
	if duringCopies < 20 || h.hits < 200 {
		t.Errorf("the history has only %d invalidations during a copy, and %d hits", duringCopies, h.hits)
	}
	h.check(t)
}
