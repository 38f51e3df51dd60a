// Command postgres shards and replicates keys over PostgreSQL servers, one alongside each node. See README.md.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
	"github.com/skshohagmiah/clusterkit/workload"
)

// maxValueBytes is well below store.MaxChangeBytes.
const maxValueBytes = 1 << 20

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		return err
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		return err
	}
	db, err := openDatabase(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return fmt.Errorf("cannot use the database at DATABASE_URL: %w", err)
	}
	defer db.close()
	replicated, err := store.New(ck, db, store.Options{})
	if err != nil {
		return err
	}

	s := &service{db: db, store: replicated}
	mux := http.NewServeMux()
	mux.Handle("GET /{key}", workload.Route(ck, "get", keyOf, http.HandlerFunc(s.get)))
	mux.Handle("PUT /{key}", workload.Route(ck, "put", keyOf, http.HandlerFunc(s.put)))
	mux.Handle("DELETE /{key}", workload.Route(ck, "delete", keyOf, http.HandlerFunc(s.delete)))
	addr := cmp.Or(os.Getenv("KV_ADDR"), "127.0.0.1:9080")
	return ck.Run(ctx, &http.Server{Addr: addr, Handler: mux, ReadHeaderTimeout: 5 * time.Second})
}

func keyOf(r *http.Request) string { return r.PathValue("key") }

// service handles the requests that Route has brought to the primary of their key.
type service struct {
	db    *database
	store *store.Store
}

func (s *service) get(w http.ResponseWriter, r *http.Request) {
	var value []byte
	err := s.store.Read(r.Context(), keyOf(r), func(partition int) (err error) {
		value, err = s.db.get(r.Context(), partition, keyOf(r))
		return err
	})
	switch {
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	case value == nil:
		http.NotFound(w, r)
	default:
		w.Header().Set("Content-Type", "application/octet-stream")
		_, _ = w.Write(value) //#nosec G705 -- the response is not HTML
	}
}

func (s *service) put(w http.ResponseWriter, r *http.Request) {
	value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxValueBytes))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s.write(w, r, append([]byte(setPrefix), value...))
}

func (s *service) delete(w http.ResponseWriter, r *http.Request) { s.write(w, r, nil) }

func (s *service) write(w http.ResponseWriter, r *http.Request, change []byte) {
	switch err := s.store.Write(r.Context(), keyOf(r), change); {
	case errors.Is(err, clusterkit.ErrInvalid):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case err != nil: // Some replicas may have the change, and a route's 503 would promise that nothing was done.
		http.Error(w, err.Error(), http.StatusBadGateway)
	}
}
