//go:build install && linux

package repotest

import (
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
)

// The steps build on each other in one clone, which starts without a tag.
func TestInstall_DistBuildsAnyCommit(t *testing.T) {
	t.Parallel()
	const release, platform = clusterkit.Version, "linux/" + runtime.GOARCH
	user := newNewcomer(t)
	user.run(t, "git clone https://"+modulePath+" && cd clusterkit")
	untagged := release + "-" + user.commit[:8]
	for _, step := range []struct{ prepare, tag, wantVersion, wantError string }{
		{wantVersion: untagged},
		{prepare: "git tag v" + release, tag: "v" + release, wantVersion: release},
		{tag: "v0.0.1", wantError: "the tag is v0.0.1, but the source has version v" + release},
		{prepare: "echo '## Unreleased' >CHANGELOG.md", wantVersion: untagged + "-dirty"},
		{tag: "v" + release, wantError: "CHANGELOG.md has no section for this version"},
	} {
		user.run(t, step.prepare)
		command := fmt.Sprintf("scripts/dist.sh %s %s", step.tag, platform)
		if step.wantError == "" {
			user.run(t, command)
			user.checkArchive(t, fmt.Sprintf("clusterkit_%s_linux_%s", step.wantVersion, runtime.GOARCH))
		} else if got := user.output(t, "! "+command+" 2>&1"); !strings.Contains(got, step.wantError) {
			t.Errorf("%s printed %q, want %q", command, got, step.wantError)
		}
	}
}

// checkArchive checks the checksum and the files of an archive in bin/dist, and runs its CLI.
func (u *newcomer) checkArchive(t *testing.T, name string) {
	t.Helper()
	if got, want := u.output(t, "cd bin/dist && sha256sum -c SHA256SUMS"), name+".tar.gz: OK"; got != want {
		t.Fatalf("sha256sum printed %q, want %q", got, want)
	}
	dir := t.TempDir()
	u.run(t, fmt.Sprintf("tar -x -f bin/dist/%s.tar.gz -C %q", name, dir))
	for _, source := range []string{"LICENSE", "deploy/monitoring/alerts.yml", "deploy/monitoring/dashboard.json"} {
		if readText(t, filepath.Join(dir, name, filepath.Base(source))) != readText(t, source) {
			t.Errorf("the copy of %s in %s differs from it", source, name)
		}
	}
	got := u.output(t, fmt.Sprintf("%q version", filepath.Join(dir, name, "clusterkit")))
	if want := "clusterkit " + clusterkit.Version; got != want {
		t.Errorf("the CLI of %s printed %q, want %q", name, got, want)
	}
}
