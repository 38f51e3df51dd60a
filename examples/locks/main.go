// Command locks is a replicated lock service. A request waits for its turn, receives a fencing token,
// and holds the lock until its response ends.
//
// It shows package lock, with the token and the context of a held lock. To run it:
//
//	go build
//	./locks -id node-1 -http 127.0.0.1:8080 -locks 127.0.0.1:9080 &
//	./locks -id node-2 -http 127.0.0.1:8081 -locks 127.0.0.1:9081 -join 127.0.0.1:8080 &
//	curl -N -X POST 'localhost:9080/locks/report?hold=10s' & # prints a token; end curl to unlock early
//	curl -N -X POST 'localhost:9081/locks/report?hold=1s'    # waits, and prints a higher token
//
// Send the token with every operation that the lock protects, and make the receiver reject
// tokens lower than the highest it has seen.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/lock"
)

func main() {
	id := flag.String("id", "node-1", "unique ID of this node")
	httpAddr := flag.String("http", "127.0.0.1:8080", "address of the ClusterKit HTTP API")
	addr := flag.String("locks", "127.0.0.1:9080", "address of the lock service")
	join := flag.String("join", "", "-http address of any member; empty for the first node")
	flag.Parse()

	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: *id, HTTPAddr: *httpAddr, JoinAddr: *join, DataDir: "data-" + *id,
	})
	if err != nil {
		log.Fatal(err)
	}
	server := &http.Server{Addr: *addr, Handler: newHandler(ck), ReadHeaderTimeout: 5 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	// A response that holds a lock is a stream. By default, a stopping node would end it after 200 ms.
	if err := ck.Run(ctx, server, clusterkit.WithStreamGracePeriod(20*time.Second)); err != nil {
		log.Fatal(err)
	}
}

// newHandler declares the lock table. Call it before the node starts.
func newHandler(ck *clusterkit.ClusterKit) http.Handler {
	locks := lock.New(ck, "lock-queues")
	mux := http.NewServeMux()
	mux.HandleFunc("POST /locks/{name}", func(w http.ResponseWriter, r *http.Request) {
		hold, err := time.ParseDuration(r.FormValue("hold"))
		if err != nil || hold <= 0 {
			http.Error(w, "missing or invalid duration: use hold=30s", http.StatusBadRequest)
			return
		}
		held, err := locks.Lock(r.Context(), r.PathValue("name"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, held.Token())             //#nosec G705 -- the token is a number
		_ = http.NewResponseController(w).Flush() // a failure also ends the request's context
		select {
		case <-time.After(hold):
		case <-r.Context().Done():
		case <-held.Context().Done():
			fmt.Fprintln(w, "lost")
			_ = http.NewResponseController(w).Flush()
		}
		if err := held.Unlock(context.WithoutCancel(r.Context())); err != nil {
			slog.Warn("unlock failed", "error", err)
		}
	})
	return mux
}
