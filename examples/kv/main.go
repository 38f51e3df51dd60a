// Command kv is a sharded, replicated key-value store whose storage engine is a Go map.
// It keeps every acknowledged write through joins, restarts and crashes, and has no replication code.
//
// It shows the commands and queries of package statemachine. docs/state-machines.md explains them. To run it:
//
//	go build
//	NODE_ID=node-1 DATA_DIR=data/1 HTTP_ADDR=127.0.0.1:8080 ./kv &
//	NODE_ID=node-2 DATA_DIR=data/2 HTTP_ADDR=127.0.0.1:8081 APP_ADDR=127.0.0.1:9081 JOIN_ADDR=127.0.0.1:8080 ./kv &
//	curl -X PUT -d blue localhost:9080/color
//	curl localhost:9081/color # blue
//	curl -X DELETE localhost:9081/color
package main

import (
	"cmp"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"io/fs"
	"log"
	"maps"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// DistributedKV is one partition of the store. It needs no lock, because ClusterKit calls one method at a time.
type DistributedKV struct {
	Store map[string]string
	Last  uint64 // the index of the last command
}

// Change is a command. It sets or deletes a key.
type Change struct {
	Value  []byte
	Delete bool
}

// Apply runs on every replica, with the same commands in the same order. Its result says whether the key existed.
func (kv *DistributedKV) Apply(command statemachine.Command[Change]) (existed bool, err error) {
	_, existed = kv.Store[command.Key]
	if command.Value.Delete {
		delete(kv.Store, command.Key)
	} else {
		kv.Store[command.Key] = string(command.Value.Value)
	}
	kv.Last = command.Index
	return existed, nil
}

func (kv *DistributedKV) Applied() (uint64, error) { return kv.Last, nil }
func (kv *DistributedKV) Close() error             { return nil }

// Snapshot clones the state while commands wait. The function that it returns writes the clone while they continue.
func (kv *DistributedKV) Snapshot() func(dir string) error {
	clone := DistributedKV{Store: maps.Clone(kv.Store), Last: kv.Last}
	return func(dir string) error {
		file, err := os.Create(filepath.Join(dir, "kv.gob"))
		if err != nil {
			return err
		}
		return errors.Join(gob.NewEncoder(file).Encode(clone), file.Close())
	}
}

// openKV loads a snapshot. The directory of a new partition is empty.
func openKV(dir string) (*DistributedKV, error) {
	kv := &DistributedKV{Store: map[string]string{}}
	file, err := os.Open(filepath.Join(dir, "kv.gob"))
	if errors.Is(err, fs.ErrNotExist) {
		return kv, nil
	} else if err != nil {
		return nil, err
	}
	return kv, errors.Join(gob.NewDecoder(file).Decode(kv), file.Close())
}

// Prune is optional. It lets "clusterkit split" divide a partition.
func (kv *DistributedKV) Prune(keep func(key string) bool) error {
	maps.DeleteFunc(kv.Store, func(key, _ string) bool { return !keep(key) })
	return nil
}

// Checksum lets ClusterKit compare the replicas, and halt the rollout of a build that changes the data.
func (kv *DistributedKV) Checksum() (uint64, error) {
	hash := fnv.New64a()
	_, err := fmt.Fprintf(hash, "%q", kv.Store) // Package fmt sorts the keys.
	return hash.Sum64(), err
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
	addr := cmp.Or(os.Getenv("APP_ADDR"), "127.0.0.1:9080")
	server := &http.Server{Addr: addr, Handler: newHandler(ck), ReadHeaderTimeout: 5 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, server); err != nil {
		log.Fatal(err)
	}
}

// maxValueBytes keeps a command well below its limit of 1 MiB.
const maxValueBytes = 512 << 10

// service serves the store over HTTP.
type service struct {
	stores *statemachine.Set[*DistributedKV, Change, bool]
	lookup *statemachine.Query[struct{}, []byte]
}

// newHandler declares the state machine. Call it before the node starts.
func newHandler(ck *clusterkit.ClusterKit) http.Handler {
	stores := statemachine.New(ck, "kv", openKV)
	s := service{stores: stores, lookup: statemachine.NewQuery(stores, "lookup", lookup)}
	mux := http.NewServeMux()
	mux.HandleFunc("PUT /{key}", s.put)
	mux.HandleFunc("DELETE /{key}", s.delete)
	mux.HandleFunc("GET /{key}", s.get)
	return mux
}

// put runs on any node, because Propose finds the primary by itself.
func (s service) put(w http.ResponseWriter, r *http.Request) {
	value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxValueBytes))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if _, err := s.stores.Propose(r.Context(), r.PathValue("key"), Change{Value: value}); err != nil {
		fail(w, err)
	}
}

func (s service) delete(w http.ResponseWriter, r *http.Request) {
	key := r.PathValue("key")
	existed, err := s.stores.Propose(r.Context(), key, Change{Delete: true}, statemachine.WithFreesSpace())
	if err != nil {
		fail(w, err)
	} else if !existed {
		http.NotFound(w, r)
	}
}

// lookup is a query. It runs on the key's primary, between two commands.
func lookup(_ context.Context, kv *DistributedKV, key string, _ struct{}) ([]byte, error) {
	value, exists := kv.Store[key]
	if !exists {
		return nil, replica.ErrNotFound
	}
	return []byte(value), nil
}

func (s service) get(w http.ResponseWriter, r *http.Request) {
	value, err := s.lookup.Ask(r.Context(), r.PathValue("key"), struct{}{})
	switch {
	case errors.Is(err, replica.ErrNotFound):
		http.NotFound(w, r)
	case err != nil:
		fail(w, err)
	default:
		w.Header().Set("Content-Type", "application/octet-stream")
		_, _ = w.Write(value) //#nosec G705 -- the response is not HTML
	}
}

// fail tells the client whether its request was wrong, or whether it can try again.
func fail(w http.ResponseWriter, err error) {
	status := http.StatusServiceUnavailable
	if errors.Is(err, replica.ErrInvalid) || errors.Is(err, replica.ErrTooLarge) {
		status = http.StatusBadRequest
	}
	http.Error(w, err.Error(), status)
}
