// Command limiter is a cluster-wide rate limiter that uses one leaky bucket per client.
// By default a client may send a burst of ten requests, and then one per second.
//
// It shows Table.Update with KeyState.Clock and KeyState.SetTTL. To run it:
//
//	go build
//	./limiter -id node-1 -http 127.0.0.1:8080 -limiter 127.0.0.1:9080 &
//	./limiter -id node-2 -http 127.0.0.1:8081 -limiter 127.0.0.1:9081 -join 127.0.0.1:8080 &
//	curl -i -X POST localhost:9080/ann # 204 if ann is within the limit, otherwise 429
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"math"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

var errBucketFull = errors.New("the bucket is full")

// limiter has one bucket per client. A bucket drains at a constant rate. Each request adds
// to it, and a request that would overflow it is rejected.
type limiter struct {
	buckets  *replica.Table[time.Duration] // when each bucket will be empty, measured by KeyState.Clock
	burst    int                           // capacity of a bucket, in requests
	interval time.Duration                 // time for one request to drain
}

func main() {
	id := flag.String("id", "node-1", "unique ID of this node")
	httpAddr := flag.String("http", "127.0.0.1:8080", "address of the ClusterKit HTTP API")
	addr := flag.String("limiter", "127.0.0.1:9080", "address of the rate limiter")
	join := flag.String("join", "", "-http address of any member; empty for the first node")
	burst := flag.Int("burst", 10, "requests allowed in a burst; use the same value on all nodes")
	every := flag.Duration("every", time.Second, "interval between requests at the sustained rate")
	flag.Parse()

	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: *id, HTTPAddr: *httpAddr, JoinAddr: *join, DataDir: "data-" + *id,
	})
	if err != nil {
		log.Fatal(err)
	}
	server := &http.Server{Addr: *addr, Handler: newHandler(ck, *burst, *every), ReadHeaderTimeout: 5 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, server); err != nil {
		log.Fatal(err)
	}
}

// newHandler declares the bucket table. Call it before the node starts.
func newHandler(ck *clusterkit.ClusterKit, burst int, interval time.Duration) http.Handler {
	l := limiter{buckets: replica.New[time.Duration](ck, "limits", replica.Options{}), burst: burst, interval: interval}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /{client}", l.serveRequest)
	return mux
}

// serveRequest counts one request of a client, unless the client is over its limit.
func (l limiter) serveRequest(w http.ResponseWriter, r *http.Request) {
	var excess time.Duration
	client := r.PathValue("client")
	_, err := l.buckets.Update(r.Context(), client, func(emptyAt *time.Duration, state *replica.KeyState) error {
		level := max(*emptyAt-state.Clock, 0) + l.interval
		excess = level - time.Duration(l.burst)*l.interval
		if excess > 0 {
			return errBucketFull // an error aborts the update
		}
		*emptyAt = state.Clock + level
		state.SetTTL(level) // an empty bucket needs no storage
		return nil
	})
	switch {
	case errors.Is(err, errBucketFull):
		w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(excess.Seconds()))))
		http.Error(w, "rate limit exceeded", http.StatusTooManyRequests)
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		w.WriteHeader(http.StatusNoContent)
	}
}
