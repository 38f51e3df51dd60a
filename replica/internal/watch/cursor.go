package watch

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// Cursor is an immutable place in the events of a prefix watch. The zero value is the place before the listing.
type Cursor struct {
	// A cursor is a complete base and a short list of updates, so that an event does not copy all offsets.
	base    *cursorBase
	updates *cursorUpdate
}

type cursorBase struct {
	clusterID, table, prefix string
	// offsets has an element for each result of router.ShardsOf.
	offsets []Offset
}

type cursorUpdate struct {
	index  int
	offset Offset
	// previous is the next older update, and length counts this one and all older ones.
	previous *cursorUpdate
	length   int
}

// count returns the length of a list, which may be nil.
func (u *cursorUpdate) count() int {
	if u == nil {
		return 0
	}
	return u.length
}

// Offset separates the changes of one partition that a watch has delivered from those that it has not.
type Offset struct {
	// The changes up to Position are delivered.
	Position replog.Position
	// So are those up to revision and name, in the order of compareChanges.
	revision uint64
	name     string
}

// compareChanges orders the changes of a partition. Changes to different keys may have the same revision.
func compareChanges(a, b protocol.Record) int {
	return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.Name, b.Name))
}

func (o *Offset) covers(change protocol.Record) bool {
	return compareChanges(change, protocol.Record{Revision: o.revision, Name: o.name}) <= 0
}

// NewCursor returns the cursor of a watch that has one offset for each of its partitions. It keeps the slice.
func NewCursor(clusterID string, keys protocol.Range, offsets []Offset) Cursor {
	return Cursor{base: &cursorBase{clusterID: clusterID, table: keys.Table, prefix: keys.Prefix, offsets: offsets}}
}

// IsZero reports whether c is the zero Cursor.
func (c Cursor) IsZero() bool { return c.base == nil }

// Partitions returns the number of partitions that c has a place in. c must not be zero.
func (c Cursor) Partitions() int { return len(c.base.offsets) }

// Check returns ErrInvalid if the cursor belongs to a watch of another table or prefix.
func (c Cursor) Check(table, prefix string) error {
	if !c.IsZero() && (c.base.table != table || c.base.prefix != prefix) {
		return fmt.Errorf("%w: the cursor belongs to the prefix %q of table %q: resume the same watch",
			tableerr.ErrInvalid, c.base.prefix, c.base.table)
	}
	return nil
}

// with returns a cursor in which one offset differs.
func (c Cursor) with(index int, offset Offset) Cursor {
	update := &cursorUpdate{index: index, offset: offset, previous: c.updates, length: c.updates.count() + 1}
	return Cursor{base: c.base, updates: update}
}

// compacted returns an equal cursor with a bounded list of updates. It takes amortized constant time.
func (c Cursor) compacted() Cursor {
	if c.updates.count() < len(c.base.offsets) {
		return c
	}
	base := *c.base
	base.offsets = c.offsets()
	return Cursor{base: &base}
}

func (c Cursor) offsets() []Offset {
	offsets := slices.Clone(c.base.offsets)
	updated := make([]bool, len(offsets))
	for update := c.updates; update != nil; update = update.previous {
		if !updated[update.index] {
			updated[update.index] = true
			offsets[update.index] = update.offset
		}
	}
	return offsets
}

// offset returns one element of offsets.
func (c Cursor) offset(index int) *Offset {
	for update := c.updates; update != nil; update = update.previous {
		if update.index == index {
			return &update.offset
		}
	}
	return &c.base.offsets[index]
}
