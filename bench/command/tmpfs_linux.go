package command

import "syscall"

// isOnTmpfs reports whether the directory exists on tmpfs.
func isOnTmpfs(dir string) bool {
	const tmpfsMagic = 0x01021994 // see statfs(2)
	var stat syscall.Statfs_t
	return syscall.Statfs(dir, &stat) == nil && stat.Type == tmpfsMagic
}
