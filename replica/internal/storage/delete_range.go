package storage

import (
	"slices"

	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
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
// the deleted bytes covers only the levels below a range delete, so it omits the other tables of L0.
func (db *DB) compactRangeDeletesInL0() error {
	tables, err := db.tables(func(t table) bool { return t.level == 0 })
	if err != nil || !slices.ContainsFunc(tables, db.hasRangeDeletes) {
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

func (db *DB) hasRangeDeletes(t table) (found bool) {
	// After an error, the table is damaged or has been compacted. A compaction would not help in either case.
	_ = db.readTable(t, func(reader *tableReader) error {
		found = reader.Attributes.Has(sstable.AttributeRangeDels)
		return nil
	})
	return found
}
