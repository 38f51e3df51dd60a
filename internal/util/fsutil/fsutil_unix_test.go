//go:build unix

package fsutil

import (
	"os"
	"path/filepath"
	"testing"
)

func TestPrivateDir_RemovesGroupAndOtherPermissions(t *testing.T) {
	t.Parallel()
	root := filepath.Join(t.TempDir(), "root")
	subdir := filepath.Join(root, "subdir")
	file := filepath.Join(root, "file")
	fresh := filepath.Join(root, "fresh", "nested")
	if err := os.MkdirAll(subdir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for path, mode := range map[string]os.FileMode{root: 0o755, subdir: 0o775, file: 0o644} {
		if err := os.Chmod(path, mode); err != nil { // Chmod ignores the umask
			t.Fatal(err)
		}
	}
	for _, dir := range []string{root, fresh} {
		if err := EnsurePrivateDir(dir); err != nil {
			t.Fatal(err)
		}
	}
	for path, want := range map[string]os.FileMode{root: 0o700, subdir: 0o700, file: 0o600, fresh: 0o700} {
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s has %v, %v; want %v", path, info.Mode(), err, want)
		}
	}
}

func openToAllUsers(path string) error { return os.Chmod(path, 0o644) }
