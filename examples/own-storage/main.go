// Command own-storage is an in-memory key-value store that does its own storage and
// replication. ClusterKit tells each node which partitions it owns and when to copy them.
// Any node accepts any request and forwards it to the key's primary.
//
// It shows Write, Read, OnTransition and OnSplit. To run it:
//
//	go build
//	./own-storage -id node-1 -http 127.0.0.1:8080 -kv 127.0.0.1:9080 &
//	./own-storage -id node-2 -http 127.0.0.1:8081 -kv 127.0.0.1:9081 -join 127.0.0.1:8080 &
//	curl -X POST localhost:9080/set/color/blue
//	curl localhost:9081/get/color
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// record is a key, its value, and the stamp of the write. The record with the latest stamp wins.
type record struct {
	Key, Value string
	Stamp      clusterkit.Stamp
}

type store struct {
	ck   *clusterkit.ClusterKit
	mu   sync.Mutex
	data map[int]map[string]record // by partition and key
}

func main() {
	id := flag.String("id", "node-1", "unique ID of this node")
	httpAddr := flag.String("http", "127.0.0.1:8080", "address of the ClusterKit HTTP API")
	addr := flag.String("kv", "127.0.0.1:9080", "address of the store")
	join := flag.String("join", "", "-http address of any member; empty for the first node")
	flag.Parse()

	s, err := newStore(clusterkit.Options{NodeID: *id, HTTPAddr: *httpAddr, JoinAddr: *join, DataDir: "data-" + *id})
	if err != nil {
		log.Fatal(err)
	}
	server := &http.Server{Addr: *addr, Handler: s.routes(), ReadHeaderTimeout: 5 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := s.ck.Run(ctx, server); err != nil {
		log.Fatal(err)
	}
}

// newStore creates a store and its node, and registers the hooks. It does not start the node.
func newStore(o clusterkit.Options) (*store, error) {
	s := &store{data: make(map[int]map[string]record)}
	// A restart loses the data, so a restarted node must copy its partitions again.
	o.Volatile = true
	ck, err := clusterkit.NewClusterKit(o)
	if err != nil {
		return nil, err
	}
	s.ck = ck
	ck.OnTransition(func(ctx context.Context, t clusterkit.Transition) error {
		switch t.After {
		case clusterkit.RoleLearner:
			// Returning nil marks this replica in-sync. After an error, ClusterKit calls the hook again.
			return s.copyPartition(ctx, t)
		case clusterkit.RoleNone:
			s.mu.Lock()
			defer s.mu.Unlock()
			delete(s.data, t.Partition)
		}
		return nil
	})
	ck.OnSplit(s.splitPartition)

	// Other nodes reach these handlers at Node.IP.
	peers := http.NewServeMux()
	peers.HandleFunc("POST /replicate", s.replicate)
	peers.HandleFunc("GET /copy/{partition}/{version}", s.serveCopy)
	ck.Mount(peers)
	return s, nil
}

// routes returns the handler for clients. It runs each request on the primary of its key.
func (s *store) routes() http.Handler {
	keyOf := func(r *http.Request) string { return r.PathValue("key") }
	mux := http.NewServeMux()
	mux.Handle("POST /set/{key}/{value}", s.ck.Route("set", keyOf, http.HandlerFunc(s.set)))
	mux.Handle("GET /get/{key}", s.ck.Route("get", keyOf, http.HandlerFunc(s.get)))
	return mux
}

// set writes a key on the primary and replicates it before responding.
func (s *store) set(w http.ResponseWriter, r *http.Request) {
	key, value := r.PathValue("key"), r.PathValue("value")
	err := s.ck.Write(r.Context(), key, func(ctx context.Context, o clusterkit.Ownership) error {
		rec := record{Key: key, Value: value, Stamp: o.Stamp}
		s.put(rec)
		return o.Replicate(ctx, func(ctx context.Context, n clusterkit.Node) error {
			return call(ctx, n, "POST", "/replicate", rec, nil)
		})
	})
	respond(w, "", err)
}

// get reads a key on the primary.
func (s *store) get(w http.ResponseWriter, r *http.Request) {
	var rec record
	err := s.ck.Read(r.Context(), r.PathValue("key"), func(p *clusterkit.Partition) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		rec = s.data[p.Index][r.PathValue("key")]
		return nil
	})
	respond(w, rec.Value, err)
}

// replicate stores a record sent by the partition's primary. ApplyReplicated rejects a former primary.
func (s *store) replicate(w http.ResponseWriter, r *http.Request) {
	var rec record
	err := json.NewDecoder(r.Body).Decode(&rec)
	if err == nil {
		err = s.ck.ApplyReplicated(r.Context(), rec.Stamp, func() error {
			s.put(rec)
			return nil
		})
	}
	respond(w, "", err)
}

// put stores rec unless the store has a later record for the key.
func (s *store) put(rec record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.data[rec.Stamp.Partition]
	if p == nil {
		p = make(map[string]record)
		s.data[rec.Stamp.Partition] = p
	}
	if old, ok := p[rec.Key]; !ok || rec.Stamp.After(old.Stamp) {
		p[rec.Key] = rec
	}
}

// serveCopy sends all records of a partition to a node that runs copyPartition.
func (s *store) serveCopy(w http.ResponseWriter, r *http.Request) {
	partition, partitionErr := strconv.Atoi(r.PathValue("partition"))
	version, versionErr := strconv.ParseUint(r.PathValue("version"), 10, 64)
	if partitionErr != nil || versionErr != nil {
		http.Error(w, "invalid partition or version: use integers", http.StatusBadRequest)
		return
	}
	var records []record
	err := s.ck.ServeCopy(r.Context(), partition, version, func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, rec := range s.data[partition] {
			records = append(records, rec)
		}
		return nil
	})
	body, _ := json.Marshal(records) // strings and integers always encode
	respond(w, string(body), err)
}

// copyPartition fetches a partition from its primary.
func (s *store) copyPartition(ctx context.Context, t clusterkit.Transition) error {
	if t.Primary == nil {
		return errors.New("the partition has no primary to copy from")
	}
	var records []record
	err := call(ctx, *t.Primary, "GET", fmt.Sprintf("/copy/%d/%d", t.Partition, t.Version), nil, &records)
	for _, rec := range records {
		s.put(rec)
	}
	return err
}

// splitPartition moves records into the new child partition. ClusterKit blocks writes until it returns.
func (s *store) splitPartition(_ context.Context, split clusterkit.Split) error {
	s.mu.Lock()
	var moved []record
	for key, rec := range s.data[split.From] {
		if split.Moves(key) {
			delete(s.data[split.From], key)
			rec.Stamp.Partition = split.Into
			moved = append(moved, rec)
		}
	}
	s.mu.Unlock()
	for _, rec := range moved {
		s.put(rec)
	}
	return nil
}

// respond writes text or err.
func respond(w http.ResponseWriter, text string, err error) {
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable) // the client should retry
		return
	}
	// Prevent browsers from interpreting a value as HTML.
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprint(w, text)
}

// call sends body as JSON to the store on node n. It decodes the response into result unless that is nil.
func call(ctx context.Context, n clusterkit.Node, method, path string, body, result any) error {
	data, err := json.Marshal(body)
	if err != nil {
		return err
	}
	r, err := http.NewRequestWithContext(ctx, method, "http://"+n.IP+path, bytes.NewReader(data))
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	if result == nil {
		return nil
	}
	return json.NewDecoder(resp.Body).Decode(result)
}
