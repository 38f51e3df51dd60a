//go:build !linux

package wal

import (
	"errors"
	"os"
)

// osFile writes through the page cache.
type osFile struct {
	*os.File
	dir *osDirectory
}

func preallocate(*os.File, int64) error { return errors.ErrUnsupported }

func (f *osFile) prepare() error { return nil }

func (f *osFile) writeDurably(sectors []byte, offset int64) error {
	if _, err := f.WriteAt(sectors, offset); err != nil {
		return err
	}
	f.dir.logWritePath("buffered")
	return f.Sync()
}
