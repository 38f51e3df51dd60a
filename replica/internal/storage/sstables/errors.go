package sstables

import (
	"errors"
	"io"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
)

// ReadAttempts is how often the store tries to read an sstable before it considers the file damaged.
const ReadAttempts = 3

// ReadError is an error of the file system for a read of an sstable. Pebble passes it on to the caller of the read.
type ReadError struct {
	Path string
	Err  error
}

// Error returns the text of the cause.
func (e *ReadError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *ReadError) Unwrap() error { return e.Err }

// Retry calls read for the sstable at a path, up to ReadAttempts times. It wraps the last error in a *ReadError.
func Retry[T any](path string, read func() (T, error)) (T, error) {
	result, err := read()
	for attempt := 1; attempt < ReadAttempts && err != nil && !errors.Is(err, io.EOF); attempt++ {
		result, err = read()
	}
	if err == nil {
		return result, nil
	}
	return result, &ReadError{Path: path, Err: err}
}

// DamagedPath returns the path of the sstable that has caused an error, or "" if the error has another cause.
func DamagedPath(err error) string {
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		return info.Path
	}
	var readErr *ReadError
	if errors.As(err, &readErr) && !IsResourceShortage(err) {
		return readErr.Path
	}
	return ""
}

// IsResourceShortage reports whether an error says nothing about the file, such as a lack of file descriptors.
func IsResourceShortage(err error) bool {
	var errno syscall.Errno
	return errors.As(err, &errno) && (errno.Temporary() || errno == syscall.ENOMEM)
}
