package replog

import (
	"cmp"
	"slices"
	"sort"
)

// EntryOverhead is the number of bytes that an entry is charged in addition to its data. It covers
// the entry's size in memory, and exceeds the size of its header on disk and on the network.
const EntryOverhead = 64

// Position identifies an entry. Two logs that contain the same position are equal up to it.
// The zero Position precedes the first entry.
type Position struct {
	Epoch, Index uint64
}

// Compare orders positions by epoch and then by index. It returns -1, 0 or +1.
func (p Position) Compare(other Position) int {
	return cmp.Or(cmp.Compare(p.Epoch, other.Epoch), cmp.Compare(p.Index, other.Index))
}

// Entry is one element of a log. It is immutable.
type Entry struct {
	Position
	// Data is empty for an epoch mark, and only for that.
	Data []byte
}

// Log holds the entries that follow a base position. The zero Log is empty. A Log is not safe for
// concurrent use, but it never modifies a slice that it has returned.
type Log struct {
	base    Position
	entries []Entry
	// offsets[i] is the total size of the entries up to entries[i], counted from an arbitrary origin.
	// baseOffset is the same for the base.
	offsets    []int64
	baseOffset int64
}

// NewLog returns an empty log whose next entry follows base.
func NewLog(base Position) Log { return Log{base: base} }

// Base returns the position before the first entry.
func (l *Log) Base() Position { return l.base }

// Last returns the position of the last entry, or the base if the log is empty.
func (l *Log) Last() Position {
	return l.At(l.base.Index + uint64(len(l.entries)))
}

// At returns the position with the given index, which must be between the base and the last entry.
func (l *Log) At(index uint64) Position {
	if index == l.base.Index {
		return l.base
	}
	return l.entries[index-l.base.Index-1].Position
}

// Has reports whether p is the position of an entry or of the base.
func (l *Log) Has(p Position) bool {
	return l.base.Index <= p.Index && p.Index <= l.Last().Index && l.At(p.Index) == p
}

// Offset returns the total size of the entries up to index, counted from an origin that Trim does not change.
// The index must be between the base and the last entry.
func (l *Log) Offset(index uint64) int64 {
	if index == l.base.Index {
		return l.baseOffset
	}
	return l.offsets[index-l.base.Index-1]
}

// Bytes returns the size of the entries with indexes in (after, through], including EntryOverhead.
// Both indexes must be between the base and the last entry.
func (l *Log) Bytes(after, through uint64) int {
	return int(l.Offset(through) - l.Offset(after))
}

// Entries returns the entries with indexes in (after, through], or as many of them as fit in maxBytes.
// It returns at least one entry if there is any. The caller must not modify the result.
func (l *Log) Entries(after, through uint64, maxBytes int) []Entry {
	if after >= through {
		return nil
	}
	first := after - l.base.Index
	end := through - l.base.Index
	start := l.Offset(after)
	offsets := l.offsets[first:end]
	fitting := sort.Search(len(offsets), func(i int) bool { return offsets[i]-start > int64(maxBytes) })
	return slices.Clip(l.entries[first:end][:max(fitting, 1)])
}

// Replace removes the entries after prev and appends the given ones, whose indexes must follow prev
// without gaps. If the log does not contain prev, it restarts there.
func (l *Log) Replace(prev Position, entries []Entry) {
	switch {
	case !l.Has(prev):
		*l = NewLog(prev)
	case prev.Index < l.Last().Index:
		// Clipping makes the next append allocate, because callers may still read the removed entries.
		kept := prev.Index - l.base.Index
		l.entries = slices.Clip(l.entries[:kept])
		l.offsets = l.offsets[:kept]
	}
	offset := l.Offset(prev.Index)
	for _, entry := range entries {
		offset += int64(len(entry.Data) + EntryOverhead)
		l.entries = append(l.entries, entry)
		l.offsets = append(l.offsets, offset)
	}
}

// Trim removes the entries up to and including index, which must not exceed the last index.
// It copies the remaining entries, so that the garbage collector can free the removed data.
func (l *Log) Trim(index uint64) {
	if index <= l.base.Index {
		return
	}
	removed := index - l.base.Index
	*l = Log{
		base:       l.At(index),
		baseOffset: l.Offset(index),
		entries:    slices.Clone(l.entries[removed:]),
		offsets:    slices.Clone(l.offsets[removed:]),
	}
}

// Clone returns an independent copy of the log. The entries share their data.
func (l *Log) Clone() Log {
	clone := *l
	clone.entries = slices.Clone(l.entries)
	clone.offsets = slices.Clone(l.offsets)
	return clone
}
