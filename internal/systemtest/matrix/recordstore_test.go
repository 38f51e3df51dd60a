package matrix

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/workload"
)

const (
	// recordsDir is the subdirectory of DataDir in which a durable recordStore keeps one file for each key.
	recordsDir = "records"
	// storeProtocol names the streams between the stores.
	storeProtocol = "records"
	// fastCopy is the least time that the copy of a partition takes, so that events can happen in the middle of one.
	fastCopy = 100 * time.Millisecond
	// attemptLimit is how long a caller waits for one node, and retryPause how long it waits before the next attempt.
	attemptLimit = 2 * time.Second
	retryPause   = 50 * time.Millisecond
)

var errFirewall = errors.New("a firewall rejects the connection")

// recordStore is a key-value store that a program brings, with its clients and its faults. A hookStore replicates it
// by hand, and a backendStore leaves that to package store.
type recordStore struct {
	t    *testing.T
	node *clusterkit.ClusterKit
	// dir is "" if the store is volatile.
	dir string
	// handle answers a request on this node.
	handle func(context.Context, request) (response, error)
	// isDown makes the store refuse all calls, like a server next to the node that has stopped.
	isDown atomic.Bool
	// foolsProbe lets the bookmark of a backendStore be read although the store is down, as on a full disk.
	foolsProbe atomic.Bool
	// refusedValue makes the store fail the writes of one value.
	refusedValue atomic.Pointer[string]
	// cannotDial is a firewall that blocks the connections that this store opens, but not those that it accepts.
	cannotDial atomic.Bool
	// latency is the time.Duration for which the requests of other stores wait.
	latency atomic.Int64

	mu      sync.Mutex
	records map[string]record
}

// record is the value of a key. Partition is the key's current partition. Epoch and Sequence order the writes
// of a hookStore.
type record struct {
	Value           string
	Partition       int
	Epoch, Sequence uint64
}

func newRecordStore(p process, dir string) *recordStore {
	s := &recordStore{t: p.t, node: p.node, dir: dir, records: make(map[string]record)}
	if dir != "" {
		s.load()
	}
	if p.release == largerRelease {
		workload.RunOnPrimary(p.node, "compaction", func(ctx context.Context, _ int, _ clusterkit.FencingToken) error {
			<-ctx.Done()
			return nil
		})
	}
	return s
}

// recordApp is an app that embeds a recordStore.
type recordApp interface{ base() *recordStore }

func (s *recordStore) base() *recordStore { return s }

func (w *world) recordStore(node int) *recordStore { return w.cluster.App(node).(recordApp).base() }

// listen passes the requests of this node and of the others to handle.
func (s *recordStore) listen(handle func(context.Context, request) (response, error)) {
	s.handle = handle
	listener, err := s.node.Streams().Listen(storeProtocol)
	panicOn(err)
	go s.serve(listener)
}

// panicOn ends the test after an error of its own set-up or files.
func panicOn(err error) {
	if err != nil {
		panic(err)
	}
}

// request is a message to another store. Op selects the fields that it uses.
type request struct {
	Op        string
	Key       string
	Record    record
	Partition int
	Version   uint64
}

// isFromStore is false for the requests of clients, which take another path through the network.
func (r request) isFromStore() bool { return r.Op == "replicate" || r.Op == "copy" }

type response struct {
	Err     string
	Value   string
	Records map[string]record
}

func (s *recordStore) call(ctx context.Context, key string) error {
	_, err := s.askPrimary(ctx, request{Op: "write", Key: key, Record: record{Value: key}})
	return withoutOutcome(err) // It is that of the last attempt.
}

func (s *recordStore) has(ctx context.Context, key string) (bool, error) {
	result, err := s.askPrimary(ctx, request{Op: "read", Key: key})
	return result.Value == key, err
}

// askPrimary sends a request to the primary of its key, and retries until ctx is done.
func (s *recordStore) askPrimary(ctx context.Context, r request) (response, error) {
	for {
		attempt, cancel := context.WithTimeout(ctx, attemptLimit)
		result, err := s.handle(attempt, r)
		if other, ok := errors.AsType[*clusterkit.NotPrimaryError](err); ok && other.Primary != nil {
			result, err = s.send(attempt, other.Primary.ID, r)
		}
		cancel()
		if err == nil || !wakeup.Sleep(ctx, retryPause) {
			return result, err
		}
	}
}

