package fault

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// TableFiles matches the files that hold a node's table data, relative to its data directory.
const TableFiles = "replica/data/[0-9]*.sst"

// RotValue flips one bit of a value in each table file of the node that contains the value. The node may be running.
// It gets a checksum error when it reads that block. RotValue reports whether it has changed a file. It does not
// find a value that is still in memory, or one that can be compressed.
func RotValue(n *cluster.Node, value []byte) (changed bool, err error) {
	paths, err := filepath.Glob(n.DataPath(TableFiles))
	if err != nil {
		return false, err
	}
	for _, path := range paths {
		found, err := flipBitOf(path, value)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // A compaction may have deleted the file.
			return changed, err
		}
		changed = changed || found
	}
	return changed, nil
}

func flipBitOf(path string, value []byte) (found bool, err error) {
	content, err := os.ReadFile(path) //#nosec G304 -- in a data directory
	if err != nil {
		return false, err
	}
	offset := bytes.Index(content, value)
	if offset < 0 {
		return false, nil
	}
	file, err := os.OpenFile(path, os.O_WRONLY, 0) //#nosec G304 -- in a data directory
	if err != nil {
		return false, err
	}
	_, err = file.WriteAt([]byte{content[offset] ^ 1}, int64(offset))
	return true, errors.Join(err, file.Close())
}

// NearlyFullDisk restarts the node with its data on a new file system of the given size, of which another file
// leaves only the given percentage free. Healing restarts the node with its data on the previous file system.
// The node must not have a disk from MountDisk.
func NearlyFullDisk(mebibytes, freePercent int) Fault {
	return Fault{Name: "nearly-full-disk", Tool: "mkfs.ext4", Apply: func(ctx context.Context, t Target) (Heal, error) {
		inTransit := filepath.Join(t.Dir, "data-in-transit")
		if err := errors.Join(t.Stop(), os.Rename(t.DataPath(), inTransit)); err != nil {
			return nil, err
		}
		unmount, err := MountDisk(t.Node, mebibytes)
		if err != nil {
			return nil, err
		}
		if err := copyDirectory(inTransit, t.DataPath()); err != nil {
			return nil, errors.Join(err, unmount())
		}
		filler := t.DataPath("filler")
		if err := errors.Join(os.RemoveAll(inTransit), fillUntil(filler, freePercent)); err != nil {
			return nil, errors.Join(err, unmount())
		}
		heal := func(ctx context.Context) error {
			if err := errors.Join(t.Stop(), os.Remove(filler), copyDirectory(t.DataPath(), inTransit)); err != nil {
				return errors.Join(err, unmount())
			}
			if err := errors.Join(unmount(), os.Remove(DiskImage(t.Node)), os.Remove(t.DataPath())); err != nil {
				return err
			}
			if err := os.Rename(inTransit, t.DataPath()); err != nil {
				return err
			}
			return t.startIfStopped(ctx)
		}
		return heal, t.startIfStopped(ctx)
	}}
}

// copyDirectory copies a directory with its permissions. Space that a file has reserved stays allocated.
func copyDirectory(from, to string) error {
	return runTool("cp", "--archive", "--sparse=never", "--no-target-directory", from, to)
}

// fillUntil creates a file that leaves the given percentage of its file system free.
func fillUntil(path string, freePercent int) error {
	free, total, err := diskSpace(filepath.Dir(path))
	if err != nil {
		return err
	}
	filler, err := os.Create(path) //#nosec G304 -- in a data directory
	if err != nil {
		return err
	}
	err = allocate(filler, 0, free-total*int64(freePercent)/100)
	return errors.Join(err, filler.Close())
}
