package system

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/workload"
)

// StoreBlocked and StoreSlow are a map that follows docs/own-protocol.md. They differ only in what ImpairStore does.
var (
	StoreBlocked = ownStoreSystem("store-blocked", time.Hour)
	StoreSlow    = ownStoreSystem("store-slow", 600*time.Millisecond)
)

// ImpairStore makes a node of StoreBlocked or StoreSlow delay all requests from other stores. The node stays healthy,
// and can still copy from the others, as behind a firewall that drops only incoming connections.
func ImpairStore(ctx context.Context, n *cluster.Node) error {
	return n.Do(ctx, http.MethodPost, cluster.KV, "/impair", nil, nil)
}

func ownStoreSystem(name string, delay time.Duration) cluster.System {
	run := func(ctx context.Context) error {
		options := clusterkit.Options{
			Storage: clusterkit.StorageVolatile, Services: map[string]string{"store": os.Getenv("KV_ADDR")},
		}
		return serve(ctx, options, func(ck *clusterkit.ClusterKit) http.Handler { return declareOwnStore(ck, delay) })
	}
	return embedded(cluster.System{Name: name, Durability: "memory of at least 2 nodes", Serve: run},
		func(_ context.Context, c *cluster.Cluster) (cluster.Client, error) {
			return ownStoreClient{c.Nodes()}, nil
		})
}

// ownStore replicates the data of one node. It is safe for concurrent use.
type ownStore struct {
	*versionedMap
	ck    *clusterkit.ClusterKit
	peers http.Client
}

// versionedMap is the data of one node.
type versionedMap struct {
	sequence atomic.Uint64

	mu      sync.Mutex
	epochs  map[int]uint64 // the highest that each partition has seen
	records map[int]storeRecords
	merges  int // counts the accepted messages
}

func newVersionedMap() *versionedMap {
	return &versionedMap{epochs: make(map[int]uint64), records: make(map[int]storeRecords)}
}

// storeRecords has a record for each key. An empty value is a tombstone.
type storeRecords map[string]struct {
	Value   string
	Version [2]uint64 // the epoch and a counter
}

// storeMessage is the body of every request. Clients set Key and Value, and stores set the rest.
type storeMessage struct {
	Key, Value      string
	Partition       int
	Epoch, Topology uint64
	Records         storeRecords
}

func declareOwnStore(ck *clusterkit.ClusterKit, delay time.Duration) http.Handler {
	s := &ownStore{versionedMap: newVersionedMap(), ck: ck}
	s.peers.Transport = &http.Transport{MaxIdleConnsPerHost: 64}
	ck.OnTransition(s.onTransition)

	var isImpaired atomic.Bool
	delayed := func(handle storeHandler) storeHandler {
		return func(ctx context.Context, m storeMessage) (storeRecords, error) {
			if isImpaired.Load() && cluster.Sleep(ctx, delay) != nil {
				return nil, ctx.Err()
			}
			return handle(ctx, m)
		}
	}
	keyOf := func(r *http.Request) string { return r.URL.Query().Get("key") }
	mux := http.NewServeMux()
	mux.Handle("/get", workload.Route(ck, "get", keyOf, storeHandler(s.get)))
	mux.Handle("/set", workload.Route(ck, "set", keyOf, storeHandler(s.set)))
	mux.Handle("/merge", delayed(func(_ context.Context, m storeMessage) (storeRecords, error) {
		return nil, s.merge(m)
	}))
	mux.Handle("/copy", delayed(s.serveCopy))
	mux.HandleFunc("/impair", func(http.ResponseWriter, *http.Request) { isImpaired.Store(true) })
	return mux
}

func (s *ownStore) get(ctx context.Context, m storeMessage) (found storeRecords, err error) {
	err = s.ck.Read(ctx, m.Key, func(p *clusterkit.Partition) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		found = storeRecords{m.Key: s.records[p.Index][m.Key]}
		return nil
	})
	return found, err
}

func (s *ownStore) set(ctx context.Context, m storeMessage) (storeRecords, error) {
	return nil, s.ck.Write(ctx, m.Key, func(ctx context.Context, token clusterkit.FencingToken) error {
		change := storeMessage{Partition: token.Partition, Epoch: token.Epoch, Records: storeRecords{
			m.Key: {Value: m.Value, Version: [2]uint64{token.Epoch, s.sequence.Add(1)}},
		}}
		if err := s.merge(change); err != nil {
			return err
		}
		return s.ck.Replicate(ctx, token, func(ctx context.Context, to clusterkit.Node) error {
			_, err := s.call(ctx, to, "/merge", change)
			return err
		})
	})
}

