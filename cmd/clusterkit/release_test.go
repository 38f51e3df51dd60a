package main

import (
	"errors"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica"
)

// releasesDir holds a backup that each release has written.
const releasesDir = "testdata/releases"

var writeFixture = flag.Bool("write-fixture", false, "store a backup of this release in "+releasesDir)

// The content of the backups. Later releases may only add to it.
var (
	releaseUser = testUser{Name: "Ann", Visits: 1 << 60, Score: 0.5, Hash: "h"}
	releaseFile = []byte{0, 255}
)

const releaseTTL = 24 * time.Hour

func TestReleases_RestoreTheirBackups(t *testing.T) {
	t.Parallel()
	backups, err := filepath.Glob(filepath.Join(releasesDir, "*.backup"))
	if err != nil || !slices.Contains(backups, filepath.Join(releasesDir, "0.1.0.backup")) {
		t.Fatalf("found %q, %v; want at least release 0.1.0", backups, err)
	}
	for _, path := range backups {
		t.Run(filepath.Base(path), func(t *testing.T) { checkReleaseBackup(t, path) })
	}
}

func TestRestore_RefusesAnUnreleasedBackupAndChangesNothing(t *testing.T) {
	t.Parallel()
	const path = "testdata/unreleased.backup"
	n := startTableNode(t)
	before := raftState(n.kit)
	for _, args := range [][]string{{"restore", path, "--addr", n.addr}, {"verify-backup", path}} {
		code, _, stderr := runCLI(n.ctx, args...)
		if code == exitOK {
			t.Errorf("%s accepts the backup", args[0])
		}
		wantContains(t, "the error of "+args[0], stderr, "format version 1, but ClusterKit")
		wantContains(t, "the error of "+args[0], stderr, "unreleased build")
	}
	if after := raftState(n.kit); after.Offsets != before.Offsets || len(after.Data) > 0 {
		t.Errorf("the refused restore has left the offsets %+v and %d keys", after.Offsets, len(after.Data))
	}
}

// The test runs the generator on every commit, so that it works on the day of a release.
func TestReleases_WriteABackup(t *testing.T) {
	t.Parallel()
	n := startTableNode(t)
	n.must(errors.Join(
		n.kit.Admin().Configure(n.ctx, clusterkit.Settings{HealAfter: 7 * time.Minute}),
		n.kit.CustomData().Set(n.ctx, "flag", []byte("on")),
		n.users.Set(n.ctx, "ann", releaseUser),
		n.notes.Set(n.ctx, "expiring", "text", replica.WithTTL(releaseTTL)),
		n.files.Set(n.ctx, "\xff\xfe", releaseFile)))
	code, backup, stderr := runCLI(n.ctx, "backup", "--addr", n.addr)
	if code != exitOK {
		t.Fatalf("exit %d, %s", code, stderr)
	}
	path := filepath.Join(t.TempDir(), "backup")
	n.must(os.WriteFile(path, []byte(backup), 0o600))
	checkReleaseBackup(t, path)
	if *writeFixture && !t.Failed() {
		golden.CreateFixture(t, filepath.Join(releasesDir, version.Release+".backup"), []byte(backup))
	}
}

// checkReleaseBackup restores a backup into a new cluster, and checks its data.
func checkReleaseBackup(t *testing.T, path string) {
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
