package engine

import (
	"bytes"
	"maps"
	"math"
	"slices"
	"sort"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// Watch history
//
// All tables share a partition's log, so a busy table pushes the entries of a quiet one out of it. The history
// lets a watch of the quiet table continue. When trimLogs discards entries, the history sorts them by table.
// limitHistories then discards the oldest entries of the tables that exceed an equal share of HistoryBytes.
// A table within its share loses nothing, however much the others write.
//
// Followers keep a history too, so a watch continues after a failover. The history is only in memory. It starts
// again at a snapshot, and after a restart at the oldest entry in the log on disk.
//
// Invariant: a table's history has all its changes from tableHistory.completeAfter, or from the first of
// history.epochs if that is later, up to the base of the log. A table without a history has no such changes.

// maxHistoryEpochs limits the number of epochs in which a history recognizes positions.
const maxHistoryEpochs = 256

// HistoryBytes returns the memory that a node uses for the history of watches, in addition to Config.RetainBytes.
func HistoryBytes(retainBytes int) int { return retainBytes / 4 }

// history holds changes that precede the log of a partition. The zero value is empty.
type history struct {
	// epochs has the first known position of each epoch, oldest first.
	epochs []replog.Position
	tables map[string]*tableHistory
	// clearedAt has the last applied clear of each table, if that is in the log or in the time of the history.
	// Earlier changes belong to a dropped table, so the history omits them.
	clearedAt map[string]replog.Position
}

// tableHistory holds entries that change one table and no other, oldest first.
type tableHistory struct {
	entries []replog.Entry
	bytes   int
	// completeAfter is the index of the last discarded entry, or 0.
	completeAfter uint64
}

// tableOf returns the table in a storage key, or nil if the key is not a table's record.
func tableOf(key []byte) []byte {
	name := qualifiedNameOf(key)
	if end := bytes.IndexByte(name, 0); end >= 0 {
		return name[:end]
	}
	return nil
}

// extend adds the entries that follow the base of the log, before the log discards them.
func (h *history) extend(base replog.Position, entries []replog.Entry) {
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
			h.add(table, replog.Entry{Position: entry.Position, Data: extractTable(entry.Data, table)})
		}
	}
	h.epochs = slices.Delete(h.epochs, 0, max(len(h.epochs)-maxHistoryEpochs, 0))
}

func (h *history) add(table []byte, entry replog.Entry) {
	if entry.Index < h.clearedAt[string(table)].Index {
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
	r := readEntry(data)
	for c, ok := r.nextChange(); ok; c, ok = r.nextChange() {
		table := tableOf(c.key)
		if table != nil && !slices.ContainsFunc(tables, func(other []byte) bool { return bytes.Equal(other, table) }) {
			tables = append(tables, table)
		}
	}
	return tables
}

// extractTable returns the data of an entry with only the changes to one table.
func extractTable(data, table []byte) []byte {
	r := readEntry(data)
	var b entryBuilder
	b.reset(clocks{partitionClock: r.clock}, r.revision, nil)
	for c, ok := r.nextChange(); ok; c, ok = r.nextChange() {
		if !bytes.Equal(tableOf(c.key), table) {
			continue
		}
		b.add(c.kind, c.key)
		if c.kind == changePut {
			b.data = wire.AppendBytes(b.data, c.value)
		}
	}
	return b.finish()
}

// clone returns an independent copy. The entries share their data.
func (h *history) clone() history {
	clone := history{epochs: slices.Clone(h.epochs), tables: make(map[string]*tableHistory, len(h.tables))}
	clone.clearedAt = maps.Clone(h.clearedAt)
	for name, t := range h.tables {
		copied := *t
		copied.entries = slices.Clone(t.entries)
		clone.tables[name] = &copied
	}
	return clone
}

// hasChangesAfter reports whether a position belongs to this replica's log or history, and whether the two have
// all later changes to a table.
func (p *partition) hasChangesAfter(table string, position replog.Position) bool {
	if position.Index >= p.log().Base().Index {
		return p.log().Has(position)
	}
	if t := p.history.tables[table]; t != nil && position.Index < t.completeAfter {
		return false
	}
	for _, first := range slices.Backward(p.history.epochs) {
		if first.Index <= position.Index {
			return first.Epoch == position.Epoch
		}
	}
	return false
}

// entriesAfter returns at most maxSkippedEntries applied entries. They include all changes to a table after the
// index and up to the returned position. hasChangesAfter must be true for the index.
func (p *partition) entriesAfter(table string, index uint64) (entries []replog.Entry, through replog.Position) {
	log := p.log()
	if index >= log.Base().Index {
		last := min(p.applied.Index, index+maxSkippedEntries)
		return log.Entries(index, last, math.MaxInt), log.At(last)
	}
	if t := p.history.tables[table]; t != nil {
		first := sort.Search(len(t.entries), func(i int) bool { return t.entries[i].Index > index })
		entries = t.entries[first:]
	}
	if len(entries) > maxSkippedEntries {
		return entries[:maxSkippedEntries], entries[maxSkippedEntries-1].Position
	}
	return entries, log.Base()
}

// historySizes returns the size of each table's history in each partition that has one.
func (e *Engine) historySizes() map[string][]int {
	sizes := make(map[string][]int)
	for _, p := range e.partitions {
		if p == nil {
			continue
		}
		for name, t := range p.history.tables {
			sizes[name] = append(sizes[name], t.bytes)
		}
	}
	return sizes
}

// limitHistories divides HistoryBytes among the tables, and each table's share among its partitions.
// The result does not depend on the order of the maps.
func (e *Engine) limitHistories() {
	sizes := e.historySizes()
	var totals []int
	for _, partitionSizes := range sizes {
		totals = append(totals, sumOf(partitionSizes))
	}
	tableLimit := fairLimit(totals, HistoryBytes(e.config.RetainBytes))
	for name, partitionSizes := range sizes {
		limit := fairLimit(partitionSizes, tableLimit)
		for _, p := range e.partitions {
			if p != nil && p.history.tables[name] != nil {
				p.history.tables[name].shrink(limit)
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