// merge keeps the newer record of each key, unless the message is from a former primary.
func (s *versionedMap) merge(m storeMessage) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.Epoch < s.epochs[m.Partition] {
		return clusterkit.ErrNotPrimary
	}
	s.epochs[m.Partition] = m.Epoch
	s.merges++
	if s.records[m.Partition] == nil {
		s.records[m.Partition] = make(storeRecords)
	}
	for key, record := range m.Records {
		if old := s.records[m.Partition][key]; slices.Compare(record.Version[:], old.Version[:]) > 0 {
			s.records[m.Partition][key] = record
		}
	}
	return nil
}

func (s *ownStore) onTransition(ctx context.Context, t clusterkit.Transition) (err error) {
	switch t.After {
	case clusterkit.RoleLearner:
		if t.Primary == nil {
			return errors.New("the partition has no primary to copy from")
		}
		m := storeMessage{Partition: t.Partition, Epoch: t.Epoch, Topology: t.Version}
		if m.Records, err = s.call(ctx, *t.Primary, "/copy", m); err != nil {
			return err
		}
		return s.merge(m)
	case clusterkit.RoleNone:
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.records, t.Partition)
	}
	return nil
}

// serveCopy first waits until this node knows the learner, so that each write is in the copy or is sent to it.
func (s *ownStore) serveCopy(ctx context.Context, m storeMessage) (storeRecords, error) {
	if err := s.ck.WaitVersion(ctx, m.Topology); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ck.IsPrimary(s.ck.Snapshot().Partitions[m.Partition]) {
		return nil, clusterkit.ErrNotPrimary
	}
	return maps.Clone(s.records[m.Partition]), nil
}

// call runs a storeHandler of another node. A node without the service is reached over streams, by its ID.
func (s *ownStore) call(ctx context.Context, to clusterkit.Node, path string, m storeMessage) (storeRecords, error) {
	body, _ := json.Marshal(m) // It has only strings and integers.
	encoded, err := s.post(ctx, "http://"+cmp.Or(to.Service("store"), to.ID)+path, body)
	if err != nil {
		return nil, err
	}
	return decodeAll[storeRecords](bytes.NewReader(encoded))
}

// post returns the body of the response.
func (s *ownStore) post(ctx context.Context, target string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, target, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	response, err := s.peers.Do(request)
	if err != nil {
		return nil, err
	}
	defer func() { _ = response.Body.Close() }()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", target, response.Status)
	}
	return io.ReadAll(response.Body)
}

// storeHandler is an operation of ownStore, which it serves as JSON.
type storeHandler func(context.Context, storeMessage) (storeRecords, error)

func (handle storeHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	serveJSON(handle)(w, r)
}

// serveJSON serves a function whose request and response are JSON.
func serveJSON[In, Out any](handle func(context.Context, In) (Out, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if in, err := decodeAll[In](r.Body); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		} else if out, err := handle(r.Context(), in); err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
		} else {
			_ = json.NewEncoder(w).Encode(out) // The client detects a short body.
		}
	}
}

// decodeAll reads a body to its end. Only then does net/http reuse the connection, or notice that it has closed.
func decodeAll[T any](body io.Reader) (value T, err error) {
	encoded, err := io.ReadAll(body)
	if err == nil {
		err = json.Unmarshal(encoded, &value)
	}
	return value, err
}

// ownStoreClient sends each request to a random node. It does not retry.
type ownStoreClient struct{ HTTPClient }

func (c ownStoreClient) Get(ctx context.Context, key string) (string, error) {
	var found storeRecords
	err := c.do(ctx, http.MethodPost, "/get?key="+url.QueryEscape(key), storeMessage{Key: key}, &found)
	return found[key].Value, err
}

func (c ownStoreClient) Set(ctx context.Context, key, value string) error {
	return c.do(ctx, http.MethodPost, "/set?key="+url.QueryEscape(key), storeMessage{Key: key, Value: value}, nil)
}

func (c ownStoreClient) Delete(ctx context.Context, key string) error { return c.Set(ctx, key, "") }
