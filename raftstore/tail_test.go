package raftstore

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

// editLog modifies the buckets of a log file directly.
func editLog(t *testing.T, dir string, edit func(logs, conf *bbolt.Bucket) error) {
	t.Helper()
	db, err := bbolt.Open(filepath.Join(dir, logFile), 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bbolt.Tx) error { return edit(tx.Bucket([]byte("logs")), tx.Bucket([]byte("conf"))) })
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
}

func indexKey(i uint64) []byte { return binary.BigEndian.AppendUint64(nil, i) }

// Each case removes or corrupts data in a way that the checksums of the entries cannot detect.
func TestOpen_DetectsLostAcknowledgedState(t *testing.T) {
	remove := func(key []byte) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			editLog(t, dir, func(_, conf *bbolt.Bucket) error { return conf.Delete(key) })
		}
	}
	flip := func(key []byte) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			editLog(t, dir, func(_, conf *bbolt.Bucket) error {
				v := slices.Clone(conf.Get(key))
				v[0] ^= 1
				return conf.Put(key, v)
			})
		}
	}
	tests := map[string]struct {
		corrupt func(*testing.T, string)
		want    []string
	}{
		"the last entry": {func(t *testing.T, dir string) {
			editLog(t, dir, func(logs, _ *bbolt.Bucket) error {
				c := logs.Cursor()
				c.Last() // skips the tail record
				k, _ := c.Prev()
				return logs.Delete(k)
			})
		}, []string{logFile, "entry", "not found", "wipe"}},
		"the tail and the last entry": {func(t *testing.T, dir string) {
			editLog(t, dir, func(logs, _ *bbolt.Bucket) error {
				c := logs.Cursor()
				k, _ := c.Last()
				before, _ := c.Prev()
				return errors.Join(logs.Delete(slices.Clone(before)), logs.Delete(slices.Clone(k)))
			})
		}, []string{logFile, "tail record", "wipe"}},
		"an entry in the middle": {func(t *testing.T, dir string) { deleteEntry(t, dir, 3) },
			[]string{logFile, "entry 3", "wipe"}},
		"the first entries": {func(t *testing.T, dir string) {
			editLog(t, dir, func(logs, _ *bbolt.Bucket) error {
				return errors.Join(logs.Delete(indexKey(1)), logs.Delete(indexKey(2)))
			})
		}, []string{logFile, "begins with entry 3", "wipe"}},
		"the term":          {remove(keyTerm), []string{logFile, "CurrentTerm", "wipe"}},
		"a bit of the term": {flip(keyTerm), []string{logFile, "CurrentTerm", "checksum", "wipe"}},
		"a bit of the vote": {flip(keyVotedFor), []string{logFile, "LastVoteCand", "checksum", "wipe"}},
		"the vote's key": {func(t *testing.T, dir string) { corruptKey(t, dir, keyVotedFor) },
			[]string{logFile, "unknown key", "wipe"}},
		"the last transaction": {func(t *testing.T, dir string) {
			at := newestMetaOffset(t, filepath.Join(dir, logFile))
			flipByte(t, filepath.Join(dir, logFile), at+pageHeaderSize+metaTxIDOffset)
		}, []string{logFile, "meta page", "checksum", "wipe"}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				dir := newDataDir(t)
				if err := reopen(t, dir); err != nil {
					t.Fatalf("before the corruption: %v", err)
				}
				tt.corrupt(t, dir)
				wantError(t, reopen(t, dir), tt.want...)
			})
		})
	}
}

// corruptKey moves a stable store value to a key that differs in one bit.
func corruptKey(t *testing.T, dir string, key []byte) {
	t.Helper()
	editLog(t, dir, func(_, conf *bbolt.Bucket) error {
		v := slices.Clone(conf.Get(key))
		other := slices.Clone(key)
		other[0] ^= 1
		return errors.Join(conf.Delete(key), conf.Put(other, v))
	})
}

// newestMetaOffset returns the file offset of the meta page of the newest transaction.
func newestMetaOffset(t *testing.T, path string) int64 {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	page := os.Getpagesize()
	txid := func(at int) uint64 { return binary.NativeEndian.Uint64(b[at+pageHeaderSize+metaTxIDOffset:]) }
	if txid(0) > txid(page) {
		return 0
	}
	return int64(page)
}

