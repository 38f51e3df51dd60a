// Package fstree makes trees of directories durable, and measures their files. It is not public API, and may change in
// any release. Only tables and disaster recovery keep such trees, so a program without them does not link it.
package fstree

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
)

// MkdirAllDurably creates a directory and its missing parents, so that they survive a crash. path must be clean.
func MkdirAllDurably(path string) error {
	parent := filepath.Dir(path)
	if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) || parent == path {
		return err
	}
	if err := MkdirAllDurably(parent); err != nil {
		return err
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	return fsutil.SyncDir(parent)
}

// Sync makes dir and everything below it durable.
func Sync(dir string) error {
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir():
			return fsutil.SyncDir(path)
		}
		return syncFile(path)
	})
}

func syncFile(path string) error {
	// Windows syncs only a file that is open for writing.
	file, err := os.OpenFile(path, os.O_WRONLY, 0) //#nosec G304 -- the caller chooses the path
	if err != nil {
		return err
	}
	return errors.Join(file.Sync(), file.Close())
}
