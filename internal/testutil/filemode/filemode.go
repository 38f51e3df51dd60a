// Package filemode checks the permissions of files in tests, on every platform.
package filemode

import (
	"os"
	"runtime"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
)

// WantPrivate fails the test if other users can access the file or directory at path.
func WantPrivate(t testing.TB, path string) {
	t.Helper()
	file, err := os.Open(path) //#nosec G304 -- the test chooses the path
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	if private, err := fsutil.IsPrivate(file); !private {
		t.Errorf("%s is not private: %v", path, err)
	}
	info, err := file.Stat()
	if err != nil {
		t.Fatal(err)
	}
	if runtime.GOOS != "windows" && info.Mode().Perm()&0o077 != 0 {
		t.Errorf("%s has mode %v, want no permissions for the group and others", path, info.Mode())
	}
}
