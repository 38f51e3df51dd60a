package storage

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

const (
	reserveName    = "RESERVE"
	snapshotPrefix = "snapshot-"
	// flushCategory is the category of the files that pebble creates in a flush.
	flushCategory vfs.DiskWriteCategory = "pebble-memtable-flush"
)

func (db *DB) path(name string) string { return db.config.FS.PathJoin(db.config.Dir, name) }

// prepareDir creates and locks the directory, and removes the reserve and unfinished snapshots. It also removes the
// logs of pebble. They are always empty, but replaying one makes pebble write a manifest, which needs free space.
func (db *DB) prepareDir() error {
	fs, dir := db.config.FS, db.config.Dir
	if err := makeDir(fs, dir); err != nil {
		return err
	}
	lock, err := pebble.LockDirectory(dir, fs)
	if err != nil {
		return fmt.Errorf("lock the directory, which another node may be using: %w", err)
	}
	db.lock = lock
	names, err := fs.List(dir)
	if err != nil {
		return err
	}
	db.initialFiles = names
	for _, name := range names {
		if name == reserveName || strings.HasPrefix(name, snapshotPrefix) || strings.HasSuffix(name, ".log") {
			err = errors.Join(err, fs.Remove(db.path(name)))
		}
	}
	return errors.Join(err, db.chmod(dir, 0o700), db.chmod(db.path("LOCK"), 0o600))
}

// makeDir creates a directory and its parents durably.
func makeDir(fs vfs.FS, dir string) error {
	parent := fs.PathDir(dir)
	if _, err := fs.Stat(dir); !errors.Is(err, os.ErrNotExist) || parent == dir {
		return nil // the next operation reports any other error
	}
	if err := makeDir(fs, parent); err != nil {
		return err
	}
	if err := fs.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	file, err := fs.OpenDir(parent)
	if err != nil {
		return err
	}
	return errors.Join(file.Sync(), file.Close())
}

func (db *DB) chmod(path string, mode os.FileMode) error {
	if db.config.FS != vfs.Default {
		return nil
	}
	err := os.Chmod(path, mode)
	if errors.Is(err, os.ErrPermission) || errors.Is(err, errors.ErrUnsupported) {
		return nil // the file system has no modes, or the directory belongs to another user
	}
	return err
}

// create creates a file that only its owner can read.
func (db *DB) create(path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := db.config.FS.Create(path, category)
	if err != nil {
		return nil, err
	}
	if err := db.chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// guardFS is the file system that pebble sees.
//
// Pebble can repeat a failed write of an sstable, but ends the process if it cannot write its manifest. Suppose that
// the disk is full when pebble appends to the manifest. guardFS tries again after 10 ms, then after 20 ms, and so on up
// to once a second, and pebble sees only a slow write. If the error is EIO instead, guardFS stops the store, and tells
// pebble that the write has succeeded. That is safe because guardFS changes nothing once the store has stopped. The
// directory then looks as if the process had crashed, and DB.Err has the cause.
//
// A write to an sstable returns its error.
type guardFS struct {
	vfs.FS
	db *DB
}

// tryWrite runs a write unless the store has stopped, and records a full disk.
func (db *DB) tryWrite(write func() error) error {
	if err := db.stopError(); err != nil {
		return err
	}
	err := write()
	if fsutil.IsDiskFull(err) {
		db.outOfSpace()
	}
	return err
}

// writeMetadata runs a write and repeats it on a full disk. Any other error fails the store.
func (db *DB) writeMetadata(write func() error) {
	err := db.tryWrite(write)
	for fsutil.IsDiskFull(err) && db.opened.Load() && db.sleep(db.retryDelay()) == nil {
		err = db.tryWrite(write)
	}
	if err != nil {
		_ = db.fail(err)
	}
}

// pauseIfStopped keeps a stopped store idle. It waits for the duration, or until Close has waited for all calls.
func (db *DB) pauseIfStopped(duration time.Duration) {
	if db.ctx.Err() != nil {
		select {
		case <-db.drained:
		case <-time.After(duration):
		}
	}
}

func (fs guardFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	db := fs.db
	var file vfs.File
	create := func() (err error) {
		file, err = db.create(name, category)
		return err
	}
	if strings.HasPrefix(fs.PathBase(name), manifestMarkerPrefix) {
		// After a power failure, the marker must not name a manifest whose directory entry was lost
		// (scripts/dependencies/pebble-marker-before-manifest.sh).
		db.writeMetadata(db.sstables.Sync)
	}
	if !strings.HasSuffix(name, sstables.Suffix) {
		db.writeMetadata(create)
		if file == nil {
			return vfs.NewMem().Create("discarded", category)
		}
		if strings.HasSuffix(name, ".dbtmp") && !db.opened.Load() {
			return optionsFile{metadataFile{file, db}}, nil
		}
		return metadataFile{file, db}, nil
	}
	if category == flushCategory {
		// Flushes back off while the disk is full.
		if delay := db.retryDelay(); delay > 0 {
			_ = db.sleep(delay) // tryWrite reports the error
		}
		db.pauseIfStopped(time.Hour)
	}
	if err := db.tryWrite(create); err != nil {
		return nil, err
	}
	bufferBytes := fileBufferBytes
	if db.config.Volatile {
		bufferBytes = 1 // Buffers only save system calls.
	}
	return sstableFile{file, db, bufio.NewWriterSize(file, bufferBytes)}, nil
}

func (fs guardFS) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	fs.db.pauseRead()
	if !strings.HasSuffix(name, sstables.Suffix) {
		return fs.FS.Open(name, options...)
	}
	file, err := sstables.Retry(name, func() (vfs.File, error) { return fs.FS.Open(name, options...) })
	if err != nil {
		return nil, err
	}
	if slices.Contains(options, vfs.SequentialReadsOption) && !fs.db.config.Volatile {
		file = newReadAheadFile(file)
	}
	return blockFile{file, fs.db, name}, nil
}

