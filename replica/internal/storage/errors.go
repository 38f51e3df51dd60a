package storage

import (
	"errors"
	"io"
	"os"
	"regexp"
	"runtime"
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
func guardRead[T any](db *DB, path string, read func() (T, error)) (T, error) {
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
	db.abortExcise(err)
	return result, &tableReadError{path: path, err: err}
}

// abortExcise fails the store if the failed read belongs to an excise. An excise takes a failed read for the end of
// the table, and would drop keys outside its span (findings/pebble-excise-read-error.sh). DB.tryExcise has just
// read the same blocks, so this happens only if a block goes bad between the two reads.
func (db *DB) abortExcise(cause error) {
	if db.ingesting.Load() && calledFrom("storage.(*DB).ingest") {
		_ = db.fail(cause)
	}
}

// calledFrom reports whether a function whose name has the suffix is on the stack. Pebble does not tell its file
// system or its event listener which operation has failed.
func calledFrom(suffix string) bool {
	var callers [128]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(2, callers[:])])
	for {
		frame, more := frames.Next()
		if strings.HasSuffix(frame.Function, suffix) {
			return true
		}
		if !more {
			return false
		}
	}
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

// inconsistentTable matches the error of pebble.Open for a table that is missing or has the wrong size.
var inconsistentTable = regexp.MustCompile(`L\d: (\d+): `)

// openError converts an error of pebble.Open to a *kv.DamageError if the stored files have caused it.
func (db *DB) openError(err error) error {
	var errno syscall.Errno
	isEnvironment := errors.As(err, &errno) && errno != syscall.EIO && !errors.Is(err, os.ErrNotExist)
	if isEnvironment || fsutil.IsDiskFull(err) || errors.Is(err, os.ErrPermission) {
		return err
	}
	if match := inconsistentTable.FindStringSubmatch(err.Error()); match != nil {
		return &kv.DamageError{File: db.path(match[1] + tableSuffix), Err: err}
	}
	if errors.Is(err, pebble.ErrDBDoesNotExist) {
		return &kv.DamageError{File: db.path("marker.manifest.*"), Err: err}
	}
	if strings.Contains(err.Error(), "format major version") && !db.hasFile("marker.format-version.", "") {
		return &kv.DamageError{File: db.path("marker.format-version.*"), Err: err}
	}
	if pebble.IsCorruptionError(err) || errors.Is(err, os.ErrNotExist) || errno == syscall.EIO {
		manifest := db.path("MANIFEST-*")
		if description, peekErr := pebble.Peek(db.config.Dir, db.config.FS); peekErr == nil && description.Exists {
			manifest = description.ManifestFilename
		}
		return &kv.DamageError{File: manifest, Err: err}
	}
	return err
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
