package disk

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

// recordingStore lists the writes of a Backend.
type recordingStore struct {
	Backend
	writes []string
}

func (s *recordingStore) StoreLogs(logs []*raft.Log) error {
	if entries := logs[:len(logs)-1]; len(entries) > 0 { // The last one is the tail record.
		s.writes = append(s.writes, fmt.Sprintf("%d-%d", entries[0].Index, entries[len(entries)-1].Index))
	}
	return s.Backend.StoreLogs(logs)
}

func (s *recordingStore) Set(key, value []byte) error {
	s.writes = append(s.writes, string(key))
	return s.Backend.Set(key, value)
}

func TestDefer_WritesInOrderWhenSomethingMustBeDurable(t *testing.T) {
	t.Parallel()
	large := &raft.Log{Index: 4, Term: 1, Type: raft.LogNoop, Data: bytes.Repeat([]byte("x"), maxBacklogBytes)}
	synced := []string{"CurrentTerm", "1-3"}
	// Before each case, the Log has deferred term 1 and the entries 1 to 3. Entries up to 9 are committed.
	for _, tt := range []struct {
		name string
		do   func(*Log) error
		want []string
	}{
		{"more committed entries", func(l *Log) error { return l.StoreLogs(makeEntries(4, 9)) }, nil},
		{"a later term", func(l *Log) error { return l.SetUint64(keyTerm, 2) }, nil},
		{"Sync", (*Log).Sync, synced},
		{
			"an uncommitted entry", func(l *Log) error { return l.StoreLogs(makeEntries(4, 10)) },
			[]string{"CurrentTerm", "1-3", "4-10"},
		},
		{
			"a vote", func(l *Log) error { return storeVote(l, 1, "a") },
			[]string{"CurrentTerm", "1-3", "LastVoteCand", "LastVoteTerm"},
		},
		{
			"a term of a voter", func(l *Log) error { l.Defer(0); return l.SetUint64(keyTerm, 2) },
			[]string{"CurrentTerm", "1-3", "CurrentTerm"},
		},
		{"too many bytes", func(l *Log) error { return l.StoreLog(large) }, []string{"CurrentTerm", "1-3", "4-4"}},
		{
			"a gap after a snapshot", func(l *Log) error { return l.StoreLogs(makeEntries(8, 9)) },
			[]string{"CurrentTerm", "1-3", "8-9"},
		},
		{"a compaction", func(l *Log) error { return l.DeleteRange(1, 2) }, synced},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			store := new(recordingStore)
			l := openTestLog(t, newTestIdentity(t), func(inner Backend) Backend { store.Backend = inner; return store })
			defer func() { _ = l.Close() }()
			store.writes = nil

			l.Defer(9)
			if err := l.SetUint64(keyTerm, 1); err != nil {
				t.Fatal(err)
			}
			if err := l.StoreLogs(makeEntries(1, 3)); err != nil {
				t.Fatal(err)
			}
			var entry raft.Log
			if err := l.GetLog(2, &entry); err != nil || entry.Index != 2 || string(entry.Data) != "x" {
				t.Fatalf("a deferred entry reads as %+v, %v", entry, err)
			}
			if err := tt.do(l); err != nil {
				t.Fatal(err)
			}
			if !slices.Equal(store.writes, tt.want) {
				t.Errorf("the store got the writes %q, want %q", store.writes, tt.want)
			}
		})
	}
}

func TestBacklog_KeepsWritesThatArriveDuringASync(t *testing.T) {
	t.Parallel()
	b := backlog{added: make(chan struct{}, 1), limit: 9}
	b.addTerm(1)
	b.addEntries(makeEntries(1, 3))
	term, entries := b.peek()
	b.addTerm(2)
	b.addEntries(makeEntries(4, 5))
	b.remove(term, len(entries))
	if term, entries := b.peek(); term != 2 || len(entries) != 2 || b.entry(3) != nil || b.entry(5).Index != 5 {
		t.Errorf("the backlog has term %d and %d entries, want term 2 and the entries 4 and 5", term, len(entries))
	}
}
