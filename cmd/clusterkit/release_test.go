package main

import (
	"slices"
	"testing"
	"time"
)

// releasesDir holds what each release has written.
const releasesDir = "testdata/releases"

// The content of 0.1.0.backup.
var (
	releaseUser = testUser{Name: "Ann", Visits: 1 << 60, Score: 0.5, Hash: "h"}
	releaseFile = []byte{0, 255}
)

const releaseTTL = 24 * time.Hour

func TestRestore_RefusesBackupFormat1AndChangesNothing(t *testing.T) {
	t.Parallel()
	const path = "testdata/backup_v1.backup"
	n := startTableNode(t)
	before := raftState(n.kit)
	for _, args := range [][]string{{"restore", path, "--addr", n.addr}, {"verify-backup", path}} {
		code, _, stderr := runCLI(n.ctx, args...)
		if code == exitOK {
			t.Errorf("%s accepts the backup", args[0])
		}
		wantContains(t, "the error of "+args[0], stderr, "format version 1, but ClusterKit")
	}
	if after := raftState(n.kit); after.Offsets != before.Offsets || len(after.Data) > 0 {
		t.Errorf("the refused restore has left the offsets %+v and %d keys", after.Offsets, len(after.Data))
	}
}

// Unlike those of fixture_test.go, this backup goes into a single node on real sockets.
func TestReleases_RestoreTheirBackups(t *testing.T) {
	t.Parallel()
	const path = releasesDir + "/0.1.0.backup"
	n := startTableNode(t)
	if code, _, stderr := runCLI(n.ctx, "restore", path, "--addr", n.addr); code != exitOK {
		t.Fatalf("exit %d, %s", code, stderr)
	}
	if got := n.kit.Snapshot().Settings.HealAfter; got != 7*time.Minute {
		t.Errorf("HealAfter is %v", got)
	}
	if got, _ := n.kit.CustomData().Get("flag"); string(got) != "on" {
		t.Errorf("the custom data is %q", got)
	}
	if got, err := n.users.GetEntry(n.ctx, "ann"); got.Value != releaseUser || got.TTL != 0 || err != nil {
		t.Errorf("got the user %+v, %v", got, err)
	}
	// A backup holds the remaining time, so its age does not matter.
	note, err := n.notes.GetEntry(n.ctx, "expiring")
	if note.Value != "text" || note.TTL < releaseTTL-time.Hour || note.TTL > releaseTTL || err != nil {
		t.Errorf("got the note %+v, %v", note, err)
	}
	if got, err := n.files.Get(n.ctx, "\xff\xfe"); !slices.Equal(got, releaseFile) || err != nil {
		t.Errorf("got the file %x, %v", got, err)
	}
}
