package fsutil

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, path string) *os.File {
	t.Helper()
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	must(t, err)
	t.Cleanup(func() { _ = file.Close() })
	return file
}

func TestIsPrivate_FollowsPermissions(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	file := open(t, path)
	must(t, openToAllUsers(path))
	if private, err := IsPrivate(file); private || err != nil {
		t.Errorf("a file for all users: IsPrivate = %v, %v; want false", private, err)
	}
	must(t, EnsurePrivateDir(dir))
	if private, err := IsPrivate(file); !private || err != nil {
		t.Errorf("after EnsurePrivateDir: IsPrivate = %v, %v; want true", private, err)
	}
}

func TestTryLock_ExcludesOthersUntilClose(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "lock")
	must(t, os.WriteFile(path, []byte("content"), 0o600))
	first, second := open(t, path), open(t, path)
	must(t, TryLock(first))
	if err := TryLock(second); !errors.Is(err, ErrLocked) {
		t.Fatalf("the second TryLock = %v, want ErrLocked", err)
	}
	if _, err := os.ReadFile(path); err != nil {
		t.Errorf("a locked file cannot be read: %v", err)
	}
	must(t, first.Close())
	must(t, TryLock(second))
	if err := TryLock(first); err == nil || errors.Is(err, ErrLocked) {
		t.Errorf("TryLock of a closed file = %v, want another error than ErrLocked", err)
	}
}

func TestRename_ReplacesFilesAndMovesDirectories(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	dir, moved := filepath.Join(root, "dir"), filepath.Join(root, "moved")
	must(t, os.Mkdir(dir, 0o700))
	for _, name := range []string{"old", "new"} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600))
	}
	must(t, SyncDir(dir))
	must(t, Rename(filepath.Join(dir, "new"), filepath.Join(dir, "old")))
	must(t, Rename(dir, moved))
	if got, err := os.ReadFile(filepath.Join(moved, "old")); string(got) != "new" {
		t.Errorf("the replaced file holds %q, %v; want new", got, err)
	}
	if err := Rename(dir, moved+"-again"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing source: got %v, want fs.ErrNotExist", err)
	}
}

func TestIsDiskFull_RecognizesWrappedAndFormattedErrors(t *testing.T) {
	t.Parallel()
	for _, errno := range diskFullErrors {
		for _, err := range []error{errno, fmt.Errorf("write: %w", errno), fmt.Errorf("resize: %s", errno.Error())} {
			if !IsDiskFull(err) {
				t.Errorf("IsDiskFull(%v) = false", err)
			}
		}
	}
	if IsDiskFull(nil) || IsDiskFull(fs.ErrPermission) {
		t.Error("IsDiskFull accepts other errors")
	}
}
