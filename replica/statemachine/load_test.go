package statemachine_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/cache"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/workload"
)

// The tests of the load are in this package because its tests may import every kind of work.

const loadToken = "the-token-of-an-operator-of-this-test"

// everyKind is a node that has every kind of work.
type everyKind struct {
	node      *clusterkit.ClusterKit
	route     http.Handler
	table     *replica.Table[int]
	increment replica.Call[int, int]
	locks     *lock.Table
	cache     *cache.Cache[int]
	machine   *statemachine.Set[*echo, int, []byte]
}

type loadCluster struct {
	*clustertest.Cluster[everyKind]
}

func newLoadCluster(t *testing.T, partitions int) loadCluster {
	setup := func(node *clusterkit.ClusterKit) everyKind {
		table := replica.New[int](node, "numbers", replica.Options{})
		loadOne := func(context.Context, string) (int, error) { return 1, nil }
		keyOf := func(r *http.Request) string { return r.URL.Query().Get("key") }
		return everyKind{
			node: node, table: table, locks: lock.New(node, "locks"),
			route: workload.Route(node, "route", keyOf, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})),
			increment: replica.Method(table, "increment", func(n *int, _ *replica.KeyState, by int) (int, error) {
				*n += by
				return *n, nil
			}),
			cache:   cache.New(node, "cache", cache.Options{MaxBytes: 1 << 20}, loadOne),
			machine: statemachine.New(node, "echo", func(string) (*echo, error) { return &echo{}, nil }),
		}
	}
	return loadCluster{clustertest.NewCluster(t, 3, setup, func(_ int, o *clusterkit.Options) {
		o.Config.PartitionCount, o.Config.BalanceBy = partitions, clusterkit.BalanceByCount
		o.Security.AuthToken = loadToken
	})}
}

// keyIn returns a key of a partition, the partition's primary, and another node.
func (c loadCluster) keyIn(partition int) (key string, primary, other everyKind) {
	for n := 0; ; n++ {
		key = "key-" + strconv.Itoa(n)
		if p := must(c.Node(0).GetPartition(key)); p.Index == partition {
			return key, c.App(nodeNumber(p.Primary)), c.App((nodeNumber(p.Primary) + 1) % c.Len())
		}
	}
}

// get decodes a node's response to an operator.
func (c loadCluster) get(t *testing.T, node int, path string, result any) {
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "http://localhost"+path, nil)
	r.Header.Set("Authorization", "Bearer "+loadToken)
	c.Node(node).Handler().ServeHTTP(w, r)
	if err := json.Unmarshal(w.Body.Bytes(), result); err != nil || w.Code != http.StatusOK {
		t.Fatalf("GET %s = %d %s", path, w.Code, w.Body)
	}
}

// loadOn returns the load that a node shows to an operator, or nil.
func (c loadCluster) loadOn(t *testing.T, node int) *load.Summary {
	var stats struct{ Load *load.Summary }
	c.get(t, node, "/partitions/stats", &stats)
	return stats.Load
}

// work is one call of some kind, and the number of requests that it counts as.
type work struct {
	name     string
	requests float64
	call     func(ctx context.Context, key string, primary, other everyKind) error
}

func errorOf[T any](_ T, err error) error { return err }

