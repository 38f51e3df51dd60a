package store_test

import (
	"fmt"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/sync/internal/store"
)

func openPebble(t testing.TB, dir string) *store.Store {
	t.Helper()
	s, err := store.Open(dir, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func newTempStore(t testing.TB) *store.Store {
	t.Helper()
	s := openPebble(t, t.TempDir())
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

func apply(t testing.TB, s *store.Store, records ...store.Record) {
	t.Helper()
	var commits []store.Commit
	for _, r := range records {
		c, err := s.Apply(r)
		if err != nil {
			t.Fatal(err)
		}
		commits = append(commits, c)
	}
	for _, c := range commits {
		if err := c.Wait(); err != nil {
			t.Fatal(err)
		}
	}
}

// dumpPartition returns the formatted records of a partition by key.
func dumpPartition(t testing.TB, s *store.Store, partition int) map[string]string {
	t.Helper()
	out := make(map[string]string)
	page, err := s.Page(partition, "", math.MaxInt)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range page {
		whole, ok, err := s.Get(partition, r.Key)
		if err != nil || !ok || whole.Version != r.Version || whole.Deleted != r.Deleted {
			t.Fatalf("Get = %+v, %v, %v; want the version that Page returned in %+v", whole, ok, err, r)
		}
		out[r.Key] = formatRecord(whole)
	}
	return out
}

func formatRecord(r store.Record) string {
	if r.Deleted {
		return r.Version.String() + " deleted"
	}
	return r.Version.String() + " " + string(r.Value)
}

func record(partition int, key string, epoch, sequence uint64, value string) store.Record {
	r := store.Record{Partition: partition, Key: key, Version: store.Version{Epoch: epoch, Sequence: sequence}}
	r.Deleted = value == ""
	if !r.Deleted {
		r.Value = []byte(value)
	}
	return r
}

func TestApply_NewestWinsInAnyOrder(t *testing.T) {
	t.Parallel()
	s := newTempStore(t)
	records := []store.Record{
		record(1, "a", 1, 1, "one"), record(1, "a", 1, 2, ""), record(1, "a", 1, 3, "three"),
		record(1, "b", 1, 9, "old epoch"), record(1, "b", 2, 1, ""),
		record(2, "a", 1, 1, "another partition"),
	}
	want := map[string]string{"a": "1.3 three", "b": "2.1 deleted"}
	for range 20 {
		rand.Shuffle(len(records), func(i, k int) { records[i], records[k] = records[k], records[i] })
		cut := rand.IntN(len(records))
		apply(t, s, records[:cut]...)
		apply(t, s, records[cut:]...)
		apply(t, s, records...) // Apply is idempotent
		if got := dumpPartition(t, s, 1); !maps.Equal(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
		if err := s.Drop(1); err != nil {
			t.Fatal(err)
		}
	}
	if got := dumpPartition(t, s, 2); len(got) != 1 {
		t.Errorf("dropping a partition touched another: %v", got)
	}
}

func TestCommit_SurvivesReopen(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := openPebble(t, dir)
	var wg sync.WaitGroup
	for w := range 8 {
		wg.Go(func() {
			for i := range 50 {
				apply(t, s, record(w, fmt.Sprint(i), 1, uint64(i+1), "v"))
			}
		})
	}
	wg.Wait()
	if err := s.Bind("cluster-a"); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = openPebble(t, dir)
	defer func() { _ = s.Close() }()
	for w := range 8 {
		if keys, tombstones, err := s.Count(w); keys != 50 || tombstones != 0 || err != nil {
			t.Errorf("partition %d: %d keys, %d tombstones, %v", w, keys, tombstones, err)
		}
	}
	if err := s.Bind("cluster-a"); err != nil {
		t.Error(err)
	}
	if err := s.Bind("cluster-b"); err == nil {
		t.Error("Bind to a second cluster: got nil, want an error")
	}
	if s.DiskBytes() == 0 {
		t.Error("DiskBytes = 0, want more")
	}
}

func TestGet(t *testing.T) {
	t.Parallel()
	s := newTempStore(t)
	apply(t, s, record(0, "key", 1, 1, "value"), record(0, "gone", 1, 2, ""))
	r, ok, err := s.Get(0, "key")
	if !ok || err != nil || formatRecord(r) != "1.1 value" {
		t.Errorf("got %v %v %v", formatRecord(r), ok, err)
	}
	r, ok, err = s.Get(0, "gone")
	if !ok || err != nil || !r.Deleted {
		t.Errorf("a tombstone: got %v %v %v", r, ok, err)
	}
	if _, ok, err = s.Get(1, "key"); ok || err != nil {
		t.Errorf("another partition: got %v %v", ok, err)
	}
}

// The store compacts overwritten records even though its compaction scheduler does not poll.
func TestStore_CompactsWithoutPolling(t *testing.T) {
	t.Parallel()
	s := newTempStore(t)
	const passes, keys, size = 12, 4000, 1200 // each pass overwrites all keys and fills a memtable
	random := rand.NewChaCha8([32]byte{})
	value := make([]byte, size)
	for pass := range passes {
		batch := make([]store.Record, 0, keys)
		for k := range keys {
			_, _ = random.Read(value) // never fails
			batch = append(batch, record(1, fmt.Sprintf("key-%05d", k), 1, uint64(pass*keys+k+1), string(value)))
		}
		apply(t, s, batch...)
	}
	if got := len(dumpPartition(t, s, 1)); got != keys {
		t.Errorf("got %d keys, want %d", got, keys)
	}
	for began := time.Now(); s.DiskBytes() > passes/2*keys*size; {
		if time.Since(began) > 20*time.Second {
			t.Fatalf("%d bytes on disk after writing %d bytes %d times", s.DiskBytes(), keys*size, passes)
		}
		<-time.After(10 * time.Millisecond)
	}
}
