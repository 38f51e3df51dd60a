// Package fsutil has the file operations that differ between operating systems: permissions, locks, and
// making changes durable. Its functions may be called concurrently.
package fsutil

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// EnsurePrivateDir creates the directory path if necessary, and applies RestrictToOwner to it and to its direct
// children. This is needed because systemd, Docker and mkdir create world-readable directories.
//
// If another user owns path, EnsurePrivateDir still restricts the children that the current user owns.
func EnsurePrivateDir(path string) error {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	if err := RestrictToOwner(path); err != nil {
		return err
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.IsDir() || e.Type().IsRegular() {
			if err := RestrictToOwner(filepath.Join(path, e.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}

// RestrictToOwner denies other users access to one file or directory. On Unix it removes the permissions of the
// group and of others. On Windows it grants access only to the current user, SYSTEM and the administrators.
// It skips a path that does not exist, a symbolic link, and an entry that it lacks permission to change.
func RestrictToOwner(path string) error {
	info, err := os.Lstat(path)
	if err == nil && info.Mode()&fs.ModeSymlink == 0 {
		err = restrict(path, info)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("restrict permissions of %s: %w", path, err)
	}
	return nil
}

// WriteDurably replaces a file atomically. After a crash, the file has either its old or its new content.
func WriteDurably(path string, b []byte) error {
	tmp := path + ".tmp"
	//#nosec G304 -- the caller chooses the path
	f, err := os.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return Rename(tmp, path)
}

// IsDiskFull reports whether err was caused by a full disk or an exhausted quota. It also compares text, because
// bbolt and Raft format the errors of system calls without wrapping them.
func IsDiskFull(err error) bool {
	return err != nil && slices.ContainsFunc(diskFullErrors, func(errno syscall.Errno) bool {
		return errors.Is(err, errno) || strings.Contains(err.Error(), errno.Error())
	})
}
