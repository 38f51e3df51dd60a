// Command cache puts a sharded cache in front of a slow report. If 100 requests on any nodes ask for the same report,
// one node computes it once, and keeps it for a minute.
//
// It shows package cache, and StorageNone. To run it:
//
//	go build
//	NODE_ID=node-1 DATA_DIR=data/1 HTTP_ADDR=127.0.0.1:8080 ./cache &
//	NODE_ID=node-2 DATA_DIR=data/2 HTTP_ADDR=127.0.0.1:8081 APP_ADDR=127.0.0.1:9081 JOIN_ADDR=127.0.0.1:8080 ./cache &
//	curl localhost:9080/reports/sales           # takes a second
//	curl localhost:9081/reports/sales           # returns the same report immediately
//	curl -X DELETE localhost:9081/reports/sales # invalidates it; do this after its data has changed
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/cache"
)

func main() {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	options.Storage = clusterkit.StorageNone // Any node can compute a lost report again.
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		log.Fatal(err)
	}
	addr := cmp.Or(os.Getenv("APP_ADDR"), "127.0.0.1:9080")
	server := &http.Server{Addr: addr, Handler: newHandler(ck), ReadHeaderTimeout: 5 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, server); err != nil {
		log.Fatal(err)
	}
}

// computeReport takes the place of a slow database query.
func computeReport(ctx context.Context, name string) (string, error) {
	select {
	case <-time.After(time.Second):
		return fmt.Sprintf("Report %q as of %s", name, time.Now().Format(time.TimeOnly)), nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// newHandler declares the cache. Call it before the node starts.
func newHandler(ck *clusterkit.ClusterKit) http.Handler {
	reports := cache.New(ck, "reports", cache.Options{MaxBytes: 64 << 20, TTL: time.Minute}, computeReport)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /reports/{name}", func(w http.ResponseWriter, r *http.Request) {
		report, err := reports.Get(r.Context(), r.PathValue("name"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprintln(w, report) //#nosec G705 -- the response is plain text
	})
	mux.HandleFunc("DELETE /reports/{name}", func(w http.ResponseWriter, r *http.Request) {
		if err := reports.Invalidate(r.Context(), r.PathValue("name")); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	return mux
}
