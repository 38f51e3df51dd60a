package storage

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestReserveCache_LeavesRoomForBlocksWhileAnIteratorKeepsAMemtable(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		config := Config{Dir: t.TempDir(), ReserveBytes: -1}
		db := open(t, config)
		// Memtables reach their full size only under load.
		value := make([]byte, mib)
		for n := range 32 {
			check(t, set(db, key(1, n), value))
		}
		check(t, db.Flush(t.Context()))
		check(t, set(db, key(0, 0), nil))
		_, err := db.NewIterator(everything) // DB.Close closes it.
		check(t, err)
		for n := range 32 {
			check(t, set(db, key(1, n), value))
		}
		check(t, db.Flush(t.Context()))
		flushed := time.Now()
		eventually(t, "the status is current", func() bool { return db.status.Load().time.After(flushed) })
		db.ReserveCache(config.ReservableCacheBytes())
		before := db.cache.Metrics().Hits
		for range 2 {
			_, _, err := db.Get(key(0, 0))
			check(t, err)
		}
		if db.cache.Metrics().Hits == before || db.cache.reserved == 0 {
			t.Errorf("the block cache has %+v, with %d reserved bytes", db.cache.Metrics(), db.cache.reserved)
		}
	})
}
