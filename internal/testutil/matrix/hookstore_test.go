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
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// recordsDir is the subdirectory of DataDir in which a durable hookStore keeps one file for each key.
	recordsDir = "records"
	// storeProtocol names the streams between the stores.
	storeProtocol = "records"
	// copyDuration is how long the copy of a partition takes, so that events can happen in the middle of one.
	copyDuration = 100 * time.Millisecond
	// attemptLimit is how long a caller waits for one node, and retryPause how long it waits before the next attempt.
	attemptLimit = 2 * time.Second
	retryPause   = 50 * time.Millisecond
)

// hookStore is a set of keys that uses only hooks. It follows docs/own-storage.md literally: a learner replaces
// its data with that of the primary, and a node without a role deletes the partition.
type hookStore struct {
	node *clusterkit.ClusterKit
	// dir is "" if the store is volatile.
	dir string

	mu sync.Mutex
	// records has the stamp of each key. Stamp.Partition is the key's current partition.
	records map[string]clusterkit.Stamp
}

func declareVolatileStore(p process) app { return newHookStore(p, "") }

func declareDurableStore(p process) app {
	s := newHookStore(p, filepath.Join(p.dataDir, recordsDir))
	s.load()
	p.node.OnPosition(s.position)
	return s
}

func newHookStore(p process, dir string) *hookStore {
	s := &hookStore{node: p.node, dir: dir, records: make(map[string]clusterkit.Stamp)}
	p.node.OnTransition(s.transition)
	if p.release != smallerRelease {
		p.node.OnSplit(s.split)
	}
	if p.release == largerRelease {
		p.node.RunOnPrimary("compaction", func(ctx context.Context, _ int, _ clusterkit.FencingToken) error {
			<-ctx.Done()
			return nil
		})
	}
	listener, err := p.node.ListenStream(storeProtocol)
	panicOn(err)
	go s.serve(listener)
	return s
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
	Stamp     clusterkit.Stamp
	Partition int
	Version   uint64
}

type response struct {
	Err     string
	Found   bool
	Records map[string]clusterkit.Stamp
}

func (s *hookStore) call(ctx context.Context, key string) error {
	_, err := s.askPrimary(ctx, request{Op: "write", Key: key})
	return err
}

func (s *hookStore) has(ctx context.Context, key string) (bool, error) {
	result, err := s.askPrimary(ctx, request{Op: "read", Key: key})
	return result.Found, err
}

// askPrimary sends a request to the primary of its key, and retries until ctx is done.
func (s *hookStore) askPrimary(ctx context.Context, r request) (response, error) {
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

func (s *hookStore) send(ctx context.Context, nodeID string, r request) (result response, err error) {
	stream, err := s.node.DialStream(ctx, nodeID, storeProtocol)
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
func (s *hookStore) serve(listener net.Listener) {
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
			result, err := s.handle(ctx, r)
			if err != nil {
				result.Err = err.Error()
			}
			_ = json.NewEncoder(stream).Encode(result) // The sender retries.
		}()
	}
}

func (s *hookStore) handle(ctx context.Context, r request) (result response, err error) {
	switch r.Op {
	case "write":
		err = s.node.Write(ctx, r.Key, func(ctx context.Context, o clusterkit.Ownership) error {
			s.put(r.Key, o.Stamp)
			return o.Replicate(ctx, func(ctx context.Context, n clusterkit.Node) error {
				_, err := s.send(ctx, n.ID, request{Op: "replicate", Key: r.Key, Stamp: o.Stamp})
				return err
			})
		})
	case "read":
		err = s.node.Read(ctx, r.Key, func(*clusterkit.Partition) error {
			result.Found = s.contains(r.Key)
			return nil
		})
	case "replicate":
		err = s.node.ApplyReplicated(ctx, r.Stamp, func() error {
			s.put(r.Key, r.Stamp)
			return nil
		})
	case "copy":
		err = s.node.ServeCopy(ctx, r.Partition, r.Version, func() error {
			result.Records = s.partition(r.Partition)
			return nil
		})
	}
	return result, err
}

