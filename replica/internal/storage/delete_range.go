package storage

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

// flushRangeDeletes flushes a burst of range deletes. The flush also helps reads, because an iterator has to step over
// each key that a range delete covers in the same memtable.
func (db *DB) flushRangeDeletes() error {
	if err := db.sleep(busyInterval); err != nil {
		return err
	}
	select {
	case <-db.rangeDeleted: // The flush includes these too.
	default:
	}
	return db.Flush(db.ctx)
}

// compactRangeDeletesInL0 compacts L0 if it has range deletes, and then waits for a new status. Pebble's estimate of
// the deleted bytes covers only the levels below a range delete, so it omits the other sstables of L0.
func (db *DB) compactRangeDeletesInL0() error {
	infos, err := db.sstables.List(func(t sstables.Info) bool { return t.Level == 0 })
	if err != nil || !slices.ContainsFunc(infos, db.hasRangeDeletes) {
		return err
	}
	if err := db.compactL0(); err != nil {
		return err
	}
	// Pebble computes the estimate in the background. If that takes longer, a later status has it.
	if err := db.sleep(busyInterval); err != nil {
		return err
	}
	replaced := db.status.Load().replaced
	wakeup.Signal(db.wake)
	_, err = receive(db.ctx, db, replaced)
	return err
}

func (db *DB) hasRangeDeletes(t sstables.Info) (found bool) {
	// After an error, the sstable is damaged or has been compacted. A compaction would not help in either case.
	_ = db.sstables.Read(t, func(reader *sstables.Reader) error {
		found = reader.HasRangeDeletes()
		return nil
	})
	return found
}
