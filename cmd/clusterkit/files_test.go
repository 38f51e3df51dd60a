package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCheckLocal_RefusesOnlyPathsOfOtherHosts(t *testing.T) {
	t.Parallel()
	for _, path := range []string{
		"s3://bucket/x", "s3:/bucket/x", "gs://bucket", "file:///srv/x", "git+ssh://host/x", "nas:archive", "nas:",
		"root@nas.example.com:/srv/x", "10.0.0.4:9000/bucket", "10.0.0.4:/srv", "[::1]:/srv", "//nas/share",
	} {
		if filepath.VolumeName(path) == "" { // Windows reaches a share itself.
			wantError(t, checkLocal(path), "give a local file or directory")
		}
	}
	for _, path := range []string{
		"", ".", "archive", "/srv/s3://x", "./s3:/bucket", "../a:b", "a/b:c", "archive-2027-01-04T14:00:00Z",
	} {
		mustSucceed(t, checkLocal(path))
	}
}

func TestArchiveCommands_RefuseAURL(t *testing.T) {
	t.Chdir(t.TempDir())
	const url = "s3://bucket/shop"
	for _, args := range [][]string{
		{"backup", "--follow", url}, {"verify-backup", url}, {"restore", url}, {"restore", url, "--at", "latest"},
		{"table", "changes", url, "stock", "--since", "2d ago"},
	} {
		if code, _, stderr := runCLI(t.Context(), args...); code == exitOK || !strings.Contains(stderr, "is a URL") {
			t.Errorf("%q: got exit %d and %q, want a refusal of the URL", args, code, stderr)
		}
	}
	if entries, err := os.ReadDir("."); err != nil || len(entries) > 0 {
		t.Errorf("got %v, %v; want an empty directory", entries, err)
	}
}