func flipByte(t *testing.T, path string, at int64) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b[at] ^= 1
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestOpen_ChecksSnapshotsAgainstLog(t *testing.T) {
	newestSnapshotDir := func(t *testing.T, dir string) string {
		s := snapshotStateFiles(t, dir)
		return filepath.Dir(slices.Max(s))
	}
	t.Run("missing snapshots", func(t *testing.T) {
		inBubble(t, func(t *testing.T) {
			_, m, _, _ := newCrashedCluster(t, smallSnapshots)
			if err := os.RemoveAll(filepath.Join(m.dir, snapshotDir)); err != nil {
				t.Fatal(err)
			}
			wantError(t, reopenMember(t, m), logFile, snapshotDir, "begins with", "wipe")
		})
	})
	t.Run("missing snapshots and empty log", func(t *testing.T) {
		inBubble(t, func(t *testing.T) {
			_, m, _, _ := newCrashedCluster(t, smallSnapshots)
			if err := os.RemoveAll(filepath.Join(m.dir, snapshotDir)); err != nil {
				t.Fatal(err)
			}
			editLog(t, m.dir, func(logs, _ *bbolt.Bucket) error {
				c := logs.Cursor()
				for k, _ := c.First(); k != nil && binary.BigEndian.Uint64(k) != tailIndex; k, _ = c.Next() {
					if err := c.Delete(); err != nil {
						return err
					}
				}
				// The log is now empty, as it can be after a snapshot.
				return logs.Put(indexKey(tailIndex), storedBytes(t, tailRecord(0)))
			})
			wantError(t, reopenMember(t, m), logFile, snapshotDir, "entries are missing", "wipe")
		})
	})
	t.Run("wrong index in the snapshot metadata", func(t *testing.T) {
		inBubble(t, func(t *testing.T) {
			_, m, _, _ := newCrashedCluster(t, smallSnapshots)
			path := filepath.Join(newestSnapshotDir(t, m.dir), "meta.json")
			b, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			at := strings.Index(string(b), `"Index":`) + len(`"Index":`)
			b[at] = b[at]%9 + '1' // another digit
			if b[at] > '9' {
				b[at] = '1'
			}
			if err := os.WriteFile(path, b, 0o600); err != nil {
				t.Fatal(err)
			}
			wantError(t, reopenMember(t, m), filepath.Dir(path), "meta.json", "wipe")
		})
	})
	t.Run("fallback to an older snapshot", func(t *testing.T) {
		inBubble(t, func(t *testing.T) {
			_, m, _, _ := newCrashedCluster(t, tuning{
				trailingLogs: 1000, snapshotThreshold: 16, snapshotInterval: smallSnapshots.snapshotInterval,
			})
			dir := m.dir
			before := readState(t, dir)
			corrupt := newestSnapshotDir(t, dir)
			flipLastByte(t, filepath.Join(corrupt, "state.bin"))
			unfinished := filepath.Join(dir, snapshotDir, "9-99-1"+tmpSuffix)
			if err := os.MkdirAll(unfinished, 0o755); err != nil {
				t.Fatal(err)
			}
			if err := reopenMember(t, m); err != nil {
				t.Fatal(err)
			}
			for _, removed := range []string{corrupt, unfinished} {
				if _, err := os.Stat(removed); !errors.Is(err, os.ErrNotExist) {
					t.Errorf("%s is still there: %v", removed, err)
				}
			}
			after := readState(t, dir)
			if string(encodeTopology(t, after.Topology)) != string(encodeTopology(t, before.Topology)) ||
				after.LastIndex != before.LastIndex {
				t.Error("the state changed")
			}
		})
	})
}

// reopenMember opens and closes a member's DataDir, and returns any error.
func reopenMember(t *testing.T, m *member) error {
	t.Helper()
	id, err := LoadIdentity(m.dir, m.name)
	if err != nil {
		return err
	}
	s, err := Open(Config{Identity: id, Streams: newMemNet().listen(m.addr), Address: m.addr})
	if err == nil {
		err = s.Close()
	}
	return errors.Join(err, id.Close())
}

