package fsutil

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

// Virus scanners and indexers open new files for a moment, and a rename fails during that time.
// The go command retries for the same 2 s.
const (
	renameTimeout  = 2 * time.Second
	renameInterval = 10 * time.Millisecond
)

var diskFullErrors = []syscall.Errno{
	windows.ERROR_DISK_FULL, windows.ERROR_HANDLE_DISK_FULL, windows.ERROR_DISK_QUOTA_EXCEEDED,
	syscall.ENOSPC, syscall.EDQUOT, // File systems that are written in Go return these.
}

func currentUser() (*windows.SID, error) {
	user, err := windows.GetCurrentProcessToken().GetTokenUser()
	if err != nil {
		return nil, fmt.Errorf("look up the current user: %w", err)
	}
	return user.User.Sid, nil
}

// restrict replaces the access control list. The entries of a directory inherit the new list.
func restrict(path string, info fs.FileInfo) error {
	user, err := currentUser()
	if err != nil {
		return err
	}
	inheritance := ""
	if info.IsDir() {
		inheritance = "OICI"
	}
	// In the security descriptor definition language, FA is full access, SY is SYSTEM, and BA are the administrators.
	descriptor, err := windows.SecurityDescriptorFromString(
		fmt.Sprintf("D:P(A;%[1]s;FA;;;%[2]s)(A;%[1]s;FA;;;SY)(A;%[1]s;FA;;;BA)", inheritance, user))
	if err != nil {
		return err
	}
	list, _, err := descriptor.DACL()
	if err != nil {
		return err
	}
	const parts = windows.DACL_SECURITY_INFORMATION | windows.PROTECTED_DACL_SECURITY_INFORMATION
	err = windows.SetNamedSecurityInfo(path, windows.SE_FILE_OBJECT, parts, nil, nil, list, nil)
	if errors.Is(err, errors.ErrUnsupported) {
		return nil // The file system has no access control lists.
	}
	return err
}

// IsPrivate reports whether the current user owns a file, and the file is not accessible to all users.
// A file that the administrators own counts as the user's, because an elevated process creates such files.
func IsPrivate(file *os.File) (bool, error) {
	user, err := currentUser()
	if err != nil {
		return false, err
	}
	const parts = windows.OWNER_SECURITY_INFORMATION | windows.DACL_SECURITY_INFORMATION
	descriptor, err := windows.GetSecurityInfo(windows.Handle(file.Fd()), windows.SE_FILE_OBJECT, parts)
	if err != nil {
		return false, &os.PathError{Op: "read permissions", Path: file.Name(), Err: err}
	}
	owner, _, err := descriptor.Owner()
	if err != nil || owner == nil {
		return false, err
	}
	if !owner.Equals(user) && !owner.IsWellKnown(windows.WinBuiltinAdministratorsSid) {
		return false, nil
	}
	list, _, err := descriptor.DACL()
	if err != nil || list == nil {
		return false, nil // A file without a list is accessible to all users.
	}
	allUsers := []windows.WELL_KNOWN_SID_TYPE{
		windows.WinWorldSid, windows.WinAuthenticatedUserSid, windows.WinBuiltinUsersSid,
	}
	for i := range uint32(list.AceCount) {
		var entry *windows.ACCESS_ALLOWED_ACE
		if err := windows.GetAce(list, i, &entry); err != nil {
			return false, err
		}
		trustee := (*windows.SID)(unsafe.Pointer(&entry.SidStart)) //#nosec G103 -- the SID starts at this field
		allows := entry.Header.AceType == windows.ACCESS_ALLOWED_ACE_TYPE
		if allows && slices.ContainsFunc(allUsers, trustee.IsWellKnown) {
			return false, nil
		}
	}
	return true, nil
}

// ErrLocked is the error of TryLock if another open file holds the lock. Any other error is the file system's.
const ErrLocked = windows.ERROR_LOCK_VIOLATION

// TryLock takes an exclusive lock on a file, without waiting. Closing the file or ending the process releases it.
func TryLock(file *os.File) error {
	const flags = windows.LOCKFILE_EXCLUSIVE_LOCK | windows.LOCKFILE_FAIL_IMMEDIATELY
	// Windows also denies reads of a locked range, so the range lies beyond the end of the file.
	return windows.LockFileEx(windows.Handle(file.Fd()), flags, 0, 1, 0, &windows.Overlapped{OffsetHigh: 1 << 30})
}

// CloseLocked releases the lock that TryLock took, and closes the file.
func CloseLocked(file *os.File) error { return file.Close() }

// SyncDir does nothing, because Windows cannot sync a directory. NTFS logs the changes of directories, and
// syncing a file writes that log.
func SyncDir(string) error { return nil }

// Rename renames a file or directory, and returns when the new name is durable. It replaces an existing file.
// Close both files first, because Windows cannot rename an open file.
func Rename(from, to string) error {
	err := moveFile(from, to)
	for range renameTimeout / renameInterval {
		if !errors.Is(err, windows.ERROR_ACCESS_DENIED) && !errors.Is(err, windows.ERROR_SHARING_VIOLATION) {
			break
		}
		time.Sleep(renameInterval)
		err = moveFile(from, to)
	}
	if err != nil {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
	return nil
}

func moveFile(from, to string) error {
	source, sourceErr := windows.UTF16PtrFromString(from)
	target, targetErr := windows.UTF16PtrFromString(to)
	if err := errors.Join(sourceErr, targetErr); err != nil {
		return err
	}
	return windows.MoveFileEx(source, target, windows.MOVEFILE_REPLACE_EXISTING|windows.MOVEFILE_WRITE_THROUGH)
}
