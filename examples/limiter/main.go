// Command limiter says how often somebody may do something, all nodes together:
//
//	go run . -id node-1 -http 127.0.0.1:8080 -limiter 127.0.0.1:9080 &
//	go run . -id node-2 -http 127.0.0.1:8081 -limiter 127.0.0.1:9081 -join 127.0.0.1:8080 &
//	curl -i -X POST localhost:9080/ann # 204: ann may, ten times at once and once a second; 429: not now
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"math"
	"net/http"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

// bucket runs dry at a steady rate. Whoever would have it overflow is refused.
type bucket struct{ Dry time.Duration } // when it will be, by the Clock

type limiter struct {
	buckets *replica.Table[bucket]
	burst   int
	every   time.Duration // one more
}

func declare(ck *clusterkit.ClusterKit, burst int, every time.Duration) limiter {
	return limiter{replica.New[bucket](ck, "limits", replica.Options{}), burst, every}
}

func main() {
	id := flag.String("id", "node-1", "name of this node")
	addr := flag.String("http", "127.0.0.1:8080", "address of ClusterKit's own API")
	listen := flag.String("limiter", "127.0.0.1:9080", "address of the limiter")
	join := flag.String("join", "", "http address of any member; the first node has none")
	burst := flag.Int("burst", 10, "how often at once; the same on all nodes")
	every := flag.Duration("every", time.Second, "and then once in this time")
	flag.Parse()
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: *id, HTTPAddr: *addr, JoinAddr: *join, DataDir: "data-" + *id,
	})
	if err != nil {
		log.Fatal(err)
	}
	l := declare(ck, *burst, *every)
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	pages := http.NewCrossOriginProtection() // no web site uses up what somebody may
	server := http.Server{Addr: *listen, Handler: pages.Handler(l.routes()), ReadHeaderTimeout: 5 * time.Second}
	log.Fatal(server.ListenAndServe())
}

func (l limiter) routes() http.Handler {
	m := http.NewServeMux()
	m.HandleFunc("POST /{who}", func(w http.ResponseWriter, r *http.Request) {
		switch wait, err := l.allow(r.Context(), r.PathValue("who")); {
		case err != nil:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		case wait > 0:
			w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(wait.Seconds()))))
			http.Error(w, "too often", http.StatusTooManyRequests)
		default:
			w.WriteHeader(http.StatusNoContent)
		}
	})
	return m
}

var errFull = errors.New("the bucket is full")

// allow counts one more, or returns how long to wait for that.
func (l limiter) allow(ctx context.Context, who string) (wait time.Duration, err error) {
	_, err = l.buckets.Update(ctx, who, func(b *bucket, tx *replica.Tx) error {
		dry := max(b.Dry, tx.Clock) + l.every
		if wait = dry - tx.Clock - time.Duration(l.burst)*l.every; wait > 0 {
			return errFull // nothing changes
		}
		b.Dry = dry
		tx.Expire(dry - tx.Clock) // a dry one is as good as none
		return nil
	})
	if errors.Is(err, errFull) {
		return wait, nil
	}
	return 0, err
}
