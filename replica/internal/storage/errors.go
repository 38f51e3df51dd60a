package storage

import (
	"errors"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

// IsRetryable reports whether a Drop or an Install that has returned the error may succeed later.
func IsRetryable(err error) bool { return errors.Is(err, ErrFull) || errors.Is(err, kv.ErrDamaged) }

// openError converts an error of pebble.Open to a *kv.DamageError if the stored files have caused it.
func (db *DB) openError(err error) error {
	var errno syscall.Errno
	isEnvironment := errors.As(err, &errno) && errno != syscall.EIO && !errors.Is(err, os.ErrNotExist)
	if isEnvironment || fsutil.IsDiskFull(err) || errors.Is(err, os.ErrPermission) {
		return err
	}
	if errors.Is(err, pebble.ErrDBDoesNotExist) {
		return &kv.DamageError{File: db.path(manifestMarkerPrefix + "*"), Err: err}
	}
	if db.hasFile("", sstables.Suffix) && !db.hasFile(formatMarkerPrefix, "") {
		return &kv.DamageError{File: db.path(formatMarkerPrefix + "*"), Err: err}
	}
	if pathErr, ok := errors.AsType[*os.PathError](err); ok && errno == syscall.EIO {
		return &kv.DamageError{File: pathErr.Path, Err: err}
	}
	if path := db.findLostSSTable(); path != "" {
		return &kv.DamageError{File: path, Err: err}
	}
	if pebble.IsCorruptionError(err) || errors.Is(err, os.ErrNotExist) || errno == syscall.EIO {
		manifest := db.path(manifestPrefix + "*")
		if description, peekErr := pebble.Peek(db.config.Dir, db.config.FS); peekErr == nil && description.Exists {
			manifest = description.ManifestFilename
		}
		return &kv.DamageError{File: manifest, Err: err}
	}
	return err
}

// findLostSSTable returns the path of an sstable that is missing or has the wrong size, or "". It changes no file.
//
// Pebble refuses a store with such a file, but names the file only in the text of its error. If it is told to skip that
// check and to open each sstable, it reports the first bad one in a pebble.DataCorruptionInfo.
func (db *DB) findLostSSTable() string {
	options := db.options.Clone()
	options.ReadOnly = true
	options.DisableConsistencyCheck = true
	store, err := pebble.Open(db.config.Dir, options)
	if err != nil {
		return ""
	}
	defer store.Close()
	levels, err := store.SSTables(pebble.WithProperties())
	if err != nil {
		return sstables.DamagedPath(err)
	}
	// All sstables are valid, but one may have been replaced by another. Pebble does not reveal the expected size of a
	// file whose sstables are virtual, so such a file is blamed only if no other has the wrong size.
	suspect := ""
	for _, info := range slices.Concat(levels...) {
		path := db.sstables.PathOf(info)
		if info.Virtual {
			suspect = db.path("*" + sstables.Suffix)
		} else if file, err := db.config.FS.Stat(path); err != nil || file.Size() != byteCount(info.Size) {
			return path
		}
	}
	return suspect
}

// hasFile reports whether Open found a file whose name has the prefix and the suffix.
func (db *DB) hasFile(prefix, suffix string) bool {
	return slices.ContainsFunc(db.initialFiles, func(name string) bool {
		return strings.HasPrefix(name, prefix) && strings.HasSuffix(name, suffix)
	})
}
