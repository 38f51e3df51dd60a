package cache

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http/httptest"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
)

func TestGet_MergesLoadsAndKeepsOneCopy(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, testOptions, countingLoader(5*time.Second)) // longer than the heartbeat timeout
		key := keyOwnedBy(t, c.Node(0))
		var callers sync.WaitGroup
		for i := range 30 {
			callers.Go(func() { c.expect(i%3, key, 1) })
		}
		callers.Wait()
		for i, want := range []int{1, 0, 0} {
			c.expect(i, key, 1)
			if got := c.App(i).service.shard.entries.EstimatedSize(); got != want {
				t.Errorf("node %d has %d entries, want %d", i, got, want)
			}
		}
	})
}

func TestGet_CancellationDoesNotFailOtherCallers(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, testOptions, countingLoader(time.Second))
		key := keyOwnedBy(t, c.Node(0))
		for first := range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			var caller sync.WaitGroup
			caller.Go(func() {
				if _, err := c.App(first).Get(ctx, key); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("the first caller got %v", err)
				}
			})
			time.Sleep(50 * time.Millisecond)
			c.expect(2, key, int64(first+1))
			caller.Wait()
			cancel()
			must(t, c.App(first).Invalidate(t.Context(), key))
		}
	})
}

func TestGet_FailuresReachCallersAndAreNotCached(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cases := map[string]struct {
			load func() error
			want error
			text string
		}{
			"missing":  {func() error { return fmt.Errorf("user 7: %w", ErrNotFound) }, ErrNotFound, "user 7"},
			"listed":   {func() error { return fmt.Errorf("read: %w", io.EOF) }, io.EOF, "read: EOF"},
			"unlisted": {func() error { return context.Canceled }, nil, "canceled"},
			"panic":    {func() error { panic("boom") }, ErrPanic, "boom"},
			"exit":     {func() error { runtime.Goexit(); return nil }, ErrPanic, "Goexit"},
			"hang":     {func() error { <-t.Context().Done(); return nil }, context.DeadlineExceeded, "LoadTimeout"},
		}
		var loads atomic.Int64
		options := Options{MaxBytes: 1 << 20, LoadTimeout: 100 * time.Millisecond, Errors: []error{io.EOF}}
		c := newCluster(t, options, func(_ context.Context, key string) (int, error) {
			loads.Add(1)
			return 1, cases[key].load()
		})
		check := func(node int) {
			for key, test := range cases {
				_, err := c.App(node).Get(t.Context(), key)
				if count := loads.Swap(0); count != 1 || err == nil || !strings.Contains(err.Error(), test.text) {
					t.Errorf("%s on node %d: got %v after %d loads", key, node, err, count)
				}
				for _, e := range []error{ErrNotFound, ErrPanic, io.EOF, context.Canceled, context.DeadlineExceeded} {
					if errors.Is(err, e) != (e == test.want) {
						t.Errorf("%s on node %d: errors.Is(%q, %q) = %t", key, node, err, e, errors.Is(err, e))
					}
				}
			}
		}
		for node := range 3 {
			check(node)
		}
		for node := range 3 {
			must(t, c.Node(node).Stop()) // One of them has hung loaders.
		}
		check(0) // These loads are direct.
	})
}

func TestGet_LoaderMayUseCaches(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) (sums *Cache[int]) {
			lengths := New(node, "lengths", testOptions, func(_ context.Context, key string) (int, error) {
				return len(key), nil
			})
			return New(node, "sums", testOptions, func(ctx context.Context, key string) (int, error) {
				if key == "" {
					return 0, nil
				}
				length, lengthErr := lengths.Get(ctx, key)
				rest, restErr := sums.Get(ctx, key[1:])
				return length + rest, errors.Join(lengthErr, restErr)
			})
		})
		cluster[int]{c, t}.expect(0, "0123456789", 55)
	})
}

func TestGet_CallerOwnsTheValue(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, testOptions, func(context.Context, string) ([]byte, error) { return []byte{1}, nil })
		for i := range 3 {
			value, err := c.App(i).Get(t.Context(), "key")
			must(t, err)
			value[0] = 2
			c.expect(i, "key", []byte{1})
		}
	})
}

func TestGet_CachesANilPointer(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		type user struct{ Name string }
		var loads atomic.Int64
		c := newCluster(t, testOptions, func(context.Context, string) (*user, error) {
			if loads.Add(1) > 1 {
				return nil, errors.New("the loader ran again")
			}
			return nil, nil
		})
		for i := range 3 {
			c.expect(i, "key", nil)
		}
	})
}

func TestGet_ReturnsValuesOfAnySize(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var loads atomic.Int64
		c := newCluster(t, Options{MaxBytes: 64 << 10}, func(_ context.Context, key string) ([]byte, error) {
			loads.Add(1)
			size, err := strconv.Atoi(key)
			return make([]byte, size), err
		})
		for size, wantLoads := range map[int]int64{0: 1, 40 << 10: 1, 64 << 10: 3, rpc.MaxPayload: 5} {
			for i := range 3 {
				if value, err := c.App(i).Get(t.Context(), strconv.Itoa(size)); err != nil || len(value) != size {
					t.Errorf("got %d bytes and %v, want %d bytes", len(value), err, size)
				}
			}
			if got := loads.Swap(0); got != wantLoads {
				t.Errorf("%d bytes took %d loads, want %d", size, got, wantLoads)
			}
		}
		_, err := c.App(0).Get(t.Context(), strings.Repeat("k", MaxKeyBytes+1))
		if !errors.Is(err, clusterkit.ErrInvalid) {
			t.Errorf("a long key: %v", err)
		}
	})
}

