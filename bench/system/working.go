package system

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"sync"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/replica/lock"
)

// Working runs a job in each partition. Its nodes serve these paths on their KV ports:
//   - /jobs lists the numbers of the node's running jobs. Each start of a job has a new number.
//   - /id?key=K responds from the primary of K.
//   - /stream?key=K sends its header from the primary of K, and stays open until its handler is canceled.
//   - /request?key=K does the same without sending anything, so it is an ordinary request.
//   - /lock?key=K takes a lock, sends its header, and stays open while it holds the lock.
var Working = embedded(cluster.System{
	Name: "working", Durability: "none",
	Serve: func(ctx context.Context) error { return serve(ctx, clusterkit.Options{}, declareWork) },
}, func(context.Context, *cluster.Cluster) (cluster.Client, error) {
	return nil, errors.New("the system working stores no keys: use it only with the subcommand bystanders")
})

func declareWork(ck *clusterkit.ClusterKit) http.Handler {
	var mu sync.Mutex
	running := make(map[int]bool)
	runs := 0
	ck.RunOnPrimary("work", func(ctx context.Context, _ int, _ clusterkit.FencingToken) error {
		mu.Lock()
		runs++
		number := runs
		running[number] = true
		mu.Unlock()
		<-ctx.Done()
		mu.Lock()
		defer mu.Unlock()
		delete(running, number)
		return nil
	})
	mux := http.NewServeMux()
	mux.HandleFunc("/jobs", func(w http.ResponseWriter, _ *http.Request) {
		mu.Lock()
		numbers := slices.Collect(maps.Keys(running))
		mu.Unlock()
		_ = json.NewEncoder(w).Encode(numbers) // The client reports a broken connection.
	})

	keyOf := func(r *http.Request) string { return r.URL.Query().Get("key") }
	mux.Handle("/", ck.Route("work", keyOf, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/id":
			_, _ = io.WriteString(w, ck.GetMyNodeID())
			return
		case "/stream":
			_ = http.NewResponseController(w).Flush()
		}
		<-r.Context().Done()
	})))

	locks := lock.New(ck, lockTableName)
	mux.HandleFunc("/lock", func(w http.ResponseWriter, r *http.Request) {
		held, err := locks.Lock(r.Context(), keyOf(r))
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_ = http.NewResponseController(w).Flush()
		select {
		case <-held.Context().Done():
		case <-r.Context().Done():
		}
		_ = held.Unlock(context.WithoutCancel(r.Context())) // The client has already seen the outcome.
	})
	return mux
}
