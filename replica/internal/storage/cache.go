package storage

import (
	"cmp"
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// cacheLimit returns CacheBytes, or its default.
func (c Config) cacheLimit() int64 {
	if c.Volatile {
		return cmp.Or(c.CacheBytes, min(64*mib, cmp.Or(c.MemoryBytes, defaultMemoryBytes)/32))
	}
	return cmp.Or(c.CacheBytes, 64*mib)
}

// ReservableCacheBytes returns the limit for DB.ReserveCache. The block cache needs a quarter of CacheBytes for
// indexes and filters.
func (c Config) ReservableCacheBytes() int64 { return c.cacheLimit() - c.cacheLimit()/4 }

// blockCache is the cache of pebble, and the part of it that ReserveCache has taken away.
type blockCache struct {
	*pebble.Cache

	mu       sync.Mutex
	reserved int64
	release  func() // nil before the first reservation
}

// ReserveCache shrinks the block cache, so that the caller can use that part of CacheBytes for a cache of its own.
// Each call replaces the previous reservation. It does not wait for the disk.
//
// Pebble also charges all memtables to the cache, including those that only an iterator still uses. The reservation
// yields to them, because the block cache could otherwise have no room at all. The caller must repeat it regularly.
func (db *DB) ReserveCache(bytes int64) {
	if db.beginCall() != nil {
		return
	}
	defer db.calls.Done()
	extraMemtables := max(db.status.Load().allMemtables-2*db.memtableSize, 0)
	bytes = min(bytes, max(db.config.ReservableCacheBytes()-extraMemtables, 0))
	c := &db.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	if bytes == c.reserved {
		return
	}
	if c.release != nil {
		c.release()
	}
	c.reserved = bytes
	c.release = c.Reserve(int(bytes))
}
