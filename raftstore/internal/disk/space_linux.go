package disk

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// allocate allocates disk space for the first size bytes of a file. It changes neither its length nor its content.
func allocate(path string, size int64) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0) //#nosec G304 -- the operator chooses DataDir
	if err != nil {
		return err
	}
	err = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, size) //#nosec G115 -- a descriptor
	return errors.Join(err, f.Close())
}

// exchange swaps two files atomically.
func exchange(a, b string) error {
	return unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE)
}
