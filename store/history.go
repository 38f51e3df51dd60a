package store

import (
	"bytes"
	"hash/crc32"
	"iter"
	"slices"

	"github.com/skshohagmiah/clusterkit"
)

const (
	// A history has at least minSegments, so that dropping the oldest one keeps most of it.
	minSegments     = 8
	maxSegmentBytes = 1 << 20
	// maxTailBytes limits the entries that outlast a clean stop or a split.
	maxTailBytes = 256 << 10
)

// history has the latest changes of all partitions of a node, for the replicas that return. A crash erases it.
//
// An entry says that a change leads from one position to another. That stays true whatever happens to this node's own
// data, so only a split, which changes the meaning of a partition's index, invalidates entries.
type history struct {
	maxBytes int
	bytes    int // the capacity of all segments
	// segments have encoded entries, oldest first. Only the last one grows.
	segments [][]byte
	// shared counts the oldest segments, which a snapshot may still read. The others are reused when they expire.
	shared int
	// earlier has the tail from before the last split or clean stop. It serves only the inheritance of a primary.
	earlier []byte
}

func (h *history) add(e *entry) {
	if last := len(h.segments) - 1; last >= 0 && e.size() <= cap(h.segments[last])-len(h.segments[last]) {
		h.segments[last] = appendEntry(h.segments[last], e)
		return
	}
	size := max(e.size(), min(h.maxBytes/minSegments, maxSegmentBytes))
	if size > h.maxBytes {
		return // The chain of this partition breaks here, and those of the others survive.
	}
	h.segments = append(h.segments, appendEntry(h.makeRoom(size), e))
	h.bytes += size
}

// makeRoom drops the oldest segments until a new one fits, and returns that one.
func (h *history) makeRoom(size int) (segment []byte) {
	for h.bytes+size > h.maxBytes {
		if h.shared == 0 && cap(h.segments[0]) == size {
			segment = h.segments[0][:0]
		}
		h.bytes -= cap(h.segments[0])
		h.segments, h.shared = slices.Delete(h.segments, 0, 1), max(h.shared-1, 0)
	}
	if segment == nil {
		return make([]byte, 0, size)
	}
	return segment
}

// split clears the history, whose changes would put keys back into the parent. Both halves keep its chain in the tail,
// where a change of the other half has no key.
func (h *history) split(s clusterkit.Split) {
	entries := entryReader{from: bytes.NewReader(h.tail())}
	*h = history{maxBytes: h.maxBytes}
	for e, err := entries.next(); err == nil; e, err = entries.next() {
		if e.Partition == s.From {
			other := entry{Change: Change{Partition: s.Into}, step: e.step}
			if s.Moves(e.Key) {
				e.Partition, other.Partition = s.Into, s.From
			}
			h.earlier = appendEntry(h.earlier, &other)
		}
		h.earlier = appendEntry(h.earlier, &e)
	}
}

// snapshot returns the present entries, which the caller may read while the history changes.
func (h *history) snapshot() pastEntries {
	h.shared = len(h.segments)
	return slices.Clone(h.segments)
}

// snapshotWithEarlier is like snapshot, but begins with the earlier entries.
func (h *history) snapshotWithEarlier() pastEntries { return slices.Insert(h.snapshot(), 0, h.earlier) }

// tail returns the newest entries, oldest first.
func (h *history) tail() []byte {
	var kept [][]byte
	room := maxTailBytes
	for _, segment := range slices.Backward(h.snapshotWithEarlier()) {
		isLast := len(segment) > room
		for len(segment) > room {
			segment = segment[entryHeader(segment).size():]
		}
		kept, room = append(kept, segment), room-len(segment)
		if isLast {
			break
		}
	}
	slices.Reverse(kept)
	return slices.Concat(kept...)
}

// inherit takes over the tail of the last process, unless that is damaged.
func (h *history) inherit(tail []byte, checksum uint32) {
	if crc32.ChecksumIEEE(tail) == checksum {
		h.earlier = tail
	}
}

// pastEntries has the segments of a history at one moment.
type pastEntries [][]byte

// newestFirst yields the encoded entries of a partition.
func (past pastEntries) newestFirst(partition int) iter.Seq[entryHeader] {
	return func(yield func(entryHeader) bool) {
		var found []entryHeader
		for _, segment := range slices.Backward(past) {
			found = found[:0]
			for rest := entryHeader(segment); len(rest) > 0; rest = rest[rest.size():] {
				if rest.partition() == partition {
					found = append(found, rest[:rest.size()])
				}
			}
			for _, e := range slices.Backward(found) {
				if !yield(e) {
					return
				}
			}
		}
	}
}

// missedBy returns the encoded entries, oldest first, that bring a replica to the position target. It returns false if
// the replica needs a copy: its chain is another one, or the history does not reach back far enough.
func (past pastEntries) missedBy(replica progress, partition int, target position) (missed []entryHeader, ok bool) {
	if !replica.isKnown {
		return nil, false
	}
	if replica == exactly(target) {
		return nil, true
	}
	at, hasNewest := target, replica.newest == target
	for e := range past.newestFirst(partition) {
		if e.step().to != at {
			continue
		}
		missed, at = append(missed, e), e.step().from
		hasNewest = hasNewest || replica.newest == at
		if !at.isAfter(replica.complete) {
			break
		}
	}
	if at != replica.complete || !hasNewest {
		return nil, false
	}
	slices.Reverse(missed)
	return missed, true
}
