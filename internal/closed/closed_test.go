package closed

import (
	"os"
	"path/filepath"
	"testing"
)

func TestDir(t *testing.T) {
	t.Parallel()
	open := filepath.Join(t.TempDir(), "open")
	inside, file, fresh := filepath.Join(open, "inside"), filepath.Join(open, "file"), filepath.Join(open,
		"fresh", "one")
	if err := os.MkdirAll(inside, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for path, mode := range map[string]os.FileMode{open: 0o755, inside: 0o775, file: 0o644} {
		if err := os.Chmod(path, mode); err != nil { // whatever the umask is
			t.Fatal(err)
		}
	}
	for _, dir := range []string{open, fresh} {
		if err := Dir(dir); err != nil {
			t.Fatal(err)
		}
	}
	for path, want := range map[string]os.FileMode{open: 0o700, inside: 0o700, file: 0o600, fresh: 0o700} {
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s has %v, %v; want %v", path, info.Mode(), err, want)
		}
	}
}
