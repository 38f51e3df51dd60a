package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// Pebble's manifest lists the sstables, and a marker file names the current manifest. Pebble takes a directory without
// that marker for a new store, and a shortened manifest for an interrupted write. In both cases it opens the store
// without an error, and deletes the sstables that it does not know.
//
// The store therefore keeps a seal: the length and the checksum of the durable part of the current manifest.
// CheckFiles compares them before pebble sees the directory. Suppose that the seal says "manifest 7 has 4,000 bytes",
// and that a faulty copy has left 3,000. Pebble would delete the sstables that the last 1,000 bytes list. CheckFiles
// refuses the directory instead. A manifest of 5,000 bytes is fine if its first 4,000 match: the seal is merely old.
//
// Invariant: the seal describes only what was durable when it was written. A lost, torn or outdated seal thus
// weakens the check but never fails it, so the store neither syncs the seal nor fails if it cannot write it.

const (
	manifestPrefix       = "MANIFEST-"
	manifestMarkerPrefix = "marker.manifest."
	formatMarkerPrefix   = "marker.format-version."
)

// seal describes a prefix of a manifest. Its file holds the fields in little-endian order, and then their CRC.
type seal struct {
	Manifest uint64 // the file number
	Length   int64
	Checksum uint32
}

func (s seal) encode() []byte {
	b, _ := binary.Append(nil, binary.LittleEndian, s) // It cannot fail for a type of fixed size.
	return binary.LittleEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

// readSeal returns the zero seal unless path holds a valid one.
func readSeal(fs vfs.FS, path string) seal {
	file, err := fs.Open(path)
	if err != nil {
		return seal{}
	}
	defer func() { _ = file.Close() }() // The file was only read.
	var s seal
	encoded := s.encode()
	if _, err := io.ReadFull(file, encoded); err != nil {
		return seal{}
	}
	if _, err := binary.Decode(encoded, binary.LittleEndian, &s); err != nil || !slices.Equal(encoded, s.encode()) {
		return seal{}
	}
	return s
}

// manifestNumber returns the number in the name of a manifest or of its marker, or 0 if there is none.
func manifestNumber(name string) uint64 {
	_, digits, _ := strings.Cut(name, manifestPrefix)
	number, _ := strconv.ParseUint(digits, 10, 64) // A syntax error yields 0.
	return number
}

// CheckFiles returns a *kv.DamageError if Open would mistake the store for an empty or an older one. mustExist states
// that the store has been created before. CheckFiles uses Dir, SealPath and FS, and writes nothing.
func CheckFiles(config Config, mustExist bool) error {
	fs := config.FS
	if fs == nil {
		fs = vfs.Default
	}
	names, err := fs.List(config.Dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	var current uint64
	var hasTables, hasFormat bool
	for _, name := range names {
		switch {
		case strings.HasPrefix(name, manifestMarkerPrefix):
			current = max(current, manifestNumber(name))
		case strings.HasPrefix(name, formatMarkerPrefix):
			hasFormat = true
		case strings.HasSuffix(name, ".sst"):
			hasTables = true
		case strings.HasPrefix(name, "OPTIONS-"):
			if err := checkOptions(fs, fs.PathJoin(config.Dir, name)); err != nil {
				return err
			}
		}
	}
	sealed := readSeal(fs, config.SealPath)
	manifest := fs.PathJoin(config.Dir, fmt.Sprintf("%s%06d", manifestPrefix, current))
	switch {
	case current == 0 && (mustExist || hasTables || sealed.Manifest > 0):
		return &kv.DamageError{File: fs.PathJoin(config.Dir, manifestMarkerPrefix+"*"), Err: os.ErrNotExist}
	case current == 0:
		return nil
	case hasTables && !hasFormat:
		return &kv.DamageError{File: fs.PathJoin(config.Dir, formatMarkerPrefix+"*"), Err: os.ErrNotExist}
	case !slices.Contains(names, fs.PathBase(manifest)):
		return &kv.DamageError{File: manifest, Err: os.ErrNotExist}
	case current < sealed.Manifest:
		return &kv.DamageError{File: manifest, Err: fmt.Errorf("the store had reached manifest %d", sealed.Manifest)}
	case current == sealed.Manifest:
		return sealed.verify(fs, manifest)
	}
	return nil
}

// checkOptions checks that an options file is empty (see optionsFile), or starts like one that pebble has written.
func checkOptions(fs vfs.FS, path string) error {
	const header = "[Version]"
	file, err := fs.Open(path)
	if err != nil {
		return err
	}
	start, err := io.ReadAll(io.LimitReader(file, int64(len(header))))
	if err == nil && len(start) > 0 && string(start) != header {
		err = &kv.DamageError{File: path, Err: errors.New("it is invalid, but holds no data, so you can delete it")}
	}
	return errors.Join(err, file.Close())
}

// verify checks that the file starts with the sealed bytes.
func (s seal) verify(fs vfs.FS, path string) error {
	file, err := fs.Open(path)
	if err != nil {
		return err
	}
	checksum := crc32.NewIEEE()
	length, err := io.Copy(checksum, io.LimitReader(file, s.Length))
	switch err := errors.Join(err, file.Close()); {
	case err != nil:
		return err
	case length < s.Length:
		return &kv.DamageError{File: path, Err: fmt.Errorf("it has %d bytes instead of %d", length, s.Length)}
	case checksum.Sum32() != s.Checksum:
		return &kv.DamageError{File: path, Err: errors.New("checksum mismatch")}
	}
	return nil
}

// sealingFS observes pebble's writes, and keeps the seal up to date. Pebble syncs a new manifest, creates its marker,
// and syncs the directory. Only then is the manifest the current one after a crash.
type sealingFS struct {
	vfs.FS
	db *DB

	mu sync.Mutex
	// synced is the durable part of the newest manifest, and written is the content of the seal file.
	synced, written seal
	// marked is the manifest of the newest marker, and current is that of the newest durable marker.
	marked, current uint64
}

// withSeal returns a file system that maintains Config.SealPath, if that is set.
func (db *DB) withSeal(fs vfs.FS) vfs.FS {
	if db.config.SealPath == "" || db.config.Volatile {
		return fs
	}
	return &sealingFS{FS: fs, db: db}
}

func (fs *sealingFS) Create(path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	name := fs.PathBase(path)
	file, err := fs.FS.Create(path, category)
	switch {
	case err != nil:
		return nil, err
	case strings.HasPrefix(name, manifestPrefix):
		return &sealedManifest{File: file, fs: fs, content: seal{Manifest: manifestNumber(name)}}, nil
	case strings.HasPrefix(name, manifestMarkerPrefix):
		fs.update(func() { fs.marked = manifestNumber(name) })
	}
	return file, nil
}

func (fs *sealingFS) OpenDir(path string) (vfs.File, error) {
	file, err := fs.FS.OpenDir(path)
	if err != nil {
		return nil, err
	}
	return sealedDirectory{File: file, fs: fs}, nil
}

// update changes the state, and writes the seal if it is due.
func (fs *sealingFS) update(change func()) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	change()
	// After the store has stopped, guardFS reports success for writes that it has discarded.
	if fs.synced == fs.written || fs.synced.Manifest != fs.current || fs.db.stopError() != nil {
		return
	}
	if err := fs.writeSeal(); err != nil {
		fs.db.config.Logger.Debug("cannot write the seal of the manifest", "error", err)
		return
	}
	fs.written = fs.synced
}

// writeSeal overwrites the file in place, which needs no free space on most file systems.
func (fs *sealingFS) writeSeal() error {
	path := fs.db.config.SealPath
	file, err := fs.db.config.FS.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(fs.synced.encode(), 0)
	return errors.Join(err, file.Close(), fs.db.chmod(path, 0o600))
}

// sealedManifest is a manifest that is open for writing.
type sealedManifest struct {
	vfs.File
	fs      *sealingFS
	content seal
}

func (f *sealedManifest) Write(p []byte) (int, error) {
	f.content.Length += int64(len(p))
	f.content.Checksum = crc32.Update(f.content.Checksum, crc32.IEEETable, p) // Write may modify p.
	return f.File.Write(p)
}

func (f *sealedManifest) Sync() error {
	if err := f.File.Sync(); err != nil {
		return err
	}
	f.fs.update(func() { f.fs.synced = f.content })
	return nil
}

// sealedDirectory is the directory of the store.
type sealedDirectory struct {
	vfs.File
	fs *sealingFS
}

func (d sealedDirectory) Sync() error {
	d.fs.mu.Lock()
	marked := d.fs.marked
	d.fs.mu.Unlock()
	if err := d.File.Sync(); err != nil {
		return err
	}
	d.fs.update(func() { d.fs.current = max(d.fs.current, marked) })
	return nil
}
