package cache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// gauge counts the queries in flight, and remembers their maximum.
type gauge struct {
	mu            sync.Mutex
	current, peak int
}

func (g *gauge) query(ctx context.Context, duration time.Duration) error {
	g.add(1)
	defer g.add(-1)
	wakeup.Sleep(ctx, duration)
	return ctx.Err()
}

func (g *gauge) add(n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.current += n
	g.peak = max(g.peak, g.current)
}

func (g *gauge) expectPeak(t *testing.T, want int) {
	t.Helper()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.peak != want {
		t.Errorf("up to %d queries were in flight, want %d", g.peak, want)
	}
}

func getWithin[V any](c *Cache[V], timeout time.Duration, key string) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_, err := c.Get(ctx, key)
	return err
}

func TestGet_AbandonedLoadsGiveWayToNewOnes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var database gauge
		c := newCluster(t, Options{MaxBytes: 1 << 20, MaxLoads: 4}, func(ctx context.Context, key string) (int, error) {
			if strings.HasPrefix(key, "stalled") {
				return 0, database.query(ctx, time.Hour)
			}
			return 0, nil
		})
		for i := range 100 {
			_ = getWithin(c.App(i%3), 10*time.Millisecond, fmt.Sprint("stalled-", i))
		}
		database.expectPeak(t, 3*4)
		for i := range 30 {
			must(t, getWithin(c.App(i%3), 10*time.Millisecond, fmt.Sprint("quick-", i)))
		}
	})
}

func TestGet_AbandonedLoadFillsTheCacheWhileSlotsAreFree(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, testOptions, countingLoader(time.Second))
		_ = getWithin(c.App(0), 10*time.Millisecond, "key")
		time.Sleep(time.Second)
		c.expect(1, "key", 1)
	})
}

// Three nodes with four slots each can finish 240 loads of 50 ms in a second.
func TestGet_OverloadStillFillsTheCache(t *testing.T) {
	for _, perSecond := range []int{300, 500, 1000} {
		t.Run(fmt.Sprint(perSecond, " misses per second"), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				const seconds, capacity = 3, 240
				var database gauge
				options := Options{MaxBytes: 1 << 20, MaxLoads: 4}
				c := newCluster(t, options, func(ctx context.Context, _ string) (int, error) {
					return 1, database.query(ctx, 50*time.Millisecond)
				})
				var succeeded atomic.Int64
				var callers sync.WaitGroup
				for i := range seconds * perSecond {
					callers.Go(func() {
						if getWithin(c.App(i%3), 100*time.Millisecond, fmt.Sprint(i)) == nil {
							succeeded.Add(1)
						}
					})
					if i == perSecond { // Newer loads must not keep a patient caller waiting until the overload ends.
						callers.Go(func() {
							if err := getWithin(c.App(0), time.Second, "patient"); err != nil {
								t.Error(err)
							}
						})
					}
					time.Sleep(time.Second / time.Duration(perSecond))
				}
				callers.Wait()
				if got := succeeded.Load() / seconds; got < capacity*2/3 {
					t.Errorf("%d loads have finished per second, want nearly %d", got, capacity)
				}
			})
		})
	}
}

// A cold cache has made its database so slow that no caller waits for a load.
func TestGet_OverloadFillsTheCacheEvenIfAllCallersGiveUp(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const keys, rounds = 300, 40
		var database gauge
		c := newCluster(t, Options{MaxBytes: 1 << 20, MaxLoads: 8}, func(ctx context.Context, _ string) (int, error) {
			return 1, database.query(ctx, 200*time.Millisecond)
		})
		var failures atomic.Int64
		var callers sync.WaitGroup
		for i := range rounds * keys {
			callers.Go(func() {
				err := getWithin(c.App(i%3), 100*time.Millisecond, fmt.Sprint(i%keys))
				if isLastRound := i/keys == rounds-1; isLastRound && err != nil {
					failures.Add(1)
				}
			})
			time.Sleep(time.Millisecond)
		}
		callers.Wait()
		if failures.Load() > 0 {
			t.Errorf("%d of %d keys are still not cached", failures.Load(), keys)
		}
	})
}

func TestGet_BoundsSharedAndDirectLoads(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var database gauge
		c := newCluster(t, Options{MaxBytes: 1 << 20, MaxLoads: 4}, func(ctx context.Context, _ string) (int, error) {
			return 1, database.query(ctx, 100*time.Millisecond)
		})
		readAll := func() {
			var callers sync.WaitGroup
			for i := range 200 {
				callers.Go(func() { c.expect(0, fmt.Sprint(i), 1) })
			}
			callers.Wait()
		}
		readAll()
		database.expectPeak(t, 3*4)
		c.Kill(1, 2)
		time.Sleep(2 * time.Second)
		database.peak = 0
		readAll()
		database.expectPeak(t, 4)
	})
}

