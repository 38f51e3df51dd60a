package fault

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

func unmountFileSystem(path string) error { return syscall.Unmount(path, 0) }

// detachFileSystem unmounts a file system as soon as it is no longer in use.
func detachFileSystem(path string) error { return syscall.Unmount(path, syscall.MNT_DETACH) }

// allocate allocates size bytes of disk space for a file, from offset on.
func allocate(file *os.File, offset, size int64) error {
	return unix.Fallocate(int(file.Fd()), 0, offset, size) //#nosec G115 -- a descriptor
}

// requireOwnDisk returns an error unless MountDisk has given the node its own file system.
func requireOwnDisk(n *cluster.Node) error {
	var outer, inner syscall.Stat_t
	if err := errors.Join(syscall.Stat(n.Dir, &outer), syscall.Stat(n.DataPath(), &inner)); err != nil {
		return err
	}
	if outer.Dev == inner.Dev {
		return errors.New("the data directory is on a shared file system: call MountDisk first")
	}
	return nil
}

// stopFileSystem makes ext4 stop all I/O, without flushing its journal or the page cache.
func stopFileSystem(path string) error {
	const (
		shutdown   = 0x8004587d // EXT4_IOC_SHUTDOWN
		noLogFlush = 2          // EXT4_GOING_FLAGS_NOLOGFLUSH
	)
	dir, err := os.Open(path) //#nosec G304 -- a data directory
	if err != nil {
		return err
	}
	err = unix.IoctlSetPointerInt(int(dir.Fd()), shutdown, noLogFlush) //#nosec G115 -- a descriptor
	return errors.Join(err, dir.Close())
}

// diskSpace returns the bytes of a file system that any user may still allocate, and its size.
func diskSpace(path string) (free, total int64, err error) {
	var stat unix.Statfs_t
	err = unix.Statfs(path, &stat)
	blockSize := uint64(stat.Frsize)                                           //#nosec G115 -- positive
	return int64(stat.Bavail * blockSize), int64(stat.Blocks * blockSize), err //#nosec G115 -- a small disk
}
