package store

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit/internal/closed"
)

// Small enough for many nodes on one machine; a store of its own machine
// would take a hundred times as much.
const (
	memTableBytes = 4 << 20
	// cacheBytes leaves 8 MiB for blocks: pebble charges the memtable in use and a spare one to its
	// cache (findings/pebble-cache-holds-nothing.sh).
	cacheBytes = 8<<20 + 2*memTableBytes
	// memTables is how many may wait for the disk before writes do. With pebble's default, 2, a
	// table that comes in waits as well, and all writes after it.
	memTables = 8
	openFiles = 256
)

// Database opens or creates a database with the settings of a Store, for a program that keeps
// its data in another form. It refuses the folder of a Store. When the disk fails under the
// database's log the process ends, as for a Store.
func Database(dir string, logger *slog.Logger) (*pebble.DB, error) {
	db, err := open(dir, settings(logger), logger)
	if err != nil {
		return nil, err
	}
	_, done, err := db.Get(clusterKey)
	if errors.Is(err, pebble.ErrNotFound) {
		return db, nil
	}
	if err == nil {
		err = errors.Join(fmt.Errorf("store: %s has the data of an earlier version, or of another example, "+
			"in a form that this program does not read: "+
			"start it with a new DATA_DIR, and copy the keys from nodes that run the old program", dir), done.Close())
	}
	return nil, errors.Join(err, db.Close())
}

func settings(logger *slog.Logger) *pebble.Options {
	o := &pebble.Options{
		// Pebble's default also looks after slow disks, with timers that wake an idle
		// node, and tells a listener that is not there.
		FS:        vfs.Default,
		CacheSize: cacheBytes, MemTableSize: memTableBytes, MemTableStopWritesThreshold: memTables,
		MaxOpenFiles:       openFiles,
		FormatMajorVersion: pebble.FormatNewest, Logger: quiet{logger},
		CompactionConcurrencyRange: func() (lower, upper int) { return 1, 1 },
	}
	// With one compaction at a time, each begins when there is work or when the
	// last one has ended. Pebble's default also looks every 100 ms whether more
	// are allowed by now, which is a fifth of what wakes an idle node.
	o.Experimental.CompactionScheduler = pebble.NewConcurrencyLimitSchedulerWithNoPeriodicGrantingForTest()
	return o
}

func open(dir string, o *pebble.Options, logger *slog.Logger) (*pebble.DB, error) {
	l := &logs{FS: o.FS, quiet: quiet{logger}}
	o.FS = l
	if err := closed.Dir(dir); err != nil { // pebble makes its files for everybody to read
		return nil, fmt.Errorf("store: %w", err)
	}
	db, err := pebble.Open(dir, o)
	if err != nil {
		return nil, fmt.Errorf("store: open %s: %w (another process may be using it)", dir, err)
	}
	l.opened.Store(true)
	return db, nil
}
