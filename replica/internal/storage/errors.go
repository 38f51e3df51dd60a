package storage

import (
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// readAttempts is how often the store tries to read a table before it considers the table damaged.
const readAttempts = 3

// IsRetryable reports whether a Drop or an Install that has returned the error may succeed later.
func IsRetryable(err error) bool { return errors.Is(err, ErrFull) || errors.Is(err, kv.ErrDamaged) }

// tableReadError is an error of the file system for a read of a table.
type tableReadError struct {
	path string
	err  error
}

func (e *tableReadError) Error() string { return e.err.Error() }
func (e *tableReadError) Unwrap() error { return e.err }

// guardRead runs a read of a file. For a table, it retries the read and adds the path to its error.
func guardRead[T any](path string, read func() (T, error)) (T, error) {
	result, err := read()
	if err == nil || !strings.HasSuffix(path, tableSuffix) {
		return result, err
	}
	for attempt := 1; attempt < readAttempts && err != nil && !errors.Is(err, io.EOF); attempt++ {
		result, err = read()
	}
	if err == nil {
		return result, nil
	}
	return result, &tableReadError{path: path, err: err}
}

// damagedTable returns the path of the table that has caused an error, or "" if the error has another cause.
func damagedTable(err error) string {
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		return info.Path
	}
	var readErr *tableReadError
	if errors.As(err, &readErr) && !isResourceShortage(err) {
		return readErr.path
	}
	return ""
}

// isResourceShortage reports whether an error says nothing about the file, such as a lack of file descriptors.
func isResourceShortage(err error) bool {
	var errno syscall.Errno
	return errors.As(err, &errno) && (errno.Temporary() || errno == syscall.ENOMEM)
}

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
	if db.hasFile("", tableSuffix) && !db.hasFile(formatMarkerPrefix, "") {
		return &kv.DamageError{File: db.path(formatMarkerPrefix + "*"), Err: err}
	}
	if pathErr, ok := errors.AsType[*os.PathError](err); ok && errno == syscall.EIO {
		return &kv.DamageError{File: pathErr.Path, Err: err}
	}
	if path := db.findLostTable(); path != "" {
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

// findLostTable returns the path of an sstable that is missing or has the wrong size, or "". It changes no file.
//
// Pebble refuses a store with such a file, but names the file only in the text of its error. If it is told to skip that
// check and to open each sstable, it reports the first bad one in a pebble.DataCorruptionInfo.
func (db *DB) findLostTable() string {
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
		return damagedTable(err)
	}
	// All sstables are valid, but one may have been replaced by another. Pebble does not reveal the expected size of a
	// file whose sstables are virtual, so such a file is blamed only if no other has the wrong size.
	suspect := ""
	for _, info := range slices.Concat(levels...) {
		path := db.tablePath(info)
		if info.Virtual {
			suspect = db.path("*" + tableSuffix)
		} else if file, err := db.config.FS.Stat(path); err != nil || file.Size() != byteCount(info.Size) {
			return path
		}
	}
	return suspect
}

// hasFile reports whether Open found a file whose name has the prefix and the suffix.
func (db *DB) hasFile(prefix, suffix string) bool {
	for _, name := range db.initialFiles {
		if strings.HasPrefix(name, prefix) && strings.HasSuffix(name, suffix) {
			return true
		}
	}
	return false
}
