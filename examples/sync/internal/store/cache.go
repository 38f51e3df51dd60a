package store

import (
	"bytes"
	"sync"
)

const (
	// cacheGenerationSize is the number of records in one generation of the cache.
	cacheGenerationSize = 16 << 10
	// maxCachedValueBytes is the size of the largest value that is cached.
	maxCachedValueBytes = 1 << 10
)

// cacheKey identifies a record.
type cacheKey struct {
	partition int
	key       string
}

// recordCache holds recently written records. Every write compares its version with the stored
// one, and without the cache pebble would search several levels for it. The cache approximates
// LRU with two generations.
type recordCache struct {
	mu         sync.Mutex
	young, old map[cacheKey]Record // when young is full, it replaces old
}

// get returns a cached record. The caller must not modify its value.
func (c *recordCache) get(partition int, key string) (Record, bool) {
	k := cacheKey{partition, key}
	c.mu.Lock()
	defer c.mu.Unlock()
	r, ok := c.young[k]
	if !ok {
		r, ok = c.old[k]
		if ok {
			c.insertLocked(k, r)
		}
	}
	return r, ok
}

// put caches a record that was just stored. If the value is too large, put evicts the key instead.
func (c *recordCache) put(r *Record) {
	k := cacheKey{r.Partition, r.Key}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(r.Value) > maxCachedValueBytes {
		delete(c.young, k)
		delete(c.old, k)
		return
	}
	kept := *r
	kept.Value = bytes.Clone(r.Value) // the caller's slice may point into a message buffer
	c.insertLocked(k, kept)
}

func (c *recordCache) insertLocked(k cacheKey, r Record) {
	c.young[k] = r
	if len(c.young) >= cacheGenerationSize {
		c.young, c.old = make(map[cacheKey]Record), c.young
	}
}

// reset empties the cache.
func (c *recordCache) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.young, c.old = make(map[cacheKey]Record), nil
}
