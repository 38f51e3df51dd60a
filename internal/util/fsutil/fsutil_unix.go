//go:build unix

package fsutil

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

const (
	// groupAndOther covers all permission bits except the owner's.
	groupAndOther fs.FileMode = 0o077
	// other covers the permission bits of users other than the owner and the group.
	other fs.FileMode = 0o007
)

var diskFullErrors = []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT}

func restrict(path string, info fs.FileInfo) error {
	if info.Mode()&groupAndOther == 0 {
		return nil
	}
	return os.Chmod(path, info.Mode()&^groupAndOther)
}

// IsPrivate reports whether the current user owns a file, and the file is not accessible to all users.
func IsPrivate(file *os.File) (bool, error) {
	info, err := file.Stat()
	if err != nil {
		return false, err
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && int64(stat.Uid) == int64(os.Geteuid()) && info.Mode()&other == 0, nil
}

// ErrLocked is the error of TryLock if another open file holds the lock. Any other error is the file system's.
const ErrLocked = syscall.EWOULDBLOCK

// TryLock takes an exclusive lock on a file, without waiting. Release the lock with CloseLocked. Ending the process
// releases it too.
func TryLock(file *os.File) error {
	return syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) //#nosec G115 -- a descriptor
}

// CloseLocked releases the lock that TryLock took, and closes the file. Closing alone is not enough, because a child
// process shares the file and its lock from fork until exec.
func CloseLocked(file *os.File) error {
	unlockErr := syscall.Flock(int(file.Fd()), syscall.LOCK_UN) //#nosec G115 -- a descriptor
	return errors.Join(unlockErr, file.Close())
}

// SyncDir makes the entries of a directory durable.
func SyncDir(path string) error {
	dir, err := os.Open(path) //#nosec G304 -- the caller chooses the path
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// Rename renames a file or directory, and returns when the new name is durable. It replaces an existing file.
// Close both files first, because Windows cannot rename an open file.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(to))
}
