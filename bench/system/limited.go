package system

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/workload"
)

const (
	// LimitedCapacity is how many requests a second one node of LimitedByLoad or LimitedByCount can serve.
	LimitedCapacity = 100
	serviceTime     = time.Second / LimitedCapacity
	// maxQueueTime is how long a request may wait for its turn.
	maxQueueTime = 200 * time.Millisecond
)

// LimitedByLoad and LimitedByCount are a routed service with a fixed capacity on each node. They differ only in
// Config.BalanceBy. /route?key=K on a KV port runs on the primary of K, which responds with its ID. The status is 429
// if that node's queue is full.
//
// A request occupies its node for 10 ms, but takes no CPU time for that. Ten nodes on two cores thus reach their limits
// independently, as ten machines would. Forwarding a request takes none of the capacity.
var (
	LimitedByLoad  = limited("limited-by-load")
	LimitedByCount = withEnv(limited("limited-by-count"), "BALANCE_BY", "count")
)

func limited(name string) cluster.System {
	withoutStorage := clusterkit.Options{Storage: clusterkit.StorageNone}
	return embedded(cluster.System{
		Name: name, Durability: "none",
		Serve: func(ctx context.Context) error { return serve(ctx, withoutStorage, declareLimitedRoute) },
	}, func(context.Context, *cluster.Cluster) (cluster.Client, error) {
		return nil, errors.New("the system " + name + " stores no keys: use it only with the subcommand balance")
	})
}

func declareLimitedRoute(ck *clusterkit.ClusterKit) http.Handler {
	var queue serviceQueue
	work := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if done, ok := queue.admit(time.Now()); ok {
			time.Sleep(time.Until(done))
		} else {
			w.WriteHeader(http.StatusTooManyRequests)
		}
		_, _ = io.WriteString(w, ck.GetMyNodeID()) // The client detects a short body.
	})
	return workload.Route(ck, "work", func(r *http.Request) string { return r.URL.Query().Get("key") }, work)
}

// serviceQueue serves one request at a time, in the order of their arrival. It books each turn in advance, so a timer
// that fires late does not lower the capacity. It is safe for concurrent use.
type serviceQueue struct {
	mu     sync.Mutex
	freeAt time.Time
}

// admit returns when a request that arrives now is complete. ok is false if it would wait for more than maxQueueTime.
func (q *serviceQueue) admit(now time.Time) (done time.Time, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	wait := max(q.freeAt.Sub(now), 0)
	if wait > maxQueueTime {
		return time.Time{}, false
	}
	q.freeAt = now.Add(wait + serviceTime)
	return q.freeAt, true
}
