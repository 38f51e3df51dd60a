package wal

import (
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/skshohagmiah/clusterkit/internal/util/fstree"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
)

// directory holds the segment files. Every change is durable when its method returns.
type directory interface {
	exists(name string) (bool, error)
	// create creates or replaces a file of size bytes that holds prefix and then zeros.
	create(name string, prefix []byte, size int64) error
	// zero overwrites a range of a file with zeros. It may run concurrently with writes to other ranges.
	zero(name string, offset, length int64) error
	rename(from, to string) error
	// open opens a file and returns its size. Everything that can be read from the file is durable.
	open(name string) (file, int64, error)
}

type file interface {
	io.ReaderAt
	io.Closer
	// writeDurably writes whole sectors from aligned memory and returns when they are durable.
	writeDurably(sectors []byte, offset int64) error
}

// osDirectory is a directory of the operating system.
type osDirectory struct {
	path       string
	logger     *slog.Logger
	loggedPath string
	// sparse makes create allocate no space.
	sparse bool
}

func (d *osDirectory) exists(name string) (bool, error) {
	_, err := os.Stat(filepath.Join(d.path, name))
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

func (d *osDirectory) create(name string, prefix []byte, size int64) error {
	if err := fstree.MkdirAllDurably(filepath.Clean(d.path)); err != nil {
		return err
	}
	//#nosec G304 -- the operator chooses the directory
	f, err := os.OpenFile(filepath.Join(d.path, name), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(d.initialize(f, prefix, size), f.Close()); err != nil {
		return errors.Join(err, os.Remove(f.Name())) // Do not leave the disk full.
	}
	return fsutil.SyncDir(d.path)
}

// initialize allocates a new file and durably writes its prefix. If the file system can allocate space without
// writing it, initialize writes only the first initialZeroBytes; see zeroer.
func (d *osDirectory) initialize(f *os.File, prefix []byte, size int64) error {
	err := f.Truncate(size)
	if err == nil && !d.sparse {
		length := size
		if preallocate(f, size) == nil {
			length = min(size, initialZeroBytes)
		}
		err = writeZeros(f, 0, length)
	}
	if err != nil {
		return err
	}
	if _, err := f.WriteAt(prefix, 0); err != nil {
		return err
	}
	return f.Sync()
}

// zero opens the file again, because a sync through the log's descriptor could consume the error of a batch.
func (d *osDirectory) zero(name string, offset, length int64) error {
	f, err := os.OpenFile(filepath.Join(d.path, name), os.O_WRONLY, 0) //#nosec G304 -- the operator chooses the path
	if err != nil {
		return err
	}
	return errors.Join(writeZeros(f, offset, length), f.Sync(), f.Close())
}

func writeZeros(f *os.File, offset, length int64) error {
	zeros := make([]byte, min(length, zeroChunkBytes))
	for end := offset + length; offset < end; offset += zeroChunkBytes {
		if _, err := f.WriteAt(zeros[:min(end-offset, zeroChunkBytes)], offset); err != nil {
			return err
		}
	}
	return nil
}

func (d *osDirectory) rename(from, to string) error {
	return fsutil.Rename(filepath.Join(d.path, from), filepath.Join(d.path, to))
}

func (d *osDirectory) open(name string) (file, int64, error) {
	//#nosec G304 -- the operator chooses the directory
	buffered, err := os.OpenFile(filepath.Join(d.path, name), os.O_RDWR, 0)
	if err != nil {
		return nil, 0, err
	}
	f := &osFile{File: buffered, dir: d}
	if err := f.prepare(); err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	// A killed process may have left data or a rename in the page cache.
	info, err := f.Stat()
	if err := errors.Join(err, f.Sync(), fsutil.SyncDir(d.path)); err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return f, info.Size(), nil
}

// logWritePath logs how writes reach the disk, after the first write and whenever that changes.
func (d *osDirectory) logWritePath(path string) {
	if path != d.loggedPath {
		d.loggedPath = path
		d.logger.Info("table log write path selected", "write_path", path, "dir", d.path)
	}
}
