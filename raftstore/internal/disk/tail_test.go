package disk

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// newTestIdentity returns the identity of a new DataDir.
func newTestIdentity(t *testing.T) *Identity {
	t.Helper()
	id, err := beginRun(t.TempDir(), "node-1")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = id.Close() })
	return id
}

func openTestLog(t *testing.T, id *Identity, wrap func(Backend) Backend) *Log {
	t.Helper()
	log, err := OpenLog(id, NewHealth(func(error) {}), wrap)
	if err != nil {
		t.Fatal(err)
	}
	return log
}

// failingDeleteStore simulates a crash between the update of the tail record and the deletion of the entries.
type failingDeleteStore struct{ Backend }

func (failingDeleteStore) DeleteRange(uint64, uint64) error { return errors.New("simulated crash") }

func makeEntries(from, to uint64) (out []*raft.Log) {
	for i := from; i <= to; i++ {
		out = append(out, &raft.Log{Index: i, Term: 1, Type: raft.LogNoop, Data: []byte("x")})
	}
	return out
}

func TestTail_CompletesInterruptedTruncation(t *testing.T) {
	t.Parallel()
	for from, wantLast := range map[uint64]uint64{6: 5, 3: 0} { // The log has the entries 3 to 9.
		id := newTestIdentity(t)
		l := openTestLog(t, id, func(s Backend) Backend { return failingDeleteStore{s} })
		if err := l.StoreLogs(makeEntries(3, 9)); err != nil {
			t.Fatal(err)
		}
		if err := l.DeleteRange(from, 9); err == nil {
			t.Fatal("the deletion did not fail")
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		l = openTestLog(t, id, nil)
		if last, err := l.LastIndex(); err != nil || last != wantLast {
			t.Errorf("truncated from %d: last index %d, %v; want %d", from, last, err, wantLast)
		}
		if err := l.GetLog(from, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("entry %d after its truncation: %v", from, err)
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// The test applies Raft's access patterns to a Log and to a plain store without a tail record. Both must
// report the same first and last index.
func TestTail_TracksLastIndex(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	l := openTestLog(t, newTestIdentity(t), nil)
	plain, err := raftboltdb.New(raftboltdb.Options{Path: filepath.Join(dir, "plain")})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = errors.Join(l.Close(), plain.Close()) }()
	steps := []func(raft.LogStore) error{
		func(s raft.LogStore) error { return s.StoreLogs(makeEntries(1, 20)) },
		func(s raft.LogStore) error { return s.DeleteRange(1, 5) },   // compaction
		func(s raft.LogStore) error { return s.DeleteRange(18, 20) }, // conflict with a new leader's log
		func(s raft.LogStore) error { return s.StoreLogs(makeEntries(18, 19)) },
		func(s raft.LogStore) error { return s.DeleteRange(50, 60) }, // beyond the end
		func(s raft.LogStore) error { return s.DeleteRange(6, 99) },  // a snapshot that ends after the log
		func(s raft.LogStore) error { return s.StoreLogs(makeEntries(100, 103)) },
		func(s raft.LogStore) error { return s.DeleteRange(100, 103) }, // all remaining entries
		func(s raft.LogStore) error { return s.StoreLogs(makeEntries(104, 105)) },
		func(s raft.LogStore) error { return s.DeleteRange(104, 200) },
	}
	for i, step := range steps {
		if err := errors.Join(step(l), step(plain)); err != nil {
			t.Fatalf("step %d: %v", i, err)
		}
		first, err1 := l.FirstIndex()
		last, err2 := l.LastIndex()
		wantFirst, err3 := plain.FirstIndex()
		wantLast, err4 := plain.LastIndex()
		if err := errors.Join(err1, err2, err3, err4); err != nil {
			t.Fatal(err)
		}
		if first != wantFirst || last != wantLast {
			t.Errorf("step %d: got indexes %d to %d, want %d to %d", i, first, last, wantFirst, wantLast)
		}
	}
}
