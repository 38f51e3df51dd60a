package raftstore

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
	"github.com/skshohagmiah/clusterkit/raftstore/recovery"
)

// Each case recreates the files that a crash at one step of a recovery would leave, and then recovers again.
func TestRecover_SucceedsAfterInterruption(t *testing.T) {
	tests := map[string]func(t *testing.T, dir, backup string){
		"while backing up": func(t *testing.T, dir, backup string) {
			// The backup still has its temporary name, and nothing else has changed.
			restoreBackup(t, dir, backup)
			if err := os.Rename(backup, backup+".tmp"); err != nil {
				t.Fatal(err)
			}
			if err := os.Remove(filepath.Join(backup+".tmp", logFile)); err != nil {
				t.Fatal(err)
			}
		},
		"while writing the snapshot": func(t *testing.T, dir, backup string) {
			restoreBackup(t, dir, backup)
			unfinished := filepath.Join(dir, snapshotDir, "9-99-1.tmp")
			if err := os.MkdirAll(unfinished, 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(unfinished, "state.bin"), []byte("{"), 0o600); err != nil {
				t.Fatal(err)
			}
		},
		"before the log is emptied": func(t *testing.T, dir, backup string) {
			copyFile(t, filepath.Join(backup, logFile), filepath.Join(dir, logFile))
		},
	}
	for name, interrupt := range tests {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c, newest, _, last := newCrashedCluster(t, tuning{})
				backup := recoverDir(t, newest.dir)
				interrupt(t, newest.dir, backup)
				state := readState(t, newest.dir)
				if got, want := state.Topology.Node("node-1").Name, last.Node("node-1").Name; got != want {
					t.Errorf("after the interruption: got name %q, want %q", got, want)
				}
				time.Sleep(time.Second) // backup names contain the time
				recoverDir(t, newest.dir)
				newest.start()
				c.waitUntil("the node leads", newest.store.IsLeader)
				if _, err := c.commitName(newest, "after"); err != nil {
					t.Fatal(err)
				}
			})
		})
	}
}

// If a recovery is interrupted after it has written the snapshot, the node ignores the old configuration that
// is still in the log.
func TestRecover_TakesEffectOnceSnapshotIsWritten(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, newest, _, _ := newCrashedCluster(t, tuning{})
		backup := recoverDir(t, newest.dir)
		copyFile(t, filepath.Join(backup, logFile), filepath.Join(newest.dir, logFile))
		newest.start()
		c.waitUntil("the node leads", newest.store.IsLeader)
		if _, err := c.commitName(newest, "after"); err != nil {
			t.Fatal(err)
		}
	})
}

// restoreBackup restores the log and the snapshots from a recovery's backup.
func restoreBackup(t *testing.T, dir, backup string) {
	t.Helper()
	if err := os.RemoveAll(filepath.Join(dir, snapshotDir)); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(filepath.Join(dir, snapshotDir), os.DirFS(filepath.Join(backup, snapshotDir))); err != nil {
		t.Fatal(err)
	}
	copyFile(t, filepath.Join(backup, logFile), filepath.Join(dir, logFile))
}

// The backup fails first because its name is taken, and then because the snapshots cannot be copied.
func TestRecover_FailedBackupChangesNothing(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		dir := newDataDir(t)
		s := mustOpenStopped(t, dir)
		r, err := s.State().PlanRecovery(nil)
		if err != nil {
			t.Fatal(err)
		}
		now := time.Now()
		existingBackup := filepath.Join(dir, "recover-backup-"+now.UTC().Format("20060102T150405.000Z"))
		if err := os.Mkdir(existingBackup, 0o700); err != nil {
			t.Fatal(err)
		}
		before := hashFiles(t, dir)
		_, err = s.Recover(r, now)
		wantError(t, err, existingBackup, "exists")
		if err := os.RemoveAll(existingBackup); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(filepath.Join(dir, snapshotDir), filepath.Join(dir, "away")); err != nil {
			t.Fatal(err)
		}
		// A regular file in place of the snapshot directory makes the copy fail.
		if err := os.WriteFile(filepath.Join(dir, snapshotDir), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		_, err = s.Recover(r, now)
		wantError(t, err, "back up", "nothing else was changed")
		if leftovers, _ := filepath.Glob(filepath.Join(dir, "recover-backup-*")); len(leftovers) != 0 {
			t.Errorf("the failed backup left files behind: %v", leftovers)
		}
		if err := errors.Join(os.Remove(filepath.Join(dir, snapshotDir)),
			os.Rename(filepath.Join(dir, "away"), filepath.Join(dir, snapshotDir))); err != nil {
			t.Fatal(err)
		}
		if diff := changedFiles(before, hashFiles(t, dir)); diff != nil {
			t.Errorf("files changed unexpectedly: %v", diff)
		}
	})
}

