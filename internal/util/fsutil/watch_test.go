package fsutil

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestWatchFiles_ReportsOnlyALostFile(t *testing.T) {
	replace := func(path string) error { return WriteDurably(path, nil) }
	createAndDelete := func(path string) error {
		err := replace(path)
		time.Sleep(2 * watchInterval)
		return errors.Join(err, os.Remove(path))
	}
	tests := map[string]struct {
		file   string
		change func(path string) error
		isLost bool
	}{
		"the directory is deleted":     {".", os.RemoveAll, true},
		"the directory is moved":       {".", func(dir string) error { return os.Rename(dir, dir+".old") }, true},
		"a held file is deleted":       {"held", os.Remove, true},
		"a held file is replaced":      {"held", replace, runtime.GOOS != "windows"}, // It locks an open file's name.
		"a held file is written":       {"held", func(path string) error { return os.Truncate(path, 10) }, false},
		"a rewritten file is deleted":  {"rewritten", os.Remove, true},
		"a rewritten file is replaced": {"rewritten", replace, false},
		"a later file is deleted":      {"later", createAndDelete, true},
		"another file is deleted":      {"other", createAndDelete, false},
	}
	for name, tc := range tests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				t.Chdir(t.TempDir())
				dir, _ := filepath.Abs("data")
				err := errors.Join(os.Mkdir(dir, 0o700), replace("data/held"), replace("data/rewritten"))
				ctx, cancel := context.WithCancel(t.Context())
				result := make(chan error)
				go func() { result <- WatchFiles(ctx, "data", []string{"held", "later"}, "rewritten") }()
				time.Sleep(time.Millisecond)
				t.Chdir(t.TempDir()) // That must not look like a loss.
				if err := errors.Join(err, tc.change(filepath.Join(dir, tc.file))); err != nil {
					t.Error(err)
				}
				time.Sleep(time.Second)
				cancel()
				err = <-result
				if (err != nil) != tc.isLost || (tc.isLost && !strings.Contains(err.Error(), dir)) {
					t.Errorf("WatchFiles = %v, want an error with the path: %t", err, tc.isLost)
				}
			})
		})
	}
}