func TestNew_InvalidDeclarationFailsStartAndCalls(t *testing.T) {
	t.Parallel()
	type lossy struct{ Done chan int }
	load := countingLoader(0)
	withOptions := func(name string, o Options) func(*clusterkit.ClusterKit) error {
		return func(node *clusterkit.ClusterKit) error { return New(node, name, o, load).Invalidate(t.Context(), "") }
	}
	for text, declare := range map[string]func(*clusterkit.ClusterKit) error{
		"name is not valid": withOptions("a/b", testOptions),
		"1 to 40":           withOptions(strings.Repeat("a", 41), testOptions),
		"is taken":          withOptions("first", testOptions),
		"MaxBytes is 0":     withOptions("a", Options{}),
		"TTL is -1ns":       withOptions("a", Options{MaxBytes: 1024, TTL: -1}), // otter would never expire the entry
		"LoadTimeout is":    withOptions("a", Options{MaxBytes: 1024, LoadTimeout: -1}),
		"MaxLoads is -1":    withOptions("a", Options{MaxBytes: 1024, MaxLoads: -1}),
		"Errors is nil":     withOptions("a", Options{MaxBytes: 1024, Errors: []error{nil}}),
		"loader is nil": func(node *clusterkit.ClusterKit) error {
			return New[int](node, "a", testOptions, nil).Invalidate(t.Context(), "")
		},
		"lossy.Done": func(node *clusterkit.ClusterKit) error {
			loadLossy := func(context.Context, string) (lossy, error) { return lossy{}, nil }
			_, err := New(node, "a", testOptions, loadLossy).Get(t.Context(), "")
			return err
		},
	} {
		node, err := clusterkit.NewClusterKit(clusterkit.Options{
			NodeID: "a", HTTPAddr: "127.0.0.1:0", DataDir: t.TempDir(),
		})
		must(t, err)
		_, err = New(node, "first", testOptions, load).Get(t.Context(), "before Start")
		must(t, err)
		want := error(clusterkit.ErrInvalid)
		if text == "is taken" {
			want = clusterkit.ErrConflict
		}
		for _, err := range []error{declare(node), node.Start()} {
			if !errors.Is(err, want) || !strings.Contains(err.Error(), text) {
				t.Errorf("got %v, want %v with %q", err, want, text)
			}
		}
	}
}

func TestNew_FailsAfterStart(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 1, func(*clusterkit.ClusterKit) any { return nil })
		_, err := New(c.Node(0), "late", testOptions, countingLoader(0)).Get(t.Context(), "key")
		if !errors.Is(err, clusterkit.ErrStarted) {
			t.Errorf("got %v", err)
		}
	})
}

func TestMetrics_AppearOnTheNodeAndInTheRegisterer(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		c := cluster[int64]{t: t}
		c.Cluster = clustertest.NewCluster(t, 1, func(node *clusterkit.ClusterKit) *Cache[int64] {
			New(node, strings.Repeat("a", maxNameBytes), testOptions, countingLoader(0))
			return New(node, "test", testOptions, countingLoader(time.Second))
		}, func(_ int, o *clusterkit.Options) { o.Registerer = registry })
		c.expect(0, "a", 1)
		c.expect(0, "a", 1)
		c.expect(0, "b", 2)
		must(t, c.App(0).Invalidate(t.Context(), "b"))

		page := httptest.NewRecorder()
		c.Node(0).Handler().ServeHTTP(page, httptest.NewRequest("GET", "http://127.0.0.1/metrics", nil))
		families, err := registry.Gather()
		must(t, err)
		series := make(map[string]int)
		for _, family := range families {
			series[family.GetName()] = len(family.GetMetric())
		}
		for name, want := range map[string]int{
			"hits_total": 1, "misses_total": 2, "loads_total": 2, "load_seconds_total": 2, "load_errors_total": 0,
			"invalidations_total": 1, "entries": 1, "bytes": entryOverhead + 1 + 8,
		} {
			name = "clusterkit_cache_" + name
			if line := fmt.Sprintf("%s{cache=\"test\"} %d\n", name, want); !strings.Contains(page.Body.String(), line) {
				t.Errorf("/metrics lacks %s", line)
			}
			if series[name] != 2 {
				t.Errorf("the registry has %d series of %s, want 2", series[name], name)
			}
		}
	})
}

func TestProtocol_KeepsItsFormat(t *testing.T) {
	golden.Constants(t, "testdata/v1-constants.golden", "protocol.go", "op", "status")
	items, _ := encodeItems([]item{{entryID{"key", 7}, []byte("value"), time.Unix(1, 0)}}, time.Unix(0, 0))
	golden.Binary(t, "testdata/v1-messages.golden",
		[]byte(protocolPrefix),
		request{operation: opGet, typeHash: 7, key: "key"}.encode(),
		newResponse(statusOK, []byte("value")),
		failureResponse(ErrNotFound, []error{ErrPanic, ErrNotFound}),
		fetchRequest(term{partition: 3, epoch: 7}).encode(), items)
}

func TestProtocol_ToleratesMalformedMessages(t *testing.T) {
	if got := decodeRequest([]byte{byte(opInvalidate)}); got != (request{}) {
		t.Errorf("a short request decodes to %+v", got)
	}
	for _, r := range []response{nil, {0}, {byte(statusCount)}} {
		if r.status() != statusIncompatible {
			t.Errorf("%v has status %d", r, r.status())
		}
	}
	items, _ := encodeItems([]item{{id: entryID{key: "key"}, value: []byte("value")}}, time.Now())
	if got := decodeItems(items[1:len(items)-1], time.Now()); len(got) > 0 {
		t.Errorf("an incomplete item decodes to %+v", got)
	}
	if _, err := newResponse(statusLoadFailed, nil).result(nil); err == nil {
		t.Error("a failure without a body is not an error")
	}
}