var kindsOfWork = []work{
	{"route", 1, func(ctx context.Context, key string, _, other everyKind) error {
		other.route.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "GET", "/?key="+key, nil))
		return nil
	}},
	{"Set and Get", 2, func(ctx context.Context, key string, _, other everyKind) error {
		return errors.Join(other.table.Set(ctx, key, 1), errorOf(other.table.Get(ctx, key)))
	}},
	{"row cache", 4, func(ctx context.Context, key string, primary, _ everyKind) error {
		get := func() error { return errorOf(primary.table.Get(ctx, key)) }
		return errors.Join(primary.table.Set(ctx, key, 1), get(), get(), get())
	}},
	{"method", 1, func(ctx context.Context, key string, _, other everyKind) error {
		return errorOf(other.increment(ctx, key, 1))
	}},
	{"transaction", 1, func(ctx context.Context, key string, _, other everyKind) error {
		return replica.Transact(ctx, other.node, key, func(txn *replica.Txn) error {
			return other.table.In(txn).Set("{"+key+"}/a", 1)
		})
	}},
	{"scan", 1, func(ctx context.Context, key string, _, other everyKind) error {
		for _, err := range other.table.Keys(ctx, "{"+key+"}") {
			return err
		}
		return nil
	}},
	{"lock", 2, func(ctx context.Context, key string, _, other everyKind) error {
		return must(other.locks.TryLock(ctx, key)).Unlock(ctx)
	}},
	{"cache", 2, func(ctx context.Context, key string, primary, other everyKind) error {
		return errors.Join(errorOf(other.cache.Get(ctx, key)), errorOf(primary.cache.Get(ctx, key)))
	}},
	{"Propose", 1, func(ctx context.Context, key string, _, other everyKind) error {
		return errorOf(other.machine.Propose(ctx, key, 0))
	}},
	{"Read", 1, func(ctx context.Context, key string, primary, _ everyKind) error {
		return primary.machine.Read(ctx, key, func(*echo) error { return nil })
	}},
	{"ReportLoad", 5, func(_ context.Context, key string, primary, _ everyKind) error {
		primary.node.ReportLoad(key, 5)
		return nil
	}},
	{"ReportPartitionLoad", 7, func(_ context.Context, key string, primary, _ everyKind) error {
		primary.node.ReportPartitionLoad(must(primary.node.GetPartition(key)).Index, 7)
		return nil
	}},
	{"stale read", 0, func(ctx context.Context, key string, _, other everyKind) error {
		if _, err := other.table.GetStale(ctx, key, time.Hour); !errors.Is(err, replica.ErrNotFound) {
			return err
		}
		return nil
	}},
}

func TestLoad_CountsEveryKindOfWorkInItsPartition(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const calls = 30
		c := newLoadCluster(t, len(kindsOfWork)+1) // Nothing uses the last partition.
		// The leader's first round is short, so its requests would weigh more.
		for started := time.Now(); c.loadOn(t, 0) == nil; {
			if time.Since(started) > time.Minute {
				t.Fatal("the leader does not measure the load")
			}
			time.Sleep(time.Second)
		}
		for partition, w := range kindsOfWork {
			key, primary, other := c.keyIn(partition)
			for range calls {
				if err := w.call(t.Context(), key, primary, other); err != nil {
					t.Fatalf("%s: %v", w.name, err)
				}
			}
		}
		time.Sleep(load.SampleInterval + time.Second) // The leader takes the last sample that has any work.
		for node := range c.Len() {
			l := c.loadOn(t, node)
			for partition, w := range append(kindsOfWork, work{name: "nothing"}) {
				// A first stale read asks the primary.
				if got := l.PartitionRates[partition] * l.WindowSeconds; math.Abs(got-w.requests*calls) > 1.5 {
					t.Errorf("node %d: %s counts as %.1f requests, want %v", node, w.name, got, w.requests*calls)
				}
			}
		}
	})
}

func TestLoad_NamesAHotTagAndNeverWaitsForAMissingLeader(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newLoadCluster(t, 6)
		tag, primary, _ := c.keyIn(4)
		// The meter samples 1 in 32 requests. With this many, less than half of them is seven deviations away.
		for i := range 6400 {
			_, err := primary.table.Get(t.Context(), "{"+tag+"}/"+strconv.Itoa(i%10))
			if !errors.Is(err, replica.ErrNotFound) {
				t.Fatal(err)
			}
		}
		time.Sleep(load.SampleInterval + time.Second)
		for node := range c.Len() {
			var health clusterkit.Health
			c.get(t, node, "/status", &health)
			limit := fmt.Sprint(health.Problems)
			if !strings.Contains(limit, "partition-4 alone") || !strings.Contains(limit, `the key "`+tag+`"`) {
				t.Fatalf("node %d shows the limit %+v, want the key %s of partition-4", node, limit, tag)
			}
		}

		c.Partition(2)
		for range 30 {
			time.Sleep(time.Second)
			started := time.Now()
			if c.loadOn(t, 2); time.Since(started) > 250*time.Millisecond {
				t.Fatalf("a node without a leader has responded after %v", time.Since(started))
			}
		}
		if isolated, other := c.loadOn(t, 2), c.loadOn(t, 1); isolated != nil || other == nil {
			t.Errorf("got the loads %+v and %+v, want one only from the majority", isolated, other)
		}
	})
}
