package rowcache

import (
	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
)

const (
	// offeredShare divides the limit of the cache. The result is the size up to which Offer lets the cache grow.
	offeredShare = 3
	// windowBytesPerWord gives a doorkeeper at least 22 bits for each row of its window.
	windowBytesPerWord = 512
	// maxWindowBytes limits the time that it takes to empty a doorkeeper.
	maxWindowBytes = 512 << 20
)

// Offer is Put for a record that is worth its memory only if it is read often. It needs no call of Cache.Evict.
//
// The rows take their memory from the block cache, which holds several times as many small records in it. Reads that
// are spread evenly over a million keys would thus only lose. Offer therefore adds a record only if its key was offered
// a short time ago, and lets the cache grow only to a share of its limit. Beyond that, the new row replaces others.
func (s *Set) Offer(name []byte, current format.Record) {
	c := s.cache
	size := int64(rowOverhead + len(name) + cap(current.Value))
	if size > c.offered.window/2 || !c.offered.add(name, size) {
		return
	}
	limit := max(c.bytes, c.limit/offeredShare)
	s.put(string(name), current, false)
	c.evictTo(limit)
}

// doorkeeper remembers recent names in a Bloom filter, as in TinyLFU (Einziger and others, 2017).
type doorkeeper struct {
	words []uint64
	// added is the size of the rows whose names are in the filter. When it exceeds window, the filter starts empty.
	added, window int64
}

func newDoorkeeper(window int64) doorkeeper {
	return doorkeeper{words: make([]uint64, (window+windowBytesPerWord-1)/windowBytesPerWord), window: window}
}

func (d *doorkeeper) bytes() int64 { return 8 * int64(len(d.words)) }

// add remembers the name of a row with the given size, and reports whether the name was probably known.
func (d *doorkeeper) add(name []byte, size int64) (known bool) {
	hash := xxhash.Sum64(name)
	word := &d.words[hash%uint64(len(d.words))]
	bits := uint64(1)<<(hash>>58) | uint64(1)<<(hash>>52&63)
	if *word&bits == bits {
		return true
	}
	if d.added+size > d.window {
		clear(d.words)
		d.added = 0
	}
	d.added += size
	*word |= bits
	return false
}
