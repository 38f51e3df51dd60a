package tablestate

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
)

// overlay holds the newest state of each key that a recent entry has changed. The zero value is empty.
//
// Suppose a lookup of "alice" starts when storage has applied entry 900, and reads the value 1. Entry 901 sets it to 2,
// and is applied before the lookup reports its result. That result is stale, and the overlay corrects it:
//
//  1. propose has put the record of entry 901. A delete would put the zero record, which hides the stored one.
//  2. startLookup has pinned 900, so the record stays although it is applied. The lookup's operation sees the value 2.
//  3. finishLookup unpins 900, and prune removes the changes that are applied and that no other pin needs.
//
// Invariant: the overlay has every record that changed after the lowest pin, or after the applied index if there is
// no pin. So the current state of a key is in the overlay, or else it is the result of the lookup.
//
// After a failover the overlay is empty. That is correct, because the new primary applies its whole log before it
// serves requests. finishLookup ignores the lookups of an earlier epoch.
type overlay struct {
	records map[string]overlayRecord
	// changes lists the keys in the order of their entries.
	changes []overlayChange
	// pins count the lookups in flight by the index at which they started, in ascending order.
	pins []overlayPin
}

type overlayRecord struct {
	format.Record
	// index is the entry that has written the record. It is 0 for a record that comes from storage.
	index uint64
}

type overlayChange struct {
	key   string
	index uint64
}

type overlayPin struct {
	index   uint64
	lookups int
}

func (o *overlay) get(key []byte) (overlayRecord, bool) {
	r, ok := o.records[string(key)]
	return r, ok
}

// current returns the newest state of a key, given the result of a pinned lookup.
func (o *overlay) current(key []byte, stored format.Record) overlayRecord {
	if r, ok := o.get(key); ok {
		return r
	}
	return overlayRecord{Record: stored}
}

func (o *overlay) put(key []byte, r format.Record, index uint64) {
	if o.records == nil {
		o.records = make(map[string]overlayRecord)
	}
	change := overlayChange{key: string(key), index: index}
	o.records[change.key] = overlayRecord{Record: r, index: index}
	o.changes = append(o.changes, change)
}

// pin keeps the changes after the applied index until unpin is called.
func (o *overlay) pin(applied uint64) {
	if len(o.pins) == 0 || o.pins[len(o.pins)-1].index != applied {
		o.pins = append(o.pins, overlayPin{index: applied})
	}
	o.pins[len(o.pins)-1].lookups++
}

func (o *overlay) unpin(applied uint64) {
	i := slices.IndexFunc(o.pins, func(pin overlayPin) bool { return pin.index == applied })
	o.pins[i].lookups--
	if o.pins[i].lookups == 0 {
		o.pins = slices.Delete(o.pins, i, i+1)
	}
}

// prune removes the changes that every current and future lookup sees in storage.
func (o *overlay) prune(applied uint64) {
	if len(o.pins) > 0 {
		applied = min(applied, o.pins[0].index)
	}
	pruned := 0
	for _, change := range o.changes {
		if change.index > applied {
			break
		}
		if o.records[change.key].index == change.index {
			delete(o.records, change.key)
		}
		pruned++
	}
	o.changes = slices.Delete(o.changes, 0, pruned)
}
