package main

import (
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
)

// All nodes enforce one limit per client, and the bucket drains over time.
func TestLimiter_SharesLimitAcrossNodes(t *testing.T) {
	t.Parallel()
	const burst = 5
	cluster := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) http.Handler {
		return newHandler(ck, burst, time.Hour)
	})
	var requests sync.WaitGroup
	var allowed atomic.Int64
	for i := range 40 {
		requests.Go(func() {
			response := nodetest.Send(t, cluster.App(i%3), "POST /ann")
			retryAfter, _ := strconv.Atoi(response.Header().Get("Retry-After"))
			if response.Code == 204 {
				allowed.Add(1)
			} else if response.Code != 429 || retryAfter < 3500 || retryAfter > 3600 {
				t.Errorf("got %d with Retry-After %d, want 429 with about an hour", response.Code, retryAfter)
			}
		})
	}
	requests.Wait()
	if allowed.Load() != burst {
		t.Errorf("%d requests were allowed, want %d", allowed.Load(), burst)
	}
	nodetest.Expect(t, cluster.App(0), "POST /bob", 204)
	cluster.AdvanceTime(time.Hour)
	nodetest.Expect(t, cluster.App(1), "POST /ann", 204)
	nodetest.Expect(t, cluster.App(2), "POST /ann", 429)
}
