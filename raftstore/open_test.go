package raftstore

import (
	"encoding/binary"
	"errors"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
)

// The tests of this package corrupt a DataDir from outside, so they repeat these parts of its format.
const (
	identityFile = "identity.json"
	logFile      = "raft.db"
	snapshotDir  = "snapshots"
	txIDOffset   = 64 // of the transaction ID in a meta page of the log file
)

var keyTerm, keyVotedFor = []byte("CurrentTerm"), []byte("LastVoteCand")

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
		}, []string{logFile, "entry", "not found", "aside"}},
		"the tail and the last entry": {func(t *testing.T, dir string) {
			editLog(t, dir, func(logs, _ *bbolt.Bucket) error {
				c := logs.Cursor()
				k, _ := c.Last()
				before, _ := c.Prev()
				return errors.Join(logs.Delete(slices.Clone(before)), logs.Delete(slices.Clone(k)))
			})
		}, []string{logFile, "tail record", "aside"}},
		"an entry in the middle": {func(t *testing.T, dir string) { deleteEntry(t, dir, 3) },
			[]string{logFile, "entry 3", "aside"}},
		"the first entries": {func(t *testing.T, dir string) {
			editLog(t, dir, func(logs, _ *bbolt.Bucket) error {
				return errors.Join(logs.Delete(indexKey(1)), logs.Delete(indexKey(2)))
			})
		}, []string{logFile, "begins with entry 3", "aside"}},
		"the term":          {remove(keyTerm), []string{logFile, "CurrentTerm", "aside"}},
		"a bit of the term": {flip(keyTerm), []string{logFile, "CurrentTerm", "checksum", "aside"}},
		"a bit of the vote": {flip(keyVotedFor), []string{logFile, "LastVoteCand", "checksum", "aside"}},
		"the vote's key": {func(t *testing.T, dir string) { corruptKey(t, dir, keyVotedFor) },
			[]string{logFile, "unknown key", "aside"}},
		"the last transaction": {func(t *testing.T, dir string) {
			at := newestMetaOffset(t, filepath.Join(dir, logFile))
			flipByte(t, filepath.Join(dir, logFile), at+txIDOffset)
		}, []string{logFile, "meta page", "checksum", "aside"}},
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
	txid := func(at int) uint64 { return binary.NativeEndian.Uint64(b[at+txIDOffset:]) }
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
			wantError(t, reopenMember(t, m), logFile, snapshotDir, "begins with", "aside")
		})
	})
	t.Run("missing snapshots and empty log", func(t *testing.T) {
		inBubble(t, func(t *testing.T) {
			_, m, _, _ := newCrashedCluster(t, smallSnapshots)
			if err := os.RemoveAll(filepath.Join(m.dir, snapshotDir)); err != nil {
				t.Fatal(err)
			}
			emptyLog(t, m)
			wantError(t, reopenMember(t, m), logFile, snapshotDir, "entries are missing", "aside")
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
			wantError(t, reopenMember(t, m), filepath.Dir(path), "meta.json", "aside")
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
			unfinished := filepath.Join(dir, snapshotDir, "9-99-1.tmp")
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

// emptyLog deletes all entries of a stopped member, as Raft can after a snapshot.
func emptyLog(t *testing.T, m *member) {
	t.Helper()
	id, err := ReadIdentity(m.dir, m.name)
	if err != nil {
		t.Fatal(err)
	}
	log, err := disk.OpenLog(id, disk.NewHealth(func(error) {}), nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(log.DeleteRange(1, math.MaxUint64), log.Close(), id.Close()); err != nil {
		t.Fatal(err)
	}
}

// reopenMember opens and closes a member's DataDir, and returns any error.
func reopenMember(t *testing.T, m *member) error {
	t.Helper()
	id, err := beginRun(m.dir, m.name)
	if err != nil {
		return err
	}
	s, err := Open(Config{Identity: id, Streams: newMemNet().listen(m.addr), Address: m.addr})
	if err == nil {
		err = s.Close()
	}
	return errors.Join(err, id.Close())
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
