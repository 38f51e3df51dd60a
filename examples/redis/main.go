// Command redis shards and replicates keys over Redis servers, one alongside each node. README.md explains it.
package main

import (
	"cmp"
	"context"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// maxValueBytes keeps the pages of a copy small.
const maxValueBytes = 64 << 10

func main() {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	options.Services = map[string]string{"redis": os.Getenv("REDIS_ADDR")}
	options.StoreUsesWrite = true
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		log.Fatal(err)
	}
	s, err := newStore(ck, options.Services)
	if err != nil {
		log.Fatal(err)
	}
	go s.watch(context.Background())

	mux := http.NewServeMux()
	mux.Handle("GET /{key}", ck.Route("get", keyOf, http.HandlerFunc(s.get)))
	mux.Handle("PUT /{key}", ck.Route("put", keyOf, http.HandlerFunc(s.put)))
	mux.Handle("DELETE /{key}", ck.Route("delete", keyOf, http.HandlerFunc(s.delete)))
	addr := cmp.Or(os.Getenv("KV_ADDR"), "127.0.0.1:9080")

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, &http.Server{Addr: addr, Handler: mux, ReadHeaderTimeout: 5 * time.Second}); err != nil {
		log.Fatal(err)
	}
}

func keyOf(r *http.Request) string { return r.PathValue("key") }

func (s *store) get(w http.ResponseWriter, r *http.Request) {
	value, found, err := s.read(r.Context(), keyOf(r))
	switch {
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	case !found:
		http.NotFound(w, r)
	default:
		w.Header().Set("Content-Type", "application/octet-stream")
		_, _ = io.WriteString(w, value) //#nosec G705 -- the response is not HTML
	}
}

// put and delete report a failed write with 502, because a route's 503 promises that nothing was done.
func (s *store) put(w http.ResponseWriter, r *http.Request) {
	value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxValueBytes))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	partition, err := s.ck.GetPartition(keyOf(r))
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	if err := s.checkRoom(r.Context(), partition); err != nil {
		http.Error(w, err.Error(), http.StatusInsufficientStorage)
		return
	}
	if err := s.write(r.Context(), keyOf(r), valueMark+string(value)); err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
	}
}

func (s *store) delete(w http.ResponseWriter, r *http.Request) {
	if err := s.write(r.Context(), keyOf(r), tombstone); err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
	}
}
