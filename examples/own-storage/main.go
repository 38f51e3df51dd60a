// A replicated key-value store in memory: any node takes any request.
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
	"net/http/httputil"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// record is a value with the stamp of its write, by which the newest one wins.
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
	id := flag.String("id", "node-1", "name of this node")
	addr := flag.String("http", "127.0.0.1:8080", "address of ClusterKit's own API")
	kv := flag.String("kv", "127.0.0.1:9080", "address of the store")
	join := flag.String("join", "", "http address of any member; the first node has none")
	flag.Parse()
	s, err := newStore(clusterkit.Options{
		NodeID: *id, HTTPAddr: *addr, JoinAddr: *join, DataDir: "data-" + *id,
		Services: map[string]string{"kv": *kv}, // tells the others where this store listens
	})
	if err != nil {
		log.Fatal(err)
	}
	pages := http.NewCrossOriginProtection() // no web site writes by the browser of somebody who reaches this
	server := http.Server{Addr: *kv, Handler: pages.Handler(s.routes()), ReadHeaderTimeout: 5 * time.Second}
	go func() { log.Fatal(server.ListenAndServe()) }()
	if err := s.ck.Start(); err != nil {
		log.Fatal(err)
	}
	<-s.ck.Done()
	log.Fatal(s.ck.Err())
}

func newStore(o clusterkit.Options) (*store, error) {
	s := &store{data: make(map[int]map[string]record)}
	o.Volatile = true // the data dies with the process, and whoever has none must not pass for complete
	ck, err := clusterkit.NewClusterKit(o)
	if err != nil {
		return nil, err
	}
	s.ck = ck
	ck.OnTransition(func(ctx context.Context, t clusterkit.Transition) error {
		switch t.After {
		case clusterkit.RoleLearner:
			return s.copyPartition(ctx, t) // nil makes this replica in-sync, an error is tried again
		case clusterkit.RoleNone:
			s.mu.Lock()
			defer s.mu.Unlock()
			delete(s.data, t.Partition)
		}
		return nil
	})
	ck.OnSplit(s.splitPartition)
	return s, nil
}

func (s *store) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /set/{key}/{value}", s.set)
	mux.HandleFunc("GET /get/{key}", s.get)
	mux.HandleFunc("POST /replicate", s.replicate)
	mux.HandleFunc("GET /copy/{partition}/{version}", s.serveCopy)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Who sent the request on may know of a newer topology: see answer.
		if version, err := strconv.ParseUint(r.Header.Get("Version"), 10, 64); err == nil {
			_ = s.ck.WaitVersion(r.Context(), version)
		}
		mux.ServeHTTP(w, r)
	})
}

func (s *store) set(w http.ResponseWriter, r *http.Request) {
	key, value := r.PathValue("key"), r.PathValue("value")
	err := s.ck.Write(r.Context(), key, func(ctx context.Context, o clusterkit.Owned) error {
		rec := record{key, value, o.Stamp}
		s.put(rec)
		return o.Replicate(ctx, func(ctx context.Context, n clusterkit.Node) error {
			return call(ctx, n, "POST", "/replicate", rec, nil)
		})
	})
	s.answer(w, r, "", err)
}

func (s *store) get(w http.ResponseWriter, r *http.Request) {
	var rec record
	err := s.ck.Read(r.Context(), r.PathValue("key"), func(p *clusterkit.Partition) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		rec = s.data[p.Index][r.PathValue("key")]
		return nil
	})
	s.answer(w, r, rec.Value, err)
}

// replicate stores what a partition's owner sends.
func (s *store) replicate(w http.ResponseWriter, r *http.Request) {
	var rec record
	err := json.NewDecoder(r.Body).Decode(&rec)
	if err == nil {
		err = s.ck.Apply(r.Context(), rec.Stamp, func() error { s.put(rec); return nil })
	}
	s.answer(w, r, "", err)
}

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

// serveCopy answers copyPartition of another node.
func (s *store) serveCopy(w http.ResponseWriter, r *http.Request) {
	partition, _ := strconv.Atoi(r.PathValue("partition"))
	version, _ := strconv.ParseUint(r.PathValue("version"), 10, 64)
	var records []record
	err := s.ck.ServeCopy(r.Context(), partition, version, func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, rec := range s.data[partition] {
			records = append(records, rec)
		}
		return nil
	})
	body, _ := json.Marshal(records)
	s.answer(w, r, string(body), err)
}

func (s *store) copyPartition(ctx context.Context, t clusterkit.Transition) error {
	if t.Primary == nil {
		return errors.New("nobody to copy from")
	}
	var records []record
	err := call(ctx, *t.Primary, "GET", fmt.Sprintf("/copy/%d/%d", t.Partition, t.Version), nil, &records)
	for _, rec := range records {
		s.put(rec)
	}
	return err
}

// splitPartition moves what belongs to the new one of two partitions, while nobody writes.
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

// answer sends the answer, or the request on to the node that can give it.
func (s *store) answer(w http.ResponseWriter, r *http.Request, text string, err error) {
	if not, ok := errors.AsType[*clusterkit.NotPrimaryError](err); ok && not.Primary != nil {
		r.Header.Set("Version", strconv.FormatUint(not.Version, 10))
		owner := &url.URL{Scheme: "http", Host: not.Primary.Service("kv")}
		httputil.NewSingleHostReverseProxy(owner).ServeHTTP(w, r)
		return
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable) // try again
		return
	}
	// Without this a browser may take a value for a page.
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprint(w, text)
}

// call asks the store of another node.
func call(ctx context.Context, n clusterkit.Node, method, path string, body, result any) error {
	data, err := json.Marshal(body)
	if err != nil {
		return err
	}
	r, err := http.NewRequestWithContext(ctx, method, "http://"+n.Service("kv")+path, bytes.NewReader(data))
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
