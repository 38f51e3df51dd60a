package history

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// changeEntry returns an entry that writes one key in each table.
func changeEntry(epoch, index uint64, valueBytes map[string]int) replog.Entry {
	var b format.Builder
	b.Reset(format.Clocks{}, index, []protocol.Call{{}})
	for table, size := range valueBytes {
		b.Put(format.DataKey(0, table, "key"), format.Record{}, &protocol.Mutation{Value: make([]byte, size)})
	}
	return replog.Entry{Position: replog.Position{Epoch: epoch, Index: index}, Data: b.Finish()}
}

// trimmed returns a history, and a log that has discarded all its entries.
func trimmed(entries []replog.Entry) (*History, *replog.Log) {
	h := new(History)
	h.Extend(replog.Position{}, entries)
	Limit([]*History{h}, 256<<10)
	return h, new(replog.NewLog(entries[len(entries)-1].Position))
}

func TestHistory_RecognizesOnlyItsOwnPositions(t *testing.T) {
	var entries []replog.Entry
	for index := uint64(1); index < 2*(maxHistoryEpochs+10); index++ {
		entries = append(entries, changeEntry(index/2, index, nil))
	}
	h, log := trimmed(entries)
	for position, want := range map[replog.Position]bool{
		{Epoch: 9, Index: 19}:  false, // The epoch is too old.
		{Epoch: 10, Index: 20}: true,
		{Epoch: 10, Index: 21}: true,
		{Epoch: 10, Index: 22}: false, // A failover has lost this entry.
		{Epoch: 11, Index: 21}: false,
	} {
		if got := h.HasChangesAfter(log, "t", position); got != want {
			t.Errorf("hasChangesAfter(%v) = %v, want %v", position, got, want)
		}
	}
}

func TestHistory_ChargesATableOnlyForItsPartOfATransaction(t *testing.T) {
	var entries []replog.Entry
	for i := range uint64(MaxPageEntries + 5) {
		entries = append(entries, changeEntry(1, i+1, map[string]int{"quiet": 1, "busy": 2000}))
	}
	h, log := trimmed(entries)
	if !h.HasChangesAfter(log, "quiet", replog.Position{}) || h.HasChangesAfter(log, "busy", replog.Position{}) {
		t.Fatal("want a complete history of only the quiet table")
	}
	first, through := h.EntriesAfter(log, "quiet", 0, log.Last().Index)
	second, through := h.EntriesAfter(log, "quiet", through.Index, log.Last().Index)
	if len(first) != MaxPageEntries || len(second) != 5 || through != log.Base() {
		t.Errorf("the pages have %d and %d entries, and end at %v", len(first), len(second), through)
	}
}

// BenchmarkHistory measures what the history adds to each write on each replica.
func BenchmarkHistory(b *testing.B) {
	const entriesPerTrim = 40_000
	var entries []replog.Entry
	for i := range uint64(4 * entriesPerTrim) {
		entries = append(entries, changeEntry(1, i+1, map[string]int{"t": 100}))
	}
	h := new(History)
	for first := 0; b.Loop(); first = (first + entriesPerTrim) % len(entries) {
		h.Extend(replog.Position{}, entries[first:first+entriesPerTrim])
		Limit([]*History{h}, 8<<20)
	}
	b.ReportMetric(float64(b.Elapsed())/float64(b.N)/entriesPerTrim, "ns/entry")
}

func TestHistory_SharesTheNamesOfClearsButNotTheirPositions(t *testing.T) {
	names := ClearedNames{}
	observe := func(h *History, index uint64, table string) {
		var b format.Builder
		b.Reset(format.Clocks{}, index, nil)
		b.Add(format.ChangeClear, format.DropKey(index, table))
		h.ObserveClears([]replog.Entry{{Position: replog.Position{Epoch: 1, Index: index}, Data: b.Finish()}}, names)
	}
	var parent, other, idle History
	observe(&parent, 5, "a")
	child := parent.Clone()
	observe(&other, 6, "b")
	observe(&child, 7, "a")
	observe(&child, 8, "c")
	for h, want := range map[*History][3]uint64{&parent: {5}, &other: {0, 6}, &child: {7, 0, 8}, &idle: {}} {
		if got := [3]uint64{h.ClearedAt("a").Index, h.ClearedAt("b").Index, h.ClearedAt("c").Index}; got != want {
			t.Errorf("got the clears %v, want %v", got, want)
		}
	}
}
