package system

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// Store is a Database on package store. StoreByHand uses Write and Replicate instead, with one HTTP request for each
// change and follower. Only a StoreLoad can write to them.
var (
	Store       = databaseSystem(storeName)
	StoreByHand = databaseSystem(storeByHandName)
)

// RollingRestartMetric names the time that bench/virtual reports for these systems.
const RollingRestartMetric = "own store: rolling restart"

// StoreLoad is a load on one node of Store or StoreByHand, with values of 100 bytes.
type StoreLoad struct {
	// Keys must all have that node as their primary.
	Keys             []string
	Callers          int
	Warmup, Duration time.Duration
}

// StoreResult is the outcome of a StoreLoad in which no write has failed.
type StoreResult struct {
	// PerSecond omits the warm-up, and Writes includes it.
	PerSecond float64
	Writes    int
}

// RunInside runs the callers in the node's process.
func (l StoreLoad) RunInside(ctx context.Context, n *cluster.Node) (result StoreResult, err error) {
	err = n.Do(ctx, http.MethodPost, cluster.KV, "/load", l, &result)
	return result, err
}

// RunOverHTTP runs the callers in this process, and sends each write to the node as an HTTP request.
func (l StoreLoad) RunOverHTTP(ctx context.Context, n *cluster.Node) (StoreResult, error) {
	return l.run(ctx, func(ctx context.Context, key, value string) error {
		return n.Do(ctx, http.MethodPost, cluster.KV, "/set", storeWrite{key, value}, nil)
	})
}

// run only counts the writes. Package workload gives each one a timer and a sample, which would add noticeably to the
// cost of a write inside a node.
func (l StoreLoad) run(ctx context.Context, write WriteFunc) (StoreResult, error) {
	value := workload.Value(0, 100)
	var writes atomic.Int64
	var isOver atomic.Bool
	var callers sync.WaitGroup
	errs := make([]error, l.Callers)
	for i := range l.Callers {
		callers.Go(func() {
			for errs[i] == nil && !isOver.Load() {
				errs[i] = write(ctx, l.Keys[rand.IntN(len(l.Keys))], value) //#nosec G404 -- a load
				writes.Add(1)
			}
		})
	}
	_ = cluster.Sleep(ctx, l.Warmup) // The next Sleep reports the cancellation.
	start, before := time.Now(), writes.Load()
	err := cluster.Sleep(ctx, l.Duration)
	perSecond := float64(writes.Load()-before) / time.Since(start).Seconds()
	isOver.Store(true)
	callers.Wait()
	return StoreResult{PerSecond: perSecond, Writes: int(writes.Load())}, cmp.Or(err, cmp.Or(errs...))
}

// AppliedChanges returns Database.Applied of a node of Store or StoreByHand.
func AppliedChanges(ctx context.Context, n *cluster.Node) (count int, err error) {
	err = n.Do(ctx, http.MethodGet, cluster.KV, "/applied", nil, &count)
	return count, err
}

type storeWrite struct{ Key, Value string }

func databaseSystem(name string) cluster.System {
	run := func(ctx context.Context) error {
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		var attachErr error
		options := clusterkit.Options{Storage: clusterkit.StorageVolatile}
		err := serve(ctx, options, func(ck *clusterkit.ClusterKit) http.Handler {
			database := NewDatabase(name)
			var write WriteFunc
			if write, attachErr = database.Attach(ck, func() {}); attachErr != nil {
				stop()
			}
			return databaseHandler(database, write)
		})
		return errors.Join(attachErr, err)
	}
	return embedded(cluster.System{Name: name, Durability: "memory of 3 nodes", Serve: run},
		func(context.Context, *cluster.Cluster) (cluster.Client, error) {
			return nil, fmt.Errorf("system %s has no client: use the subcommand store", name)
		})
}

func databaseHandler(database Database, write WriteFunc) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/load", serveJSON(func(ctx context.Context, l StoreLoad) (any, error) { return l.run(ctx, write) }))
	mux.Handle("/set", serveJSON(func(ctx context.Context, w storeWrite) (any, error) {
		return nil, write(ctx, w.Key, w.Value)
	}))
	mux.HandleFunc("/applied", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(database.Applied()) // The client detects a short body.
	})
	return mux
}
