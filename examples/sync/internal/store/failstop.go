package store

import (
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// failStopFS is a file system that exits the process on any I/O error in the write-ahead log.
// After such an error, recent writes exist only in memory and later writes cannot become durable.
// Exiting before pebble sees the error keeps clients from reading data that will be lost.
type failStopFS struct {
	vfs.FS
	logger pebbleLogger
	opened atomic.Bool // until it is set, errors go to the caller of Open instead
}

// exitOnError exits the process if err is not nil and the database is open. Otherwise it returns err.
func (l *failStopFS) exitOnError(err error) error {
	if err != nil && l.opened.Load() {
		l.logger.Fatalf("%v", err)
	}
	return err
}

func isLog(name string) bool { return strings.HasSuffix(name, ".log") }

func (l *failStopFS) Unwrap() vfs.FS { return l.FS }

func (l *failStopFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := l.FS.Create(name, category)
	return l.wrapLogFile(name, f, err)
}

func (l *failStopFS) ReuseForWrite(from, to string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := l.FS.ReuseForWrite(from, to, category)
	return l.wrapLogFile(to, f, err)
}

func (l *failStopFS) wrapLogFile(name string, f vfs.File, err error) (vfs.File, error) {
	if !isLog(name) {
		return f, err
	}
	if l.exitOnError(err) != nil {
		return nil, err
	}
	return logFile{f, l}, nil
}

// OpenDir also wraps directories, because a new log file is durable only after its directory is synced.
func (l *failStopFS) OpenDir(name string) (vfs.File, error) {
	f, err := l.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return logDir{f, l}, nil
}

type logFile struct {
	vfs.File
	fs *failStopFS
}

func (f logFile) Write(b []byte) (int, error) {
	n, err := f.File.Write(b)
	return n, f.fs.exitOnError(err)
}

// SyncData is what pebble calls for every group of writes.
func (f logFile) SyncData() error { return f.fs.exitOnError(f.File.SyncData()) }

func (f logFile) Sync() error  { return f.fs.exitOnError(f.File.Sync()) }
func (f logFile) Close() error { return f.fs.exitOnError(f.File.Close()) }

type logDir struct {
	vfs.File
	fs *failStopFS
}

func (d logDir) Sync() error { return d.fs.exitOnError(d.File.Sync()) }

// pebbleLogger implements pebble.Logger. It logs errors and discards informational messages.
type pebbleLogger struct{ logger *slog.Logger }

func (q pebbleLogger) Infof(string, ...any) {}

func (q pebbleLogger) Errorf(format string, args ...any) {
	q.logger.Error("pebble", "error", fmt.Sprintf(format, args...))
}

// Fatalf logs the error and exits, as pebble.Logger requires. It omits the stack trace, which
// would not help an operator.
func (q pebbleLogger) Fatalf(format string, args ...any) {
	q.logger.Error("store: disk failure, exiting: check the disk, then restart the node",
		"error", fmt.Sprintf(format, args...))
	os.Exit(1)
}
