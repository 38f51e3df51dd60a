package store

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// These sizes let many nodes run on one machine. A node with a dedicated machine would use
// about a hundred times as much memory.
const (
	memTableBytes = 4 << 20
	// cacheBytes leaves 8 MiB for blocks: pebble charges the memtable in use and a spare one to its
	// cache.
	cacheBytes = 8<<20 + 2*memTableBytes
	// maxMemTables is how many memtables may wait for a flush before writes stall. With pebble's
	// default of 2, ingesting an sstable stalls too, and so do all later writes.
	maxMemTables = 8
	maxOpenFiles = 256
)

func pebbleOptions(logger *slog.Logger) *pebble.Options {
	o := &pebble.Options{
		// Pebble's default file system adds disk health checks. Their timers wake an idle node,
		// and this package does not listen for their events.
		FS:        vfs.Default,
		CacheSize: cacheBytes, MemTableSize: memTableBytes, MemTableStopWritesThreshold: maxMemTables,
		MaxOpenFiles:       maxOpenFiles,
		FormatMajorVersion: pebble.FormatNewest, Logger: pebbleLogger{logger},
		CompactionConcurrencyRange: func() (lower, upper int) { return 1, 1 },
	}
	// With one compaction at a time, the next one starts when work arrives or the previous one
	// finishes. Pebble's default scheduler also polls every 100 ms, which causes a fifth of an
	// idle node's wakeups.
	o.Experimental.CompactionScheduler = pebble.NewConcurrencyLimitSchedulerWithNoPeriodicGrantingForTest()
	return o
}

func openPebble(dir string, o *pebble.Options, logger *slog.Logger) (*pebble.DB, error) {
	l := &failStopFS{FS: o.FS, logger: pebbleLogger{logger}}
	o.FS = l
	if err := makePrivateDir(dir); err != nil {
		return nil, fmt.Errorf("store: %w", err)
	}
	db, err := pebble.Open(dir, o)
	if err != nil {
		return nil, fmt.Errorf("store: open %s: %w (another process may be using it)", dir, err)
	}
	l.opened.Store(true)
	return db, nil
}

// makePrivateDir creates dir if necessary and denies other OS users access to it, because pebble
// creates world-readable files. A directory that another user owns keeps its permissions.
func makePrivateDir(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	err := os.Chmod(dir, 0o700) //#nosec G302 -- a directory needs the execute bit
	if errors.Is(err, fs.ErrPermission) {
		return nil
	}
	return err
}
