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
)

const (
	// recordsDir is the subdirectory of DataDir in which a durable hookStore keeps one file for each key.
	recordsDir = "records"
	// storeProtocol names the streams between the stores.
	storeProtocol = "records"
	// fastCopy is the least time that the copy of a partition takes, so that events can happen in the middle of one.
	fastCopy = 100 * time.Millisecond
	// promotionDuration gives a request the chance to overtake the promotion of the store.
	promotionDuration = 10 * time.Millisecond
	// replicaLimit is how long a primary waits for a replica to store a write.
	replicaLimit = time.Second
	// attemptLimit is how long a caller waits for one node, and retryPause how long it waits before the next attempt.
	attemptLimit = 2 * time.Second
	retryPause   = 50 * time.Millisecond
)

// hookStore is a key-value store whose program follows the rules of docs/own-storage.md. The primary stores a
// write, and calls Replicate. A replica rejects former primaries by their epochs. A learner replaces its data with
// that of the primary, and a node without a role deletes the partition.
type hookStore struct {
	t    *testing.T
	node *clusterkit.ClusterKit
	// dir is "" if the store is volatile.
	dir string
	// copyDuration is the least time that the copy of a partition takes.
	copyDuration time.Duration
	copies       *copies
	delay        atomic.Pointer[hookDelay]
	// lastSequence counts the writes of this process. A restarted primary has a new epoch, so it may start at 0.
	lastSequence atomic.Uint64
	// isDown makes the store refuse all calls, like a server next to the node that has stopped.
	isDown atomic.Bool
	// cannotDial is a firewall that blocks the connections that this store opens, but not those that it accepts.
	cannotDial atomic.Bool
	// latency is the time.Duration for which the requests of other stores wait. They end after attemptLimit.
	latency atomic.Int64

	mu      sync.Mutex
	records map[string]record
	// highestEpochs has the highest epoch that this node has stored for each partition.
	highestEpochs map[int]uint64
	// promotions has the epoch in which the hook has last promoted the store, for each partition.
	promotions map[int]uint64
}

// record is the value of a key. Partition is the key's current partition. Epoch and Sequence order the writes.
type record struct {
	Value           string
	Partition       int
	Epoch, Sequence uint64
}

func (r record) isNewerThan(other record) bool {
	return r.Epoch > other.Epoch || (r.Epoch == other.Epoch && r.Sequence > other.Sequence)
}

func declareVolatileStore(p process) app { return newHookStore(p, "", fastCopy) }

func declareDurableStore(p process) app {
	s := newHookStore(p, filepath.Join(p.dataDir, recordsDir), fastCopy)
	s.load()
	p.node.OnPosition(s.position)
	return s
}

func newHookStore(p process, dir string, copyDuration time.Duration) *hookStore {
	s := &hookStore{
		t: p.t, node: p.node, dir: dir, copyDuration: copyDuration, copies: p.copies,
		records: make(map[string]record), highestEpochs: make(map[int]uint64), promotions: make(map[int]uint64),
	}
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
	listener, err := p.node.Streams().Listen(storeProtocol)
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
	Record    record
	Partition int
	Version   uint64
}

// isFromStore is false for the requests of clients, which take another path through the network.
func (r request) isFromStore() bool { return r.Op == "replicate" || r.Op == "copy" }

type response struct {
	Err     string
	Found   bool
	Value   string
	Records map[string]record
}

