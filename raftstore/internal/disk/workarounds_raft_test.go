package disk

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// storeVote makes the calls of Raft's persistVote.
func storeVote(l *Log, term uint64, candidate string) error {
	return errors.Join(l.SetUint64(keyVoteTerm, term), l.Set(keyVotedFor, []byte(candidate)))
}

// crashingStore simulates a crash after a number of values.
type crashingStore struct {
	Backend
	remaining int
}

func (s *crashingStore) Set(key, value []byte) error {
	if s.remaining--; s.remaining < 0 {
		return errors.New("simulated crash")
	}
	return s.Backend.Set(key, value)
}

func TestVote_OfATermNeverNamesAnEarlierCandidate(t *testing.T) {
	t.Parallel()
	for writes, wantTerm := range []uint64{1, 1, 2} {
		id, store := newTestIdentity(t), &crashingStore{remaining: 100}
		l := openTestLog(t, id, func(inner Backend) Backend { store.Backend = inner; return store })
		if err := storeVote(l, 1, "first"); err != nil {
			t.Fatal(err)
		}
		store.remaining = writes
		if err := storeVote(l, 2, "second"); (err == nil) != (wantTerm == 2) {
			t.Fatalf("a vote with %d writes has returned %v", writes, err)
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}

		l = openTestLog(t, id, nil)
		term, termErr := l.GetUint64(keyVoteTerm)
		candidate, candidateErr := l.Get(keyVotedFor)
		if err := errors.Join(termErr, candidateErr, l.Close()); err != nil {
			t.Fatal(err)
		}
		if term != wantTerm || (term == 2 && string(candidate) != "second") {
			t.Errorf("after %d writes, the vote of term %d names %q; want term %d", writes, term, candidate, wantTerm)
		}
	}
}

// openTestSnapshots returns the snapshots of a log that has the entries 1 to 9 of term 1, and the log's cache.
func openTestSnapshots(t *testing.T) (*Snapshots, *raft.LogCache) {
	t.Helper()
	l := openTestLog(t, newTestIdentity(t), nil)
	t.Cleanup(func() { _ = l.Close() })
	cache, err := raft.NewLogCache(16, l)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(l.SetUint64(keyTerm, 2), cache.StoreLogs(makeEntries(1, 9))); err != nil {
		t.Fatal(err)
	}
	return reopenSnapshots(t, l, cache), cache
}

func reopenSnapshots(t *testing.T, l *Log, cache raft.LogStore) *Snapshots {
	t.Helper()
	s, err := OpenSnapshots(l, cache, slog.New(slog.DiscardHandler), hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// writeSnapshot writes all of a snapshot, but does not close it.
func writeSnapshot(t *testing.T, s *Snapshots, end Position) *snapshotSink {
	t.Helper()
	_, addressEncoder := raft.NewInmemTransport("")
	sink, err := s.Create(raft.SnapshotVersionMax, end.Index, end.Term, raft.Configuration{}, 0, addressEncoder)
	if err != nil {
		t.Fatal(err)
	}
	state, err := fsm.EncodeSnapshot(&topology.Topology{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := sink.Write(state); err != nil {
		t.Fatal(err)
	}
	return sink.(*snapshotSink)
}

func TestSnapshot_DiscardsTheEntriesThatItReplaces(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		end       Position
		wantFirst uint64 // 0 for an empty log
	}{
		"the log has its last entry":  {Position{Index: 5, Term: 1}, 1},
		"the log has another entry":   {Position{Index: 5, Term: 2}, 6},
		"the log ends with another":   {Position{Index: 9, Term: 2}, 0},
		"the log ends before its end": {Position{Index: 1 << 32, Term: 2}, 0},
	} {
		// A crash, or a release that kept such entries, leaves the snapshot's files and the whole log.
		for _, crashes := range []bool{false, true} {
			s, cache := openTestSnapshots(t)
			sink := raft.SnapshotSink(writeSnapshot(t, s, tt.end))
			if crashes {
				sink = sink.(*snapshotSink).SnapshotSink
			}
			if err := sink.Close(); err != nil {
				t.Fatal(err)
			}
			if crashes {
				s = reopenSnapshots(t, s.log, cache)
			}
			if first, err := cache.FirstIndex(); err != nil || first != tt.wantFirst || s.Newest() != tt.end {
				t.Errorf("%s, crash %t: got the first index %d, %v, and the snapshot %+v; want %d",
					name, crashes, first, err, s.Newest(), tt.wantFirst)
			}
			if err := cache.GetLog(5, new(raft.Log)); (err == nil) != (tt.wantFirst == 1) {
				t.Errorf("%s, crash %t: reading entry 5 from the cache returns %v", name, crashes, err)
			}
		}
	}
}

func TestSnapshot_FailsIfANewerOneHasOvertakenIt(t *testing.T) {
	t.Parallel()
	s, cache := openTestSnapshots(t)
	leaders := Position{Index: 20, Term: 2}
	own := writeSnapshot(t, s, Position{Index: 5, Term: 1})
	if err := writeSnapshot(t, s, leaders).Close(); err != nil {
		t.Fatal(err)
	}
	if err := own.Close(); err == nil {
		t.Error("the older snapshot has succeeded, so Raft would take it for the newest")
	}
	if before, after := s.Newest(), reopenSnapshots(t, s.log, cache).Newest(); before != leaders || after != leaders {
		t.Errorf("the newest snapshot is %+v, and %+v after a restart; want %+v", before, after, leaders)
	}
}
