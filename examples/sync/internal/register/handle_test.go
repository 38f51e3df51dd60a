package register

import (
	"errors"
	"log/slog"
	"math"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/examples/sync/internal/store"
)

// soleMember is the only member of partition 0 in these tests.
var soleMember = Member{Node: "a", Store: "s"}

// newSoleReplica returns the replica of soleMember on a real store.
func newSoleReplica(t *testing.T) *Replica {
	t.Helper()
	s, err := store.Open(t.TempDir(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	r := NewReplica(soleMember, pebbleStorage{s})
	t.Cleanup(func() {
		r.Close()
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	if err := r.Adopt(map[int]Config{0: {Number: 1, Old: []Member{soleMember}}}); err != nil {
		t.Fatal(err)
	}
	return r
}

// fixedConfig is a ConfigCache that never changes.
type fixedConfig struct {
	nodeConfigs
	config Config
}

func (f fixedConfig) Config(int) Config { return f.config }

// newSoleCoordinator returns a Coordinator that reaches r by RPC.
func newSoleCoordinator(t *testing.T, r *Replica) *Coordinator {
	t.Helper()
	peers, _ := newTestPeers(t, r.HandleClient)
	return NewCoordinator(fixedConfig{config: r.Config(0)}, peers)
}

// Clients choose the versions of their records. No choice may block later writes.
func TestWrite_SucceedsAfterForgedVersion(t *testing.T) {
	t.Parallel()
	r := newSoleReplica(t)
	c := newSoleCoordinator(t, r)
	for _, tc := range []struct {
		epoch uint64
		want  Status
	}{{math.MaxUint64, StatusFailed}, {uint64(time.Now().UnixMicro()), StatusOK}} {
		forged := store.Record{
			Key: "k", Value: []byte("forged"),
			Version: store.Version{Epoch: tc.epoch, Sequence: math.MaxUint64, Writer: math.MaxUint64},
		}
		if got := r.HandleClient(&Request{Op: OpPut, ConfigNumber: 1, Record: forged}); got.Status != tc.want {
			t.Errorf("put of version %v = %+v, want %v", forged.Version, got, tc.want)
		}
		if err := c.Write(t.Context(), 0, "k", []byte("next"), false); err != nil {
			t.Fatal(err)
		}
		if got, _, err := c.Read(t.Context(), 0, "k"); string(got) != "next" || err != nil {
			t.Errorf("after version %v: Read = %q, %v, want the next write", forged.Version, got, err)
		}
	}
}

func TestHandleClient_RejectsStateTransfer(t *testing.T) {
	t.Parallel()
	r := newSoleReplica(t)
	for op, allowed := range map[Op]bool{
		OpGet: true, OpPut: true, OpConfig: true, OpDigest: false, OpFetch: false, OpSynced: false,
	} {
		q := &Request{Op: op, ConfigNumber: 1, Record: store.Record{Key: "k", Version: store.Version{Epoch: 1}}}
		if got := r.Handle(q); got.Status == StatusFailed {
			t.Errorf("op %d from a node = %+v", op, got)
		}
		if got := r.HandleClient(q); (got.Status != StatusFailed) != allowed {
			t.Errorf("op %d from a client = %+v, want allowed = %t", op, got, allowed)
		}
	}
}

func TestHandle_RejectsMalformedRequests(t *testing.T) {
	t.Parallel()
	r := newSoleReplica(t)
	for name, q := range map[string]Request{
		"no operation":       {},
		"unknown operation":  {Op: OpSynced + 1},
		"negative partition": {Op: OpGet, Partition: -1},
		"huge partition":     {Op: OpGet, Partition: math.MaxInt32},
		"foreign record":     {Op: OpPut, Record: store.Record{Partition: 1}},
		"tombstone value":    {Op: OpPut, Record: store.Record{Deleted: true, Value: []byte("v")}},
	} {
		q.ConfigNumber = 1
		if got := r.Handle(&q); got.Status != StatusFailed {
			t.Errorf("%s: Handle = %+v, want StatusFailed", name, got)
		}
	}
}

func TestRead_BriefOmitsLargeValues(t *testing.T) {
	t.Parallel()
	c := newSoleCoordinator(t, newSoleReplica(t))
	for _, size := range []int{0, kvapi.LargeValue, kvapi.LargeValue + 1} {
		if err := c.Write(t.Context(), 0, "k", make([]byte, size), false); err != nil {
			t.Fatal(err)
		}
		if v, found, err := c.Read(t.Context(), 0, "k"); len(v) != size || !found || err != nil {
			t.Errorf("Read of %d bytes = %d bytes, %t, %v", size, len(v), found, err)
		}
		v, _, err := c.Read(kvapi.WithSizeLimit(t.Context()), 0, "k")
		if size <= kvapi.LargeValue && (len(v) != size || err != nil) {
			t.Errorf("size-limited Read of %d bytes = %d bytes, %v", size, len(v), err)
		}
		if size > kvapi.LargeValue && !errors.Is(err, kvapi.TooLong(size)) {
			t.Errorf("size-limited Read of %d bytes: error = %v, want TooLong", size, err)
		}
	}
}

// lazyStorage holds one record, which becomes durable only when a writer waits for it. It yields
// the CPU often, so that concurrent requests interleave.
type lazyStorage struct {
	Storage
	mu               sync.Mutex
	visible, durable uint64 // Version.Epoch of the record
}

func (s *lazyStorage) Get(int, string) (store.Record, bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return store.Record{Version: store.Version{Epoch: s.visible}}, true, nil
}

func (s *lazyStorage) Apply(r store.Record) (Waiter, error) {
	yield()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.visible = max(s.visible, r.Version.Epoch)
	return lazyCommit{s, s.visible}, nil
}

type lazyCommit struct {
	storage *lazyStorage
	epoch   uint64
}

func (c lazyCommit) Wait() error {
	yield()
	c.storage.mu.Lock()
	defer c.storage.mu.Unlock()
	c.storage.durable = max(c.storage.durable, c.epoch)
	return nil
}

func yield() {
	for range rand.IntN(20) {
		runtime.Gosched()
	}
}

func TestHandle_GetReturnsOnlyDurableRecords(t *testing.T) {
	t.Parallel()
	r := newSoleReplica(t)
	storage := &lazyStorage{}
	r.storage = storage
	for epoch := uint64(1); epoch < 20000 && !t.Failed(); epoch += 2 {
		var requests sync.WaitGroup
		for i := range uint64(2) {
			requests.Go(func() {
				yield()
				record := store.Record{Version: store.Version{Epoch: epoch + i}}
				r.Handle(&Request{Op: OpPut, ConfigNumber: 1, Record: record})
			})
			requests.Go(func() {
				yield()
				got := r.Handle(&Request{Op: OpGet, ConfigNumber: 1}).Record.Version.Epoch
				storage.mu.Lock()
				defer storage.mu.Unlock()
				if got > storage.durable {
					t.Errorf("get returned version %d, but only %d is durable", got, storage.durable)
				}
			})
		}
		requests.Wait()
	}
}
