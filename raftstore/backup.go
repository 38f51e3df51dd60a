package raftstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// backUp copies what Raft has in the DataDir, and the identity that it belongs
// to, into a directory of its own inside the DataDir, durably. The directory
// bears its name once it is complete, and no earlier.
func backUp(dir string, now time.Time) (string, error) {
	name := filepath.Join(dir, "recover-backup-"+now.UTC().Format("20060102T150405.000Z"))
	if _, err := os.Lstat(name); !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("raftstore: backup %s exists already: wait a second and try again", name)
	}
	tmp := name + ".tmp"
	err := os.Mkdir(tmp, 0o700)
	for _, f := range []string{identityFile, logFile} {
		if err == nil {
			err = copyTo(filepath.Join(dir, f), filepath.Join(tmp, f))
		}
	}
	if err == nil {
		err = os.CopyFS(filepath.Join(tmp, snapshotDir), os.DirFS(filepath.Join(dir, snapshotDir)))
		if errors.Is(err, fs.ErrNotExist) {
			err = nil // there were none ever
		}
	}
	if err == nil {
		err = syncAll(tmp)
	}
	if err == nil {
		err = os.Rename(tmp, name)
	}
	if err == nil {
		err = syncOne(dir)
	}
	if err != nil {
		// Half a backup helps nobody, and takes room.
		return "", errors.Join(fmt.Errorf("raftstore: back up %s: %w: nothing else was changed; "+
			"DataDir must be writable and have room for a copy of %s", dir, err, logFile), os.RemoveAll(tmp))
	}
	return name, nil
}

func copyTo(from, to string) error {
	b, err := os.ReadFile(from) //#nosec G304 -- the file lies in DataDir, which the operator names
	if err != nil {
		return err
	}
	return writeDurably(to, b)
}

// syncAll has a directory and all that is in it on the disk when it returns.
func syncAll(dir string) error {
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return syncOne(path)
	})
}
