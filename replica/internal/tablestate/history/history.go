package history

import (
	"bytes"
	"math"
	"slices"
	"sort"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// maxHistoryEpochs limits the number of epochs in which a history recognizes positions.
const maxHistoryEpochs = 256

// History holds changes that precede the log of a partition. The zero value is empty.
type History struct {
	// epochs has the first known position of each epoch, oldest first.
	epochs []replog.Position
	tables map[string]*tableHistory
	// clearedAt has the last applied clear of each table, if that is in the log or in the time of the history.
	// Earlier changes belong to a dropped table, so the history omits them.
	// The index is the table's number in names.
	clearedAt []replog.Position
	names     ClearedNames
}

// ClearedNames numbers the names of the tables that a node has cleared. Every partition clears every dropped table, so
// the histories of a node share one, instead of each having the names.
type ClearedNames map[string]int

// tableHistory holds entries that change one table and no other, oldest first.
type tableHistory struct {
	entries []replog.Entry
	bytes   int
	// completeAfter is the index of the last discarded entry, or 0.
	completeAfter uint64
}

// Extend adds the entries that follow the base of the log, before the log discards them.
func (h *History) Extend(base replog.Position, entries []replog.Entry) {
	if h.epochs == nil {
		h.epochs = []replog.Position{base}
		h.tables = make(map[string]*tableHistory)
	}
	var tables [][]byte
	for _, entry := range entries {
		if entry.Epoch != h.epochs[len(h.epochs)-1].Epoch {
			h.epochs = append(h.epochs, entry.Position)
		}
		tables = appendChangedTables(tables[:0], entry.Data)
		if len(tables) == 1 {
			h.add(tables[0], entry) // The usual entry needs no copy.
			continue
		}
		for _, table := range tables {
			h.add(table, replog.Entry{Position: entry.Position, Data: format.ExtractTable(entry.Data, table)})
		}
	}
	h.epochs = slices.Delete(h.epochs, 0, max(len(h.epochs)-maxHistoryEpochs, 0))
}

func (h *History) add(table []byte, entry replog.Entry) {
	if entry.Index < h.ClearedAt(string(table)).Index {
		return
	}
	t := h.tables[string(table)]
	if t == nil {
		t = &tableHistory{}
		h.tables[string(table)] = t
	}
	t.entries = append(t.entries, entry)
	t.bytes += len(entry.Data) + replog.EntryOverhead
}

// appendChangedTables appends each table that an entry changes, once.
func appendChangedTables(tables [][]byte, data []byte) [][]byte {
	r := format.ReadEntry(data)
	for c, ok := r.NextChange(); ok; c, ok = r.NextChange() {
		table := format.TableOf(c.Key)
		if table != nil && !slices.ContainsFunc(tables, func(other []byte) bool { return bytes.Equal(other, table) }) {
			tables = append(tables, table)
		}
	}
	return tables
}

// Clone returns an independent copy. The entries share their data.
func (h *History) Clone() History {
	clone := History{epochs: slices.Clone(h.epochs), tables: make(map[string]*tableHistory, len(h.tables))}
	clone.clearedAt, clone.names = slices.Clone(h.clearedAt), h.names
	for name, t := range h.tables {
		copied := *t
		copied.entries = slices.Clone(t.entries)
		clone.tables[name] = &copied
	}
	return clone
}

// HasChangesAfter reports whether a position belongs to the log or the history, and whether the two have
// all later changes to a table.
func (h *History) HasChangesAfter(log *replog.Log, table string, position replog.Position) bool {
	if position.Index >= log.Base().Index {
		return log.Has(position)
	}
	if t := h.tables[table]; t != nil && position.Index < t.completeAfter {
		return false
	}
	for _, first := range slices.Backward(h.epochs) {
		if first.Index <= position.Index {
			return first.Epoch == position.Epoch
		}
	}
	return false
}

// EntriesAfter returns at most MaxPageEntries entries up to the index applied. They have all changes to a table
// after the index and up to the returned position. HasChangesAfter must be true for the index.
func (h *History) EntriesAfter(
	log *replog.Log, table string, index, applied uint64,
) (entries []replog.Entry, through replog.Position) {
	if index >= log.Base().Index {
		last := min(applied, index+MaxPageEntries)
		return log.Entries(index, last, math.MaxInt), log.At(last)
	}
	if t := h.tables[table]; t != nil {
		first := sort.Search(len(t.entries), func(i int) bool { return t.entries[i].Index > index })
		entries = t.entries[first:]
	}
	if len(entries) > MaxPageEntries {
		return entries[:MaxPageEntries], entries[MaxPageEntries-1].Position
	}
	return entries, log.Base()
}

// Bytes returns about how much memory the entries use.
func (h *History) Bytes() (total int) {
	for _, t := range h.tables {
		total += t.bytes
	}
	return total
}

// ClearedAt returns the position of the entry that has deleted the keys of a dropped table with that name. It is zero
// if there is none in the log or in the time of the history.
func (h *History) ClearedAt(table string) replog.Position {
	if number, found := h.names[table]; found && number < len(h.clearedAt) {
		return h.clearedAt[number]
	}
	return replog.Position{}
}

// Limit discards the oldest entries of a node's histories until all fit in budget bytes. It divides the budget among
// the tables, and each table's share among its partitions. The result does not depend on the order of the maps.
func Limit(histories []*History, budget int) {
	sizes := make(map[string][]int)
	for _, h := range histories {
		for name, t := range h.tables {
			sizes[name] = append(sizes[name], t.bytes)
		}
	}
	var totals []int
	for _, partitionSizes := range sizes {
		totals = append(totals, sumOf(partitionSizes))
	}
	tableLimit := fairLimit(totals, budget)
	for name, partitionSizes := range sizes {
		limit := fairLimit(partitionSizes, tableLimit)
		for _, h := range histories {
			if t := h.tables[name]; t != nil {
				t.shrink(limit)
			}
		}
	}
}

func sumOf(sizes []int) (total int) {
	for _, size := range sizes {
		total += size
	}
	return total
}

// fairLimit returns the highest limit on each size with which their sum fits the budget (max-min fairness).
// It sorts the sizes.
func fairLimit(sizes []int, budget int) int {
	slices.Sort(sizes)
	remaining := budget
	for i, size := range sizes {
		if share := remaining / (len(sizes) - i); size > share {
			return share
		}
		remaining -= size
	}
	return budget
}

// shrink discards the oldest entries until the others fit in limit bytes.
func (t *tableHistory) shrink(limit int) {
	discarded := 0
	for ; t.bytes > limit; discarded++ {
		t.bytes -= len(t.entries[discarded].Data) + replog.EntryOverhead
		t.completeAfter = t.entries[discarded].Index
	}
	t.entries = slices.Delete(t.entries, 0, discarded)
	// A busy table reuses its slice at the next trim. A slice that a burst has left behind is freed.
	if cap(t.entries) > 4*len(t.entries) {
		t.entries = append([]replog.Entry(nil), t.entries...)
	}
}

// ObserveClears discards the history of each table that the applied entries have cleared, and records the position.
// It adds to names, which must be the same map in each call.
func (h *History) ObserveClears(entries []replog.Entry, names ClearedNames) {
	h.names = names
	for _, entry := range entries {
		r := format.ReadEntry(entry.Data)
		for c, ok := r.NextDropChange(); ok && c.Kind == format.ChangeClear; c, ok = r.NextDropChange() {
			table := c.Drop().Name
			if _, found := names[table]; !found {
				names[table] = len(names)
			}
			h.clearedAt = append(h.clearedAt, make([]replog.Position, len(names)-len(h.clearedAt))...)
			h.clearedAt[names[table]] = entry.Position
			delete(h.tables, table)
		}
	}
}

// MaxPageEntries is how many entries one poll of a watch examines. It bounds the duration of one input.
const MaxPageEntries = 1024