// corruptEntry flips a payload bit in the first stored entry that pick selects, and returns the entry's
// index.
func corruptEntry(t *testing.T, dir string, pick func(value []byte) bool) (index uint64) {
	t.Helper()
	db, err := bbolt.Open(filepath.Join(dir, logFile), 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte("logs"))
		return b.ForEach(func(k, v []byte) error {
			if index != 0 || !pick(v) {
				return nil
			}
			for _, x := range k {
				index = index<<8 | uint64(x)
			}
			bad := bytes.Clone(v)
			bad[bytes.Index(bad, []byte("omega"))] ^= 1
			return b.Put(k, bad)
		})
	})
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
	return index
}

func TestOpenStopped_RejectsInvalidDataDir(t *testing.T) {
	tests := map[string]struct {
		prepare func(t *testing.T) (dir string, want []string)
		node    string
	}{
		"locked by another process": {prepare: func(t *testing.T) (string, []string) {
			dir := newDataDir(t)
			id, err := beginRun(dir, "node-1")
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				if err := id.Close(); err != nil {
					t.Error(err)
				}
			})
			return dir, []string{"lock", "another process uses this DataDir"}
		}},
		"not a DataDir": {prepare: func(t *testing.T) (string, []string) {
			dir := t.TempDir()
			t.Cleanup(func() {
				if entries, err := os.ReadDir(dir); err != nil || len(entries) != 0 {
					t.Errorf("files were left in an unrelated directory: %v, %v", entries, err)
				}
			})
			return dir, []string{"not a DataDir", identityFile}
		}},
		"another node": {prepare: func(t *testing.T) (string, []string) {
			return newDataDir(t), []string{`belongs to node "node-1", not "node-2"`}
		}, node: "node-2"},
		"never a member": {prepare: func(t *testing.T) (string, []string) {
			dir := t.TempDir()
			if _, err := loadAndClose(t, dir, "node-1"); err != nil {
				t.Fatal(err)
			}
			return dir, []string{"no state"}
		}},
		"a corrupt entry": {prepare: func(t *testing.T) (string, []string) {
			dir := newDataDir(t)
			index := corruptEntry(t, dir, func(v []byte) bool { return bytes.Contains(v, []byte("omega")) })
			return dir, []string{
				filepath.Join(dir, logFile), fmt.Sprintf("entry %d", index), "checksum", "another survivor",
			}
		}},
		"a log that fails verification": {prepare: func(t *testing.T) (string, []string) {
			dir := newDataDir(t)
			corruptKey(t, dir, keyVotedFor)
			return dir, []string{filepath.Join(dir, logFile), "another survivor"}
		}},
		"an entry is missing": {prepare: func(t *testing.T) (string, []string) {
			dir := newDataDir(t)
			deleteEntry(t, dir, 3)
			return dir, []string{filepath.Join(dir, logFile), "entry 3", "missing"}
		}},
		"log of another node": {prepare: func(t *testing.T) (string, []string) {
			dir := newDataDir(t)
			copyFile(t, filepath.Join(newDataDir(t), logFile), filepath.Join(dir, logFile))
			return dir, []string{filepath.Join(dir, logFile), "not the log"}
		}},
		"another cluster's identity": {prepare: func(t *testing.T) (string, []string) {
			dir := newDataDir(t)
			state := readState(t, dir)
			state.Topology.ClusterID = "c-9"
			state.Topology.Version = state.LastIndex + 1
			id, err := disk.ReadExistingIdentity(dir, "")
			if err != nil {
				t.Fatal(err)
			}
			meta := raft.SnapshotMeta{
				Index: state.Topology.Version, Term: state.LastTerm,
				Configuration: state.Configuration, ConfigurationIndex: 1,
			}
			if err := errors.Join(recovery.ReplaceLog(id, meta, state.Topology), id.Close()); err != nil {
				t.Fatal(err)
			}
			return dir, []string{identityFile, "c-9", "c-1"}
		}},
		"a damaged identity": {prepare: func(t *testing.T) (string, []string) {
			dir := newDataDir(t)
			path := filepath.Join(dir, identityFile)
			b, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, bytes.Replace(b, []byte("c-1"), []byte("c-9"), 1), 0o600); err != nil {
				t.Fatal(err)
			}
			return dir, []string{path, "checksum", "another survivor"}
		}},
		"all snapshots are damaged": {prepare: func(t *testing.T) (string, []string) {
			_, newest, _, _ := newCrashedCluster(t, smallSnapshots)
			for _, state := range snapshotStateFiles(t, newest.dir) {
				flipLastByte(t, state)
			}
			return newest.dir, []string{snapshotDir, "CRC", "another survivor"}
		}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				dir, want := tt.prepare(t)
				s, err := recovery.OpenStopped(dir, tt.node)
				if err == nil {
					_ = s.Close()
				}
				wantError(t, err, want...)
				if err != nil && strings.Contains(err.Error(), "aside") {
					t.Errorf("the error advises wiping what may be the last copy: %v", err)
				}
			})
		})
	}
}

