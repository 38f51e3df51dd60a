// Command bbolt is a sharded and replicated key-value store with a bbolt file on each node. README.md explains it.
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
	"syscall"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
	"github.com/skshohagmiah/clusterkit/workload"
)

const maxValueBytes = 64 << 10

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		return err
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		return err
	}
	kv, err := open(ck, cmp.Or(os.Getenv("DB_FILE"), ck.GetMyNodeID()+".db"))
	if err != nil {
		return err
	}
	defer kv.Close()

	mux := http.NewServeMux()
	mux.Handle("GET /{key}", workload.Route(ck, "get", keyOf, http.HandlerFunc(kv.serveRead)))
	mux.Handle("PUT /{key}", workload.Route(ck, "put", keyOf, http.HandlerFunc(kv.serveWrite)))
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	addr := cmp.Or(os.Getenv("APP_ADDR"), "127.0.0.1:9080")
	return ck.Run(ctx, &http.Server{Addr: addr, Handler: mux, ReadHeaderTimeout: 5 * time.Second})
}

// database is the file of one node, and its replication.
type database struct {
	*bolt.DB
	replicated *store.Store
}

func open(ck *clusterkit.ClusterKit, path string) (*database, error) {
	// Whenever the file outgrows its memory map, writers wait for all readers, including a long Save.
	db, err := bolt.Open(path, 0o600, &bolt.Options{InitialMmapSize: 1 << 30, Timeout: time.Second})
	if err != nil {
		return nil, err
	}
	replicated, err := store.New(ck, backend{db}, store.Options{})
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return &database{DB: db, replicated: replicated}, nil
}

// set stores a value. An empty one deletes the key.
func (d *database) set(ctx context.Context, key, value string) error {
	return d.replicated.Write(ctx, key, []byte(value))
}

func (d *database) get(ctx context.Context, key string) (value string, found bool, err error) {
	err = d.replicated.Read(ctx, key, func(partition int) error {
		value = ""
		return withRows(d.View, partition, func(rows *bolt.Bucket) error {
			value = string(rows.Get([]byte(key)))
			return nil
		})
	})
	return value, value != "", err
}

func keyOf(r *http.Request) string { return r.PathValue("key") }

func (d *database) serveRead(w http.ResponseWriter, r *http.Request) {
	switch value, found, err := d.get(r.Context(), keyOf(r)); {
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	case !found:
		http.NotFound(w, r)
	default:
		w.Header().Set("Content-Type", "application/octet-stream")
		_, _ = io.WriteString(w, value) //#nosec G705 -- the response is not HTML
	}
}

// serveWrite reports a failed write with 502, because a route's 503 promises that nothing was done.
func (d *database) serveWrite(w http.ResponseWriter, r *http.Request) {
	value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxValueBytes))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	} else if err := d.set(r.Context(), keyOf(r), string(value)); err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
	}
}