// storedBytes returns an entry as raft-boltdb stores it.
func storedBytes(t *testing.T, l *raft.Log) []byte {
	t.Helper()
	path := filepath.Join(t.TempDir(), "row")
	db, err := raftboltdb.New(raftboltdb.Options{Path: path})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(db.StoreLog(l), db.Close()); err != nil {
		t.Fatal(err)
	}
	var out []byte
	raw, err := bbolt.Open(path, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = raw.View(func(tx *bbolt.Tx) error {
		out = slices.Clone(tx.Bucket([]byte("logs")).Get(indexKey(l.Index)))
		return nil
	})
	if err := errors.Join(err, raw.Close()); err != nil {
		t.Fatal(err)
	}
	return out
}

// openTestDisk returns a disk on the log file at path. wrap may inject faults into the underlying store.
func openTestDisk(t *testing.T, path string, wrap func(logStore) logStore) *disk {
	t.Helper()
	db, err := raftboltdb.New(raftboltdb.Options{Path: path})
	if err != nil {
		t.Fatal(err)
	}
	d, err := newDisk(wrap(db), path, newGuard(func(error) {}), false)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// failingDeleteStore simulates a crash between the update of the tail record and the deletion of the entries.
type failingDeleteStore struct{ logStore }

func (failingDeleteStore) DeleteRange(uint64, uint64) error { return errors.New("simulated crash") }

func makeEntries(from, to uint64) (out []*raft.Log) {
	for i := from; i <= to; i++ {
		out = append(out, &raft.Log{Index: i, Term: 1, Data: []byte("x")})
	}
	return out
}

func TestTail_CompletesInterruptedTruncation(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), logFile)
	d := openTestDisk(t, path, func(s logStore) logStore { return failingDeleteStore{s} })
	if err := d.StoreLogs(makeEntries(1, 9)); err != nil {
		t.Fatal(err)
	}
	if err := d.DeleteRange(6, 9); err == nil {
		t.Fatal("the deletion did not fail")
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	d = openTestDisk(t, path, func(s logStore) logStore { return s })
	defer func() { _ = d.Close() }()
	if last, err := d.LastIndex(); err != nil || last != 5 {
		t.Errorf("last index %d, %v; want 5", last, err)
	}
	if err := d.GetLog(6, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("entry 6 after its truncation: %v", err)
	}
}

// The test applies Raft's access patterns to a disk and to a plain store without a tail record. Both must
// report the same first and last index.
func TestTail_TracksLastIndex(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := openTestDisk(t, filepath.Join(dir, logFile), func(s logStore) logStore { return s })
	plain, err := raftboltdb.New(raftboltdb.Options{Path: filepath.Join(dir, "plain")})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = errors.Join(d.Close(), plain.Close()) }()
	steps := []func(raft.LogStore) error{
		func(s raft.LogStore) error { return s.StoreLogs(makeEntries(1, 20)) },
		func(s raft.LogStore) error { return s.DeleteRange(1, 5) },   // compaction
		func(s raft.LogStore) error { return s.DeleteRange(18, 20) }, // conflict with a new leader's log
		func(s raft.LogStore) error { return s.StoreLogs(makeEntries(18, 19)) },
		func(s raft.LogStore) error { return s.StoreLogs(makeEntries(100, 103)) }, // append after an installed snapshot
		func(s raft.LogStore) error { return s.DeleteRange(100, 103) },
		func(s raft.LogStore) error { return s.DeleteRange(6, 19) }, // all remaining entries
		func(s raft.LogStore) error { return s.StoreLogs(makeEntries(104, 105)) },
		func(s raft.LogStore) error { return s.DeleteRange(104, 200) },
	}
	for i, step := range steps {
		if err := errors.Join(step(d), step(plain)); err != nil {
			t.Fatalf("step %d: %v", i, err)
		}
		first, err1 := d.FirstIndex()
		last, err2 := d.LastIndex()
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

func TestOpen_RecreatesPartialLogFromFirstStart(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		for _, size := range []int{1, 4096, 8192, 12288} {
			dir := t.TempDir()
			if _, err := loadAndClose(t, dir, "node-1"); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(dir, logFile), make([]byte, size), 0o600); err != nil {
				t.Fatal(err)
			}
			if err := reopen(t, dir); err != nil {
				t.Errorf("%d bytes: %v", size, err)
			}
		}
	})
}
