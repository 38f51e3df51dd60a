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
	err := copyRaft(dir, tmp)
	if err == nil {
		err = renameDurably(tmp, name)
	}
	if err != nil {
		// Half a backup helps nobody, and takes room.
		return "", errors.Join(fmt.Errorf("raftstore: back up %s: %w: nothing else was changed; "+
			"DataDir must be writable and have room for a copy of %s", dir, err, logFile), os.RemoveAll(tmp))
	}
	return name, nil
}

// copyRaft copies the identity, the log and the snapshots into a new directory, which is on the disk
// with all that is in it when it returns.
func copyRaft(dir, to string) error {
	if err := os.Mkdir(to, 0o700); err != nil {
		return err
	}
	for _, name := range []string{identityFile, logFile} {
		b, err := os.ReadFile(filepath.Join(dir, name)) //#nosec G304 -- DataDir, which the operator names
		if err == nil {
			err = writeDurably(filepath.Join(to, name), b)
		}
		if err != nil {
			return err
		}
	}
	err := os.CopyFS(filepath.Join(to, snapshotDir), os.DirFS(filepath.Join(dir, snapshotDir)))
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // there may have been none ever
		return err
	}
	return filepath.WalkDir(to, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return syncOne(path)
	})
}
