package main

import (
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
)

// TestLimiter: two nodes together let as many through as one may have, and go on when time
// has passed. Others have buckets of their own.
func TestLimiter(t *testing.T) {
	t.Parallel()
	const burst, every = 5, 500 * time.Millisecond
	var on [2]limiter
	first := nodetest.Start(t, clusterkit.Options{}, func(ck *clusterkit.ClusterKit) {
		on[0] = declare(ck, burst, every)
	})
	nodetest.Start(t, clusterkit.Options{NodeID: "node-2", JoinAddr: first.Snapshot().Nodes[0].IP},
		func(ck *clusterkit.ClusterKit) { on[1] = declare(ck, burst, every) })
	ask := func(node int, who string) int {
		w := httptest.NewRecorder()
		on[node].routes().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), "POST", "/"+who, nil))
		if w.Code != 204 && (w.Code != 429 || w.Header().Get("Retry-After") != "1") {
			t.Errorf("%d %s, Retry-After %q", w.Code, w.Body, w.Header().Get("Retry-After"))
		}
		return w.Code
	}
	began := time.Now()
	var all sync.WaitGroup
	var let atomic.Int64
	for i := range 40 {
		all.Go(func() {
			if ask(i%2, "ann") == 204 {
				let.Add(1)
			}
		})
	}
	all.Wait()
	if most := burst + int64(time.Since(began)/every) + 1; let.Load() < burst || let.Load() > most {
		t.Errorf("%d came through, want %d to %d", let.Load(), burst, most)
	}
	if ask(0, "bob") != 204 {
		t.Error("ann has used up what bob may")
	}
	for ask(1, "ann") != 204 {
		if time.Since(began) > time.Minute {
			t.Fatal("ann is never let through again")
		}
	}
}
