// Package disk is the folder in which a node keeps replicated state: a real one, or one
// in memory that loses what was not synced, fills up and breaks, for tests.
package disk

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/skshohagmiah/clusterkit/internal/quick"
)

// File is one of a Disk.
type File interface {
	io.ReaderAt
	io.WriterAt
	// Sync returns when everything written is on disk.
	Sync() error
	// Store is WriteAt and Sync, for blocks of 512 bytes.
	Store(b []byte, at int64) error
	// Note writes within the file, in some nanoseconds, what the next process is to find if
	// this one is killed. A power cut may take it back. It may be called concurrently.
	Note(b []byte, at int64)
	io.Closer
}

// Disk is a folder of files. What its methods change is on disk when they return.
type Disk interface {
	// Open opens a file to be read and written, and makes an empty one if there is none.
	Open(name string) (File, error)
	// Rename replaces a file, or makes one, by another.
	Rename(from, to string) error
	// Share gives a file a second name. It must not be written to any more.
	Share(name, as string) error
	// Remove removes a file; one that is not there is no error.
	Remove(name string) error
	// Names returns the names of all files.
	Names() ([]string, error)
	// Free returns for how many bytes there is room; the highest number if that is not known.
	Free() int64
}

// Fill writes zeros to a file up to a size, so that no later write needs more room.
func Fill(f File, size int64) error {
	zeros := make([]byte, 1<<20)
	for at := int64(0); at < size; at += int64(len(zeros)) {
		if _, err := f.WriteAt(zeros[:min(int64(len(zeros)), size-at)], at); err != nil {
			return fmt.Errorf("it needs %d bytes: %w", size, err)
		}
	}
	return f.Sync()
}

// folder is a Disk.
type folder string

// Dir returns a folder, which it makes if it is not there.
func Dir(path string) (Disk, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, err
	}
	return folder(filepath.Clean(path)), folder(filepath.Dir(filepath.Clean(path))).sync()
}

// Touch makes an empty file, and its folder, unless they are there. It returns when both are on disk.
func Touch(path string) error {
	d, err := Dir(filepath.Dir(path))
	if err != nil {
		return err
	}
	f, err := d.Open(filepath.Base(path))
	if err != nil {
		return err
	}
	return f.Close()
}

func (d folder) path(name string) string { return filepath.Join(string(d), filepath.Base(name)) }

// sync has the folder itself on disk: the names in it.
func (d folder) sync() error {
	f, err := os.Open(string(d))
	if err != nil {
		return err
	}
	return errors.Join(syncFolder(f), f.Close())
}

func (d folder) Open(name string) (File, error) {
	f, err := os.OpenFile(d.path(name), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := d.sync(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &file{File: f, notes: sync.OnceValue(func() *quick.Memory { return quick.Map(f) })}, nil
}

func (f *file) Note(b []byte, at int64) {
	if !f.notes().Write(b, at) {
		_, _ = f.WriteAt(b, at) // a full disk is no reason to stop
	}
}

// file is one of a folder.
type file struct {
	*os.File
	direct storer // see openDirect; nil: not tried yet, or the system cannot
	tried  bool
	notes  func() *quick.Memory
}

// storer is a quicker way to File.Store, which a system may have.
type storer interface {
	Store(b []byte, at int64) error
	io.Closer
}

func (f *file) Store(b []byte, at int64) error {
	if !f.tried {
		f.tried = true
		f.direct, _ = openDirect(f.File) // without it the other way does
	}
	if f.direct != nil {
		err := f.direct.Store(b, at)
		if !errors.Is(err, syscall.EINVAL) {
			return err
		}
		_ = f.direct.Close() // the disk has larger blocks
		f.direct = nil
	}
	if _, err := f.WriteAt(b, at); err != nil {
		return err
	}
	return f.Sync()
}

func (f *file) Close() error {
	if f.direct != nil {
		return errors.Join(f.direct.Close(), f.File.Close())
	}
	return f.File.Close()
}

func (d folder) Rename(from, to string) error {
	if err := os.Rename(d.path(from), d.path(to)); err != nil {
		return err
	}
	return d.sync()
}

func (d folder) Share(name, as string) error {
	if err := os.Link(d.path(name), d.path(as)); err == nil {
		return d.sync()
	}
	from, err := os.Open(d.path(name)) // the file system has no links
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }()
	to, err := os.OpenFile(d.path(as), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(to, from)
	return errors.Join(err, to.Sync(), to.Close(), d.sync())
}

func (d folder) Remove(name string) error {
	if err := os.Remove(d.path(name)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return d.sync()
}

func (d folder) Names() ([]string, error) {
	all, err := os.ReadDir(string(d))
	names := make([]string, len(all))
	for i, e := range all {
		names[i] = e.Name()
	}
	return names, err
}
