package storage

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// exciseCheck records what DB.findObstacle has read in preparation for an excise. It does not change once
// DB.ingest has published it.
//
// To remove [c, f) from an sstable with the keys a to z, pebble seeks to c and to f. It takes a failed seek for the end
// of the sstable, and would then drop a and b, or f to z (findings/pebble-excise-read-error.sh). The store has just
// made the same seeks, so that can only happen if a block goes bad in between. The store then fails, before pebble
// can write the result to its manifest.
//
// Pebble does not tell its file system on whose behalf it reads. A scan that meets a bad block at m during the excise
// must not stop the store, so the store judges a failed read by its block.
type exciseCheck struct {
	span kv.Span
	// blocks has the offsets that the seeks have read in each sstable whose check has succeeded.
	blocks map[tableNumber][]int64
}

// mayRead reports whether the excise may depend on the block of an sstable at an offset. An sstable that a flush or a
// compaction has added since the check may be read anywhere.
func (c *exciseCheck) mayRead(t table, offset int64) bool {
	if !c.span.Overlaps(t.span) || c.span.Covers(t.span) {
		return false
	}
	offsets, checked := c.blocks[t.number()]
	return !checked || slices.Contains(offsets, offset)
}

// abortExcise fails the store if a running excise may depend on a block that could not be read.
func (db *DB) abortExcise(path string, offset int64, cause error) {
	check := db.excise.Load()
	if check == nil {
		return
	}
	needed, err := db.tables(func(t table) bool { return t.path == path && check.mayRead(t, offset) })
	if err != nil || len(needed) > 0 {
		_ = db.fail(cause)
	}
}
