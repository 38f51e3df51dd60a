package storage

import (
	"github.com/cockroachdb/pebble/v2"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// DataCapacity returns how many bytes of data the store could hold without being Full. reclaimable is the size of the
// caller's files on the same disk that give way to data. The store's own files count as available, so writes,
// snapshots and garbage do not change the result. DataCapacity may wait for the disk.
func (db *DB) DataCapacity(reclaimable int64) (int64, error) {
	if err := db.beginCall(); err != nil {
		return 0, err
	}
	defer db.calls.Done()
	available, err := db.availableBytes()
	if err != nil {
		return 0, err
	}
	if !db.config.Volatile { // The budget of a Volatile store does not depend on other files.
		available += reclaimable
	}
	// The headroom grows with the data, so search for the largest size that fits next to its own headroom.
	fits, tooLarge := int64(0), available
	for tooLarge-fits > 1 {
		if size := fits + (tooLarge-fits)/2; size+db.headroom(size) <= available {
			fits = size
		} else {
			tooLarge = size
		}
	}
	return fits, nil
}

// availableBytes returns the space that would be free if the store had no files except its reserve.
func (db *DB) availableBytes() (int64, error) {
	if db.config.Volatile {
		return db.sstableBudget(), nil
	}
	freeBefore := db.freeBytes()
	names, err := db.config.FS.List(db.config.Dir)
	if err != nil {
		return 0, err
	}
	var fileBytes int64
	for _, name := range names {
		if info, err := db.config.FS.Stat(db.path(name)); err == nil { // A compaction may have deleted the file.
			fileBytes += info.Size()
		}
	}
	// A file that appears or disappears during the listing must not lower the result.
	return max(freeBefore, db.freeBytes()) + fileBytes - db.config.ReserveBytes, nil
}

// SpanBytes estimates the space that a span takes in files. It omits the memtables, and may wait for the disk.
func (db *DB) SpanBytes(span kv.Span) (int64, error) {
	if err := db.beginCall(); err != nil {
		return 0, err
	}
	defer db.calls.Done()
	// EstimateDiskUsage of pebble v2.1.7 has a data race; see scripts/dependencies/pebble-disk-usage-races.sh.
	inSpan := pebble.WithKeyRangeFilter(span.Start, span.End)
	levels, err := db.pebble.SSTables(inSpan, pebble.WithApproximateSpanBytes())
	if err != nil {
		return 0, err
	}
	var size uint64
	for _, level := range levels {
		for i := range level {
			size += level[i].ApproximateSpanBytes
		}
	}
	return byteCount(size), nil
}
