package replication

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replication/catchup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// Readers
//
// Suppose that an archiver has read partition 3 up to entry 900, and that a job then writes 200 MB in a second. The
// memory for the logs holds 32 MB. The node treats the archiver as an absent replica whose log ends at entry 900, so
// the catch-up log takes the rest. The limits of that log apply, and no write waits for a reader.
//
// A reader reports its positions to the followers too, because they serve it after a failover. If it keeps up, the node
// writes nothing. If it stays away for readerTimeout, the node forgets it, and deletes the files.

const (
	// readerTimeout covers a restart of the reader's host.
	readerTimeout = 10 * time.Minute
	// maxReaders limits the memory, and the work of each tick. A further reader displaces the one that was seen first.
	maxReaders = 8
)

// readers is ordered by seen.
type readers []reader

type reader struct {
	id   uint64
	seen uptime.Time
	// positions has the index up to which the reader has each partition.
	positions map[int]uint64
}

func (rs *readers) update(r reader) {
	*rs = append(slices.DeleteFunc(*rs, func(old reader) bool { return old.id == r.id }), r)
	*rs = slices.Delete(*rs, 0, max(len(*rs)-maxReaders, 0))
}

func (rs *readers) expire(now uptime.Time) {
	*rs = slices.DeleteFunc(*rs, func(r reader) bool { return now-r.seen >= readerTimeout })
}

// neededAfter returns the index after which a reader lacks the entries of a partition, or math.MaxUint64.
func (rs *readers) neededAfter(partition int) uint64 {
	needed := uint64(math.MaxUint64)
	for _, r := range *rs {
		if index, ok := r.positions[partition]; ok {
			needed = min(needed, index)
		}
	}
	return needed
}

// KeepForReader replaces what the node knows of a reader. The argument has the index up to which the reader has each
// partition, or 0 if it starts at the end of the log.
func (n *Node) KeepForReader(id uint64, positions map[int]uint64) {
	local := make(map[int]uint64, min(len(positions), len(n.partitions)))
	for partition, index := range positions {
		if p := n.partition(partition); p != nil {
			local[partition] = cmp.Or(index, p.applied.Index)
		}
	}
	n.readers.update(reader{id: id, seen: n.clock.Now(), positions: local})
}

// Oldest returns the index before the first entry that is in the catch-up log or in memory.
func (p *Partition) Oldest() uint64 { return p.replica.Oldest() }

// Has reports whether a reader can continue after a position, from the catch-up log or from memory.
func (p *Partition) Has(position replog.Position) bool { return p.replica.Has(position) }

// Excerpt is catchup.Tail.Excerpt.
func (p *Partition) Excerpt(after, through uint64, maxBytes int) catchup.Excerpt {
	return p.tail.Excerpt(after, through, maxBytes)
}
