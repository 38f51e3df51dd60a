package repotest

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

// movedFrozenFiles has the present name of each golden file that has moved with its package. Its content stays frozen.
var movedFrozenFiles = map[string]string{
	"cmd/clusterkit/testdata/backup_v2.golden":                "internal/backup/testdata/backup_v2.golden",
	"cmd/clusterkit/internal/archive/testdata/v1.changes":     "internal/backup/archive/testdata/v1.changes",
	"cmd/clusterkit/internal/revert/testdata/v1-lines.golden": "internal/backup/revert/testdata/v1-lines.golden",
}

// The test compares with the history in Git, which neither -update nor a generator can change.
func TestFrozenFiles_NeverChangeOrDisappear(t *testing.T) {
	t.Parallel()
	var commits []string
	for _, release := range cluster.Releases() {
		if release.Version != "" { // The formats of earlier commits were not frozen yet.
			commits = append(commits, release.Commit)
		}
	}
	for name, commit := range changedFrozenFiles(t, ".", commits) {
		if moved, ok := movedFrozenFiles[name]; ok {
			if runGit(t, ".", "hash-object", moved) != runGit(t, ".", "rev-parse", commit+":"+name) {
				t.Errorf("%s is released, and has changed: restore it from %.8s:%s", moved, commit, name)
			}
			continue
		}
		t.Errorf(`%s is released, and has changed or disappeared: run "git checkout %.8s -- %[1]s", `+
			"and give a new format a new file", name, commit)
	}
}

func TestFrozenFiles_CheckCatchesEachKindOfChange(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	commit := func(content string, names ...string) string {
		for _, name := range names {
			name = filepath.Join(dir, "a", "testdata", name)
			if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(name, []byte(content+filepath.Base(name)), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		runGit(t, dir, "add", ".")
		runGit(t, dir, "-c", "user.name=test", "-c", "user.email=test@example.com",
			"commit", "--no-gpg-sign", "-m", content)
		return strings.TrimSpace(runGit(t, dir, "rev-parse", "HEAD"))
	}
	runGit(t, dir, "init")
	release := commit("old", "v1-kept", "v1-changed", "v1-deleted", "v1-repaired", "output.json")
	commit("old", "v2-unreleased", "releases/kept", "releases/changed", "releases/replaced", "releases/moved")
	runGit(t, dir, "rm", "a/testdata/releases/replaced")
	runGit(t, dir, "mv", "a/testdata/releases/moved", "a/testdata/releases/renamed")
	commit("new", "v1-changed", "v1-repaired", "output.json", "v2-unreleased", "releases/changed")
	commit("new", "releases/replaced")
	commit("old", "v1-repaired")
	if err := os.Remove(filepath.Join(dir, "a/testdata/v1-deleted")); err != nil {
		t.Fatal(err)
	}

	got := slices.Sorted(maps.Keys(changedFrozenFiles(t, dir, []string{release})))
	want := strings.Fields("a/testdata/releases/changed a/testdata/releases/moved a/testdata/releases/replaced " +
		"a/testdata/v1-changed a/testdata/v1-deleted")
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// changedFrozenFiles returns the frozen files that differ in the working tree at dir, each with the commit that has its
// original. A golden file is frozen by its first release. The fixtures of a release are committed after it, so each is
// frozen by the commit that has added it.
func changedFrozenFiles(t *testing.T, dir string, releases []string) map[string]string {
	const fixturesDir = "/testdata/releases/"
	changed, isSeen := make(map[string]string), make(map[string]bool)
	compare := func(commit string, isFrozen func(name string) bool) {
		differing := strings.Split(runGit(t, dir, "diff", "--name-only", "-z", "--no-renames", commit, "--"), "\x00")
		for name := range strings.SplitSeq(runGit(t, dir, "ls-tree", "-r", "--name-only", "-z", commit), "\x00") {
			if isFrozen(name) && !isSeen[name] {
				isSeen[name] = true
				if slices.Contains(differing, name) {
					changed[name] = commit
				}
			}
		}
	}
	additions := runGit(t, dir, "log", "--reverse", "--format=%H", "--no-renames", "--diff-filter=A",
		releases[0]+"..HEAD", "--", "*"+fixturesDir+"*")
	compare(releases[0], golden.IsFrozen)
	for commit := range strings.FieldsSeq(additions) {
		compare(commit, func(name string) bool { return strings.Contains(name, fixturesDir) })
	}
	for _, release := range releases[1:] {
		compare(release, golden.IsFrozen)
	}
	return changed
}

func runGit(t *testing.T, dir string, args ...string) string {
	t.Helper()
	var messages strings.Builder
	cmd := exec.CommandContext(t.Context(), "git", args...)
	cmd.Dir, cmd.Stderr = dir, &messages
	output, err := cmd.Output()
	if err != nil {
		t.Fatalf(`%v: %v: %s: if this clone is shallow, run "git fetch --unshallow"`, cmd, err, &messages)
	}
	return string(output)
}