// transition is the OnTransition hook.
func (s *hookStore) transition(ctx context.Context, t clusterkit.Transition) error {
	switch t.After {
	case clusterkit.RoleLearner:
		return s.copyPartition(ctx, t)
	case clusterkit.RoleNone:
		for key := range s.partition(t.Partition) {
			s.remove(key)
		}
	}
	return nil
}

// copyPartition replaces the local records of a partition with those of the primary.
func (s *hookStore) copyPartition(ctx context.Context, t clusterkit.Transition) error {
	if t.Primary == nil {
		return errors.New("the partition has no primary to copy from")
	}
	attempt, cancel := context.WithTimeout(ctx, attemptLimit)
	defer cancel()
	copied, err := s.send(attempt, t.Primary.ID, request{Op: "copy", Partition: t.Partition, Version: t.Version})
	if err != nil {
		return err
	}
	if !wakeup.Sleep(ctx, copyDuration) {
		return ctx.Err()
	}
	for key, stamp := range s.partition(t.Partition) {
		// A record of the current epoch has come from this primary, perhaps after the copy.
		if _, kept := copied.Records[key]; !kept && stamp.Epoch < t.Epoch {
			s.remove(key)
		}
	}
	for key, stamp := range copied.Records {
		s.put(key, stamp)
	}
	return nil
}

// split is the OnSplit hook.
func (s *hookStore) split(_ context.Context, split clusterkit.Split) error {
	for key, stamp := range s.partition(split.From) {
		if split.Moves(key) {
			stamp.Partition = split.Into
			s.remove(key)
			s.put(key, stamp)
		}
	}
	return nil
}

// position is the OnPosition hook.
func (s *hookStore) position(partition int) (epoch, sequence uint64) {
	var last clusterkit.Stamp
	for _, stamp := range s.partition(partition) {
		if stamp.After(last) {
			last = stamp
		}
	}
	return last.Epoch, last.Sequence
}

func (s *hookStore) contains(key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, found := s.records[key]
	return found
}

// partition returns a copy of the records of a partition.
func (s *hookStore) partition(index int) map[string]clusterkit.Stamp {
	s.mu.Lock()
	defer s.mu.Unlock()
	records := maps.Clone(s.records)
	maps.DeleteFunc(records, func(_ string, stamp clusterkit.Stamp) bool { return stamp.Partition != index })
	return records
}

// put stores a record, unless the store has the same or a newer one.
func (s *hookStore) put(key string, stamp clusterkit.Stamp) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if old, found := s.records[key]; found && !stamp.After(old) {
		return
	}
	s.records[key] = stamp
	if s.writesFiles() {
		data, err := json.Marshal(stamp)
		panicOn(errors.Join(err, os.WriteFile(filepath.Join(s.dir, key), data, 0o600)))
	}
}

func (s *hookStore) remove(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, found := s.records[key]; found && s.writesFiles() {
		panicOn(os.Remove(filepath.Join(s.dir, key)))
	}
	delete(s.records, key)
}

// writesFiles is false after the node has stopped, because the goroutines of a real process would have ended too.
func (s *hookStore) writesFiles() bool {
	select {
	case <-s.node.Done():
		return false
	default:
		return s.dir != ""
	}
}

// load reads the files of an earlier process.
func (s *hookStore) load() {
	panicOn(os.MkdirAll(s.dir, 0o700))
	dir := os.DirFS(s.dir)
	files, err := fs.ReadDir(dir, ".")
	panicOn(err)
	for _, file := range files {
		var stamp clusterkit.Stamp
		data, err := fs.ReadFile(dir, file.Name())
		panicOn(errors.Join(err, json.Unmarshal(data, &stamp)))
		s.records[file.Name()] = stamp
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
			if p.Replica(nodeID(i)) != nil && !w.cluster.App(i).(*hookStore).contains(key) {
				w.fatalf("the replica of %s on %s lacks the acknowledged key %s", p.ID, nodeID(i), key)
			}
		}
	}
}