// deleteEntry deletes one entry from the log file.
func deleteEntry(t *testing.T, dir string, index byte) {
	t.Helper()
	db, err := bbolt.Open(filepath.Join(dir, logFile), 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		return tx.Bucket([]byte("logs")).Delete([]byte{0, 0, 0, 0, 0, 0, 0, index})
	})
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
}

// snapshotStateFiles returns the paths of the snapshots' state files, sorted by name.
func snapshotStateFiles(t *testing.T, dir string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, snapshotDir, "*", "state.bin"))
	if err != nil || len(files) == 0 {
		t.Fatalf("got snapshots %v, %v; want at least one", files, err)
	}
	return files
}

// flipLastByte flips one bit in the last byte of a file.
func flipLastByte(t *testing.T, path string) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)-1] ^= 1
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// OpenStopped reports a corrupt snapshot, and rebuilds the same state from an older one and the log.
func TestOpenStopped_SkipsCorruptSnapshot(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		_, newest, _, last := newCrashedCluster(t, tuning{
			trailingLogs: 1000, snapshotThreshold: 8, snapshotInterval: 100 * time.Millisecond,
		})
		snaps, err := os.ReadDir(filepath.Join(newest.dir, snapshotDir))
		if err != nil || len(snaps) < 2 {
			t.Fatalf("got snapshots %v, %v; want at least two", snaps, err)
		}
		corrupt := newestSnapshot(t, newest.dir)
		flipLastByte(t, filepath.Join(corrupt, "state.bin"))
		state := readState(t, newest.dir)
		if len(state.SkippedSnapshots) != 1 || !strings.Contains(state.SkippedSnapshots[0], corrupt) {
			t.Errorf("got skipped snapshots %v, want only %s", state.SkippedSnapshots, corrupt)
		}
		if got := encodeTopology(t, state.Topology); !bytes.Equal(got, encodeTopology(t, last)) {
			t.Errorf("got topology:\n%s\nwant:\n%s", got, encodeTopology(t, last))
		}
		if err := os.WriteFile(filepath.Join(corrupt, "meta.json"), []byte("{"), 0o600); err != nil {
			t.Fatal(err)
		}
		if state := readState(t, newest.dir); len(state.SkippedSnapshots) != 1 ||
			!strings.Contains(state.SkippedSnapshots[0], "meta.json") {
			t.Errorf("got skipped snapshots %v, want one error about meta.json", state.SkippedSnapshots)
		}
	})
}

// newestSnapshot returns the directory of the snapshot that Raft would restore.
func newestSnapshot(t *testing.T, dir string) string {
	t.Helper()
	snaps, err := raft.NewFileSnapshotStoreWithLogger(dir, 2, nil)
	if err != nil {
		t.Fatal(err)
	}
	metas, err := snaps.List()
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, snapshotDir, metas[0].ID)
}

// A regular file at the path of the new snapshot makes the recovery fail after the backup.
func TestRecover_ErrorNamesBackup(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		dir := newDataDir(t)
		before := readState(t, dir)
		s := mustOpenStopped(t, dir)
		_, err := s.Recover(recovery.Plan{}, time.Now())
		wantError(t, err, "no voters")
		index := before.LastIndex + before.LastTerm*fsm.RecoveryGap
		name := fmt.Sprintf("%d-%d-%d.tmp", before.LastTerm, index, time.Now().UnixMilli())
		if err := errors.Join(os.MkdirAll(filepath.Join(dir, snapshotDir), 0o700),
			os.WriteFile(filepath.Join(dir, snapshotDir, name), nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		backup, err := s.Recover(recovery.Plan{Voters: before.Servers}, time.Now())
		wantError(t, err, name, backup, "to roll back")
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if after := readState(t, dir); after.LastIndex != before.LastIndex ||
			!bytes.Equal(encodeTopology(t, after.Topology), encodeTopology(t, before.Topology)) {
			t.Errorf("got state %+v, want %+v", after, before)
		}
	})
}
