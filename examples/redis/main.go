// Command redis shards and replicates keys over Redis servers, one alongside each node. README.md explains it.
package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
	"github.com/skshohagmiah/clusterkit/workload"
)

const (
	maxValueBytes = 64 << 10 // keeps the pages of a copy small
	valueMark     = "="      // precedes each value, so that an empty one differs from a delete
)

// service handles the requests of clients on the primary of their key.
type service struct {
	ck    *clusterkit.ClusterKit
	redis *backend
	store *store.Store
}

func main() {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		log.Fatal(err)
	}
	s := &service{ck: ck, redis: newBackend(ck.GetMyNodeID(), os.Getenv("REDIS_ADDR"))}
	s.store, err = store.New(ck, s.redis, store.Options{})
	if err != nil {
		log.Fatal(err)
	}
	go s.reportFull(context.Background())

	mux := http.NewServeMux()
	mux.Handle("GET /{key}", workload.Route(ck, "get", keyOf, http.HandlerFunc(s.get)))
	mux.Handle("PUT /{key}", workload.Route(ck, "put", keyOf, http.HandlerFunc(s.put)))
	mux.Handle("DELETE /{key}", workload.Route(ck, "delete", keyOf, http.HandlerFunc(s.delete)))
	addr := cmp.Or(os.Getenv("KV_ADDR"), "127.0.0.1:9080")

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, &http.Server{Addr: addr, Handler: mux, ReadHeaderTimeout: 5 * time.Second}); err != nil {
		log.Fatal(err)
	}
}

func keyOf(r *http.Request) string { return r.PathValue("key") }

func (s *service) get(w http.ResponseWriter, r *http.Request) {
	var data string
	err := s.store.Read(r.Context(), keyOf(r), func(partition int) (err error) {
		data, err = s.redis.read(r.Context(), partition, keyOf(r))
		return err
	})
	value, found := strings.CutPrefix(data, valueMark)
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
func (s *service) put(w http.ResponseWriter, r *http.Request) {
	value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxValueBytes))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	err = s.store.Update(r.Context(), keyOf(r), func(ctx context.Context, partition int) ([]byte, error) {
		return append([]byte(valueMark), value...), s.checkRoom(ctx, partition)
	})
	if errors.Is(err, errFull) {
		http.Error(w, err.Error(), http.StatusInsufficientStorage)
	} else if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
	}
}

func (s *service) delete(w http.ResponseWriter, r *http.Request) {
	if err := s.store.Write(r.Context(), keyOf(r), nil); err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
	}
}
