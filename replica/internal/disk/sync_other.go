//go:build !linux

package disk

import (
	"errors"
	"os"
	"runtime"
)

// syncFolder has nothing to do on Windows, which cannot.
func syncFolder(f *os.File) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	return f.Sync()
}

// openDirect is for Linux.
func openDirect(*os.File) (storer, error) { return nil, errors.ErrUnsupported }