func (s *hookStore) call(ctx context.Context, key string) error {
	_, err := s.askPrimary(ctx, request{Op: "write", Key: key})
	return withoutOutcome(err) // It is that of the last attempt.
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
	if s.cannotDial.Load() && r.isFromStore() {
		return result, errors.New("a firewall rejects the connection")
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

func (s *hookStore) handle(ctx context.Context, r request) (result response, err error) {
	switch r.Op {
	case "write":
		hasBegun := false
		err = s.node.Write(ctx, r.Key, func(ctx context.Context, token clusterkit.FencingToken) error {
			s.expectPromotion(token.Partition, token.Epoch)
			hasBegun = true
			return checked(s.t, s.write(ctx, token, r.Key, r.Record.Value))
		})
		if hasBegun && deniesEffect(err) {
			s.t.Errorf("the write of %s has begun, although its error denies an effect: %v", r.Key, err)
		}
	case "read":
		err = s.node.Read(ctx, r.Key, func(p *clusterkit.Partition) error {
			s.expectPromotion(p.Index, p.Epoch)
			result.Value, result.Found = s.get(r.Key)
			return s.ping()
		})
	case "replicate":
		// After a split, the wait lets OnSplit run before the first write of a new partition.
		if err = s.node.WaitVersion(ctx, r.Version); err == nil {
			err = s.putFenced(r.Key, r.Record)
		}
	case "copy":
		result.Records, err = s.serveCopy(ctx, r)
	}
	return result, checked(s.t, err)
}

// write runs on the primary. It stores the value first. A learner that Replicate omits begins its copy later, so that
// copy has the value.
func (s *hookStore) write(ctx context.Context, token clusterkit.FencingToken, key, value string) error {
	written := record{Value: value, Partition: token.Partition, Epoch: token.Epoch, Sequence: s.lastSequence.Add(1)}
	if err := s.putFenced(key, written); err != nil {
		return err
	}
	message := request{Op: "replicate", Key: key, Record: written, Version: s.node.Snapshot().Version}
	return s.node.Replicate(ctx, token, func(ctx context.Context, to clusterkit.Node) error {
		ctx, cancel := context.WithTimeout(ctx, replicaLimit)
		defer cancel()
		_, err := s.send(ctx, to.ID, message)
		return err
	})
}

// serveCopy returns the records of a partition to the learner that was added in the topology version r.Version.
// Once the primary has that version, it sends all later writes to the learner.
func (s *hookStore) serveCopy(ctx context.Context, r request) (map[string]record, error) {
	if err := s.node.WaitVersion(ctx, r.Version); err != nil {
		return nil, err
	}
	if !s.node.IsPrimary(s.node.Snapshot().Partitions[r.Partition]) {
		return nil, clusterkit.ErrNotPrimary
	}
	return s.partition(r.Partition), s.ping()
}

// transition is the OnTransition hook.
func (s *hookStore) transition(ctx context.Context, t clusterkit.Transition) error {
	if err := s.ping(); err != nil {
		return err
	}
	if err := s.awaitDelay(ctx, t.After); err != nil {
		return err
	}
	switch t.After {
	case clusterkit.RoleLearner:
		return s.copyPartition(ctx, t)
	case clusterkit.RolePrimary:
		return s.promote(ctx, t)
	case clusterkit.RoleNone:
		for key := range s.partition(t.Partition) {
			s.remove(key)
		}
	}
	return nil
}

func (s *hookStore) promote(ctx context.Context, t clusterkit.Transition) error {
	if !wakeup.Sleep(ctx, promotionDuration) {
		return ctx.Err()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.promotions[t.Partition] = t.Epoch
	return nil
}

func (s *hookStore) expectPromotion(partition int, epoch uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if last := s.promotions[partition]; last < epoch {
		s.t.Errorf("a request of epoch %d runs in partition %d on %s, whose store was last promoted in epoch %d",
			epoch, partition, s.node.GetMyNodeID(), last)
	}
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
	s.copies.delay(ctx, settleLimit)
	if !wakeup.Sleep(ctx, s.copyDuration) {
		return ctx.Err()
	}
	for key, r := range s.partition(t.Partition) {
		// A record of the current epoch has come from this primary, perhaps after the copy.
		if _, kept := copied.Records[key]; !kept && r.Epoch < t.Epoch {
			s.remove(key)
		}
	}
	for key, r := range copied.Records {
		s.put(key, r)
	}
	return s.ping()
}

func (s *hookStore) ping() error {
	if s.isDown.Load() {
		return errors.New("the store refuses connections")
	}
	return nil
}

// split is the OnSplit hook.
func (s *hookStore) split(_ context.Context, split clusterkit.Split) error {
	for key, r := range s.partition(split.From) {
		if split.Moves(key) {
			r.Partition = split.Into
			s.remove(key)
			s.put(key, r)
		}
	}
	return nil
}

// position is the OnPosition hook.
func (s *hookStore) position(partition int) (epoch, sequence uint64) {
	var last record
	for _, r := range s.partition(partition) {
		if r.isNewerThan(last) {
			last = r
		}
	}
	return last.Epoch, last.Sequence
}

func (s *hookStore) get(key string) (value string, found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, found := s.records[key]
	return r.Value, found
}

// partition returns a copy of the records of a partition.
func (s *hookStore) partition(index int) map[string]record {
	s.mu.Lock()
	defer s.mu.Unlock()
	records := maps.Clone(s.records)
	maps.DeleteFunc(records, func(_ string, r record) bool { return r.Partition != index })
	return records
}

// putFenced stores a new write, unless it comes from a former primary.
func (s *hookStore) putFenced(key string, r record) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.ping(); err != nil {
		return err
	}
	if r.Epoch < s.highestEpochs[r.Partition] {
		return clusterkit.ErrNotPrimary
	}
	s.putLocked(key, r)
	return nil
}

// put stores a record, unless the store has the same or a newer one.
func (s *hookStore) put(key string, r record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.putLocked(key, r)
}

func (s *hookStore) putLocked(key string, r record) {
	s.highestEpochs[r.Partition] = max(s.highestEpochs[r.Partition], r.Epoch)
	if old, found := s.records[key]; found && !r.isNewerThan(old) {
		return
	}
	s.records[key] = r
	if s.writesFiles() {
		data, err := json.Marshal(r)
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
		var r record
		data, err := fs.ReadFile(dir, file.Name())
		panicOn(errors.Join(err, json.Unmarshal(data, &r)))
		s.records[file.Name()] = r
		s.highestEpochs[r.Partition] = max(s.highestEpochs[r.Partition], r.Epoch)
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
			if _, found := w.cluster.App(i).(*hookStore).get(key); !found && p.Replica(nodeID(i)) != nil {
				w.fatalf("the replica of %s on %s lacks the acknowledged key %s", p.ID, nodeID(i), key)
			}
		}
	}
}
