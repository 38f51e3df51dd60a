package recovery

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/fstree"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
)

// backUp copies the identity, the log and the snapshots into a new subdirectory of the DataDir, and returns
// its path. It writes to a temporary name and then renames, so a backup with the final name is complete and
// durable.
func backUp(dir string, now time.Time) (string, error) {
	name := filepath.Join(dir, "recover-backup-"+now.UTC().Format("20060102T150405.000Z"))
	if _, err := os.Lstat(name); !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("raftstore: backup %s already exists: wait a second and try again", name)
	}
	tmp := name + ".tmp"
	err := copyRaftFiles(dir, tmp)
	if err == nil {
		err = fsutil.Rename(tmp, name)
	}
	if err != nil {
		// An incomplete backup is useless and takes disk space.
		return "", errors.Join(fmt.Errorf("raftstore: back up %s: %w: nothing else was changed; "+
			"DataDir must be writable and have free space for a copy of %s", dir, err, disk.LogFile),
			os.RemoveAll(tmp))
	}
	return name, nil
}

// copyRaftFiles copies the identity, the log and the snapshots into a new directory, and syncs the copies.
func copyRaftFiles(dir, to string) error {
	if err := os.Mkdir(to, 0o700); err != nil {
		return err
	}
	for _, name := range []string{disk.IdentityFile, disk.LogFile} {
		b, err := os.ReadFile(filepath.Join(dir, name)) //#nosec G304 -- the operator chooses DataDir
		if err == nil {
			err = fsutil.WriteDurably(filepath.Join(to, name), b)
		}
		if err != nil {
			return err
		}
	}
	if err := copySnapshots(filepath.Join(dir, disk.SnapshotDir), filepath.Join(to, disk.SnapshotDir)); err != nil {
		return err
	}
	return fstree.Sync(to)
}

func copySnapshots(from, to string) error {
	info, err := os.Stat(from)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil // The node has never taken a snapshot.
	case err != nil:
		return err
	case !info.IsDir():
		return fmt.Errorf("%s is not a directory", from)
	}
	return os.CopyFS(to, os.DirFS(from))
}