func (fs guardFS) OpenDir(name string) (vfs.File, error) {
	file, err := fs.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return metadataFile{file, fs.db}, nil
}

func (fs guardFS) Link(from, to string) error {
	return fs.db.tryWrite(func() error { return fs.FS.Link(from, to) })
}

func (fs guardFS) Rename(from, to string) error {
	fs.db.writeMetadata(func() error { return fs.FS.Rename(from, to) })
	return nil
}

func (fs guardFS) Remove(name string) error {
	if fs.db.stopError() != nil {
		return nil
	}
	return fs.FS.Remove(name)
}

// pauseRead limits the rate of reads after a failure. It does not delay a replacement, which must return promptly.
func (db *DB) pauseRead() {
	if db.Err() != nil && len(db.replaceLock) > 0 {
		db.pauseIfStopped(10 * time.Millisecond)
	}
}

// sstableFile is a new sstable. Pebble only appends to it, and reads it after it has closed it.
type sstableFile struct {
	vfs.File
	db     *DB
	buffer *bufio.Writer
}

func (f sstableFile) Write(p []byte) (n int, err error) {
	err = f.db.tryWrite(func() error {
		n, err = f.buffer.Write(p)
		return err
	})
	return n, err
}

func (f sstableFile) flush() error    { return f.db.tryWrite(f.buffer.Flush) }
func (f sstableFile) Sync() error     { return cmp.Or(f.flush(), f.db.tryWrite(f.File.Sync)) }
func (f sstableFile) SyncData() error { return cmp.Or(f.flush(), f.db.tryWrite(f.File.SyncData)) }
func (f sstableFile) Close() error    { return cmp.Or(f.flush(), f.File.Close()) }

func (f sstableFile) SyncTo(length int64) (fullSync bool, err error) {
	if err := f.flush(); err != nil {
		return false, err
	}
	return f.File.SyncTo(length)
}

// blockFile is an sstable that is open for reading. Each call of ReadAt must ask for one block with its trailer, or
// for the footer.
type blockFile struct {
	vfs.File
	db   *DB
	path string
}

func (f blockFile) ReadAt(p []byte, offset int64) (int, error) {
	f.db.pauseRead()
	n, err := sstables.ReadBlock(f.File, f.path, p, offset)
	if err != nil {
		f.db.exciser.ReadFailed(f.path, offset, err)
	}
	return n, err
}

func (f blockFile) Stat() (vfs.FileInfo, error) { return sstables.Retry(f.path, f.File.Stat) }

// metadataFile is a directory, or a file other than an sstable that is open for writing.
type metadataFile struct {
	vfs.File
	db *DB
}

func (f metadataFile) Write(p []byte) (int, error) {
	rest := p
	f.db.writeMetadata(func() error {
		n, err := f.File.Write(rest)
		rest = rest[n:]
		return err
	})
	return len(p), nil
}

// Sync fails the store even if the error is ENOSPC. The kernel may drop the data after a failed
// sync, so a second sync proves nothing.
func (f metadataFile) Sync() error {
	if f.db.stopError() == nil {
		if err := f.File.Sync(); err != nil {
			_ = f.db.fail(err)
		}
	}
	return nil
}

func (f metadataFile) SyncData() error { return f.Sync() }

func (f metadataFile) Close() error {
	if err := f.File.Close(); err != nil {
		_ = f.db.fail(err)
	}
	return nil
}

// optionsFile is the OPTIONS file, which stays empty. It is the only file that pebble writes when it opens an
// existing store, so the store then opens without a free block. Pebble reads the file only to detect a change of
// the comparer, the merger or the log directory, and this package sets none of them.
type optionsFile struct{ metadataFile }

func (optionsFile) Write(p []byte) (int, error) { return len(p), nil }

// RemoveReserve frees the reserve of the closed store in dir, if it can. The reserve holds no data.
func RemoveReserve(dir string) {
	_ = vfs.Default.Remove(vfs.Default.PathJoin(dir, reserveName)) // A full store has none.
}

// createReserve allocates the reserve file. It writes zeros if the system cannot preallocate.
func (db *DB) createReserve() error {
	file, err := db.create(db.path(reserveName), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	size := db.config.ReserveBytes
	err = file.Preallocate(0, size) // does nothing on other systems than Linux
	if runtime.GOOS != "linux" || errors.Is(err, errors.ErrUnsupported) {
		zeros := make([]byte, mib)
		for err = nil; size > 0 && err == nil; size -= mib {
			_, err = file.Write(zeros[:min(size, mib)])
		}
	}
	return cmp.Or(err, file.Close())
}