func TestGet_LoaderThatIgnoresItsContextKeepsItsSlot(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var database gauge
		options := Options{MaxBytes: 1 << 20, MaxLoads: 1, LoadTimeout: time.Second}
		c := newCluster(t, options, func(context.Context, string) (int, error) {
			return 1, database.query(t.Context(), time.Minute)
		})
		for _, text := range []string{"exceeded Options.LoadTimeout", "Options.MaxLoads"} {
			_, err := c.App(0).Get(t.Context(), "key")
			if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), text) {
				t.Errorf("got %v, want DeadlineExceeded with %q", err, text)
			}
		}
		database.expectPeak(t, 1)
	})
}

// Each node has one slot in each cache. A page needs its parent page and a row, and callers ask for the same keys
// as the loaders do.
func TestGet_NestedLoadsNeitherDeadlockNorEscapeTheLimit(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var pageQueries, rowQueries gauge
		options := Options{MaxBytes: 1 << 20, MaxLoads: 1}
		c := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) (pages *Cache[int]) {
			rows := New(node, "rows", options, func(ctx context.Context, _ string) (int, error) {
				return 1, rowQueries.query(ctx, 10*time.Millisecond)
			})
			return New(node, "pages", options, func(ctx context.Context, key string) (int, error) {
				if key == "" {
					return 0, nil
				}
				var row int
				var rowErr error
				var parallel sync.WaitGroup
				parallel.Go(func() { row, rowErr = rows.Get(ctx, key) })
				parent, err := pages.Get(ctx, key[1:])
				parallel.Wait()
				return parent + row, errors.Join(err, rowErr, pageQueries.query(ctx, 10*time.Millisecond))
			})
		})
		var callers sync.WaitGroup
		for i := range 150 {
			key := fmt.Sprint(i * i)
			callers.Go(func() { cluster[int]{c, t}.expect(i%3, key, len(key)) })
		}
		callers.Wait()
		pageQueries.expectPeak(t, 3)
		rowQueries.expectPeak(t, 3)
	})
}

// The counters must agree with the claims after any history, and no slot may stay free while a load could use it.
func TestSlots_KeepTheirInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := &slots{limit: rapid.IntRange(1, 3).Draw(t, "limit")}
		var claims []*claim
		yielded := make(map[*claim]int)
		pick := func(t *rapid.T, isEligible func(*claim) bool) *claim {
			eligible := slices.DeleteFunc(slices.Clone(claims), func(c *claim) bool { return !isEligible(c) })
			if len(eligible) == 0 {
				t.Skip("no claim allows this action") // rapid draws another action; the test itself continues.
			}
			return eligible[rapid.IntRange(0, len(eligible)-1).Draw(t, "claim")]
		}
		anyClaim := func(*claim) bool { return true }
		t.Repeat(map[string]func(*rapid.T){
			"request": func(t *rapid.T) {
				c := &claim{start: func() {}}
				c.cancel = func() {
					if c.waiters > 0 {
						t.Fatal("canceled a load with waiters")
					}
				}
				claims = append(claims, c)
				s.join(c, rapid.Bool().Draw(t, "nested"))
			},
			"join":    func(t *rapid.T) { s.join(pick(t, anyClaim), rapid.Bool().Draw(t, "nested")) },
			"leave":   func(t *rapid.T) { s.leave(pick(t, func(c *claim) bool { return c.waiters > 0 })) },
			"timeout": func(t *rapid.T) { s.withdraw(pick(t, anyClaim)) },
			"return":  func(t *rapid.T) { s.release(pick(t, (*claim).hasSlot)) },
			"yield": func(t *rapid.T) {
				if c := pick(t, anyClaim); s.yield(c) {
					yielded[c]++
				}
			},
			"reclaim": func(t *rapid.T) {
				c := pick(t, func(c *claim) bool { return yielded[c] > 0 })
				yielded[c]--
				s.reclaim(c)
			},
			"": func(t *rapid.T) {
				var running, yielding int
				for _, c := range claims {
					if c.hasSlot() {
						running++
						yielding += min(c.gets, 1)
					}
				}
				active := running - yielding
				isStuck := active < s.limit && s.resuming.Len()+s.nested.Len() > 0 ||
					running < s.limit && s.outer.Len() > 0
				if running != s.running || yielding != s.yielding || active > s.limit || isStuck {
					t.Fatalf("%d loaders run and %d yield, but the slots are %+v", running, yielding, s)
				}
			},
		})
	})
}