func (s *recordStore) send(ctx context.Context, nodeID string, r request) (result response, err error) {
	if s.cannotDial.Load() && r.isFromStore() {
		return result, errFirewall
	}
	stream, err := s.node.Streams().Dial(ctx, nodeID, storeProtocol)
	if err != nil {
		return result, err
	}
	defer func() { _ = stream.Close() }()
	defer context.AfterFunc(ctx, func() { _ = stream.Close() })()
	if err := json.NewEncoder(stream).Encode(r); err != nil {
		return result, err
	}
	if err := json.NewDecoder(stream).Decode(&result); err != nil || result.Err == "" {
		return result, err
	}
	return result, errors.New(result.Err)
}

// serve answers one request on each stream, until the node stops.
func (s *recordStore) serve(listener net.Listener) {
	for {
		stream, err := listener.Accept()
		if err != nil {
			return
		}
		go func() {
			defer func() { _ = stream.Close() }()
			ctx, cancel := context.WithTimeout(context.Background(), attemptLimit)
			defer cancel()
			defer context.AfterFunc(ctx, func() { _ = stream.Close() })()
			var r request
			if json.NewDecoder(stream).Decode(&r) != nil {
				return
			}
			if r.isFromStore() && !wakeup.Sleep(ctx, time.Duration(s.latency.Load())) {
				return
			}
			result, err := s.handle(ctx, r)
			if err != nil {
				result.Err = err.Error()
			}
			_ = json.NewEncoder(stream).Encode(result) // The sender retries.
		}()
	}
}

func (s *recordStore) ping() error {
	if s.isDown.Load() {
		return errors.New("the store refuses connections")
	}
	return nil
}

// admit returns nil if the store can write a value.
func (s *recordStore) admit(value string) error {
	if refused := s.refusedValue.Load(); refused != nil && *refused == value {
		return errors.New("the store has failed to write the value")
	}
	return s.ping()
}

// moveKeys splits a partition.
func (s *recordStore) moveKeys(_ context.Context, split clusterkit.Split) error {
	for key, r := range s.partition(split.From) {
		if split.Moves(key) {
			r.Partition = split.Into
			s.set(key, r)
		}
	}
	return nil
}

func (s *recordStore) get(key string) (value string, found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, found := s.records[key]
	return r.Value, found
}

// partition returns a copy of the records of a partition.
func (s *recordStore) partition(index int) map[string]record {
	s.mu.Lock()
	defer s.mu.Unlock()
	records := maps.Clone(s.records)
	maps.DeleteFunc(records, func(_ string, r record) bool { return r.Partition != index })
	return records
}

func (s *recordStore) set(key string, r record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setLocked(key, r)
}

func (s *recordStore) setLocked(key string, r record) {
	s.records[key] = r
	if s.writesFiles() {
		data, err := json.Marshal(r)
		panicOn(errors.Join(err, os.WriteFile(filepath.Join(s.dir, key), data, 0o600)))
	}
}

func (s *recordStore) removePartition(index int) {
	for key := range s.partition(index) {
		s.remove(key)
	}
}

func (s *recordStore) remove(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, found := s.records[key]; found && s.writesFiles() {
		panicOn(os.Remove(filepath.Join(s.dir, key)))
	}
	delete(s.records, key)
}

// writesFiles is false after the node has stopped, because the goroutines of a real process would have ended too.
func (s *recordStore) writesFiles() bool {
	select {
	case <-s.node.Done():
		return false
	default:
		return s.dir != ""
	}
}

// load reads the files of an earlier process.
func (s *recordStore) load() {
	panicOn(os.MkdirAll(s.dir, 0o700))
	dir := os.DirFS(s.dir)
	files, err := fs.ReadDir(dir, ".")
	panicOn(err)
	for _, file := range files {
		var r record
		data, err := fs.ReadFile(dir, file.Name())
		panicOn(errors.Join(err, json.Unmarshal(data, &r)))
		s.records[file.Name()] = r
	}
}

// compareStores checks that every replica has every acknowledged write. The replicas may differ in writes that
// have failed, as docs/own-storage.md says.
func compareStores(w *world) {
	node := w.cluster.Node(w.anyNode())
	for _, key := range w.ledger.keys() {
		p, err := node.GetPartition(key)
		w.must("find a partition", err)
		for _, i := range w.cluster.Running() {
			if value, _ := w.recordStore(i).get(key); value != key && p.Replica(nodeID(i)) != nil {
				w.fatalf("the replica of %s on %s lacks the acknowledged key %s: it has %q",
					p.ID, nodeID(i), key, value)
			}
		}
	}
}
