package matrix

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	ckstore "github.com/skshohagmiah/clusterkit/store"
)

const (
	// bookmarkKey is the record that has the bookmark. It belongs to noPartition.
	bookmarkKey = "bookmark"
	noPartition = -1
	// commitDuration is how long Apply takes, so that concurrent changes form batches.
	commitDuration = time.Millisecond
	// backendReplicaLimit is how long package store waits for a follower.
	backendReplicaLimit = 5 * time.Second
)

// backendStore is a recordStore that package store replicates. It is a Backend and a Bookmarker. Unlike a hookStore, it
// stores whatever it gets, so only the package keeps the changes in order, and rejects those of former primaries.
type backendStore struct {
	*recordStore
	replicated *ckstore.Store
	// hangs makes Apply, Save, Load and Drop wait.
	hangs atomic.Bool
	// changing has the partitions for which Apply, Load, Drop or Split runs.
	changing sync.Map
}

// splittingBackend is the backend of all releases except for the smaller one.
type splittingBackend struct{ *backendStore }

func declareDurableBackend(p process) app {
	return newBackendStore(p, filepath.Join(p.dataDir, recordsDir))
}

func declareVolatileBackend(p process) app { return newBackendStore(p, "") }

func newBackendStore(p process, dir string) *backendStore {
	s := &backendStore{recordStore: newRecordStore(p, dir)}
	var declared ckstore.Backend = splittingBackend{s}
	if p.release == smallerRelease {
		declared = s
	}
	var err error
	s.replicated, err = ckstore.New(p.node, declared, ckstore.Options{HistoryBytes: 1 << 20})
	panicOn(err)
	s.listen(s.handleWithPackage)
	return s
}

func (s *backendStore) handleWithPackage(ctx context.Context, r request) (result response, err error) {
	if r.Op == "write" {
		return result, s.write(ctx, r.Key, r.Record.Value)
	}
	err = s.replicated.Read(ctx, r.Key, func(int) (err error) {
		result.Value, err = s.read(r.Key)
		return err
	})
	return result, checked(s.t, err)
}

// write stores a draft before the value, so that a replica which changes their order ends with the wrong one. A late
// attempt of the same call writes no draft over the value.
func (s *backendStore) write(ctx context.Context, key, value string) error {
	err := s.replicated.Update(ctx, key, func(context.Context, int) ([]byte, error) {
		stored, err := s.read(key)
		if stored != value {
			stored = "draft"
		}
		return []byte(stored), err
	})
	if checked(s.t, err) != nil {
		return err
	}
	return checked(s.t, s.replicated.Write(ctx, key, []byte(value)))
}

// read fails without a bookmark, as the documentation of Bookmarker advises.
func (s *backendStore) read(key string) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, found := s.records[bookmarkKey]; !found {
		return "", errors.New("the store has no bookmark")
	}
	return s.records[key].Value, s.ping()
}

// beginChange checks that no other method changes a partition until the result is called.
func (s *backendStore) beginChange(method string, partition int) (end func()) {
	if other, isRunning := s.changing.LoadOrStore(partition, method); isRunning {
		s.t.Errorf("%s and %s overlap in partition %d on %s", other, method, partition, s.node.GetMyNodeID())
	}
	return func() { s.changing.Delete(partition) }
}

// work lets the duration of a method pass. It fails if the store is down by then.
func (s *backendStore) work(ctx context.Context, duration time.Duration) error {
	for s.hangs.Load() {
		if !wakeup.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
	if !wakeup.Sleep(ctx, duration) {
		return ctx.Err()
	}
	return s.ping()
}

func (s *backendStore) Apply(ctx context.Context, changes []ckstore.Change) error {
	partitions := make(map[int]bool)
	for _, c := range changes {
		partitions[c.Partition] = true
	}
	for partition := range partitions {
		defer s.beginChange("Apply", partition)()
	}
	if err := s.work(ctx, commitDuration); err != nil {
		return err
	}
	for _, c := range changes {
		if err := s.admit(string(c.Data)); err != nil {
			return err
		}
		s.set(c.Key, record{Value: string(c.Data), Partition: c.Partition})
	}
	return nil
}

// Save is no snapshot: it lists the keys first, and reads their values later.
func (s *backendStore) Save(ctx context.Context, partition int, to io.Writer) error {
	keys := s.partition(partition)
	if err := s.work(ctx, fastCopy/2); err != nil {
		return err
	}
	values := make(map[string]string)
	for key := range keys {
		values[key], _ = s.get(key)
	}
	return json.NewEncoder(to).Encode(values)
}

// Load is not atomic, so a crash can leave the partition empty.
func (s *backendStore) Load(ctx context.Context, partition int, from io.Reader) error {
	defer s.beginChange("Load", partition)()
	var values map[string]string
	if err := errors.Join(s.ping(), json.NewDecoder(from).Decode(&values)); err != nil {
		return err
	}
	s.removePartition(partition)
	if err := s.work(ctx, fastCopy/2); err != nil {
		return err
	}
	for key, value := range values {
		s.set(key, record{Value: value, Partition: partition})
	}
	return nil
}

func (s *backendStore) Drop(ctx context.Context, partition int) error {
	defer s.beginChange("Drop", partition)()
	if err := s.work(ctx, commitDuration); err != nil {
		return err
	}
	s.removePartition(partition)
	return nil
}

func (s splittingBackend) Split(ctx context.Context, split clusterkit.Split) error {
	defer s.beginChange("Split", split.From)()
	defer s.beginChange("Split", split.Into)()
	return s.moveKeys(ctx, split)
}

func (s *backendStore) Bookmark(context.Context) (string, error) {
	if err := s.ping(); err != nil && !s.foolsProbe.Load() {
		return "", err
	}
	bookmark, _ := s.get(bookmarkKey)
	return bookmark, nil
}

func (s *backendStore) SwapBookmark(_ context.Context, old, next string) error {
	if err := s.ping(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.records[bookmarkKey].Value == old {
		s.setLocked(bookmarkKey, record{Value: next, Partition: noPartition})
	}
	return nil
}

// compareBackends is compareStores, and also checks that each node has dropped the partitions that it has given up.
func compareBackends(w *world) {
	compareStores(w)
	w.await("only replicas have data", callLimit, func() error {
		for _, p := range w.topology().Partitions {
			for _, i := range w.cluster.Running() {
				if left := w.recordStore(i).partition(p.Index); len(left) > 0 && p.Replica(nodeID(i)) == nil {
					return fmt.Errorf("%s has %d keys of %s", nodeID(i), len(left), p.ID)
				}
			}
		}
		return nil
	})
}
