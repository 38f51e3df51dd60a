package engine

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// changeEntry returns an entry that writes one key in each table.
func changeEntry(epoch, index uint64, valueBytes map[string]int) replog.Entry {
	var b entryBuilder
	b.reset(clocks{}, index, []protocol.Call{{}})
	for table, size := range valueBytes {
		b.put(dataKey(0, table, "key"), record{}, &protocol.Mutation{Value: make([]byte, size)})
	}
	return replog.Entry{Position: replog.Position{Epoch: epoch, Index: index}, Data: b.finish()}
}

// trimmedPartition returns a partition whose log has discarded all entries.
func trimmedPartition(entries []replog.Entry) *partition {
	last := entries[len(entries)-1].Position
	p := &partition{replica: replog.New(replog.NewLog(last), last.Index)}
	p.history.extend(replog.Position{}, entries)
	e := Engine{config: singleConfig("a"), partitions: []*partition{p}}
	e.limitHistories()
	return p
}

func TestHistory_RecognizesOnlyItsOwnPositions(t *testing.T) {
	var entries []replog.Entry
	for index := uint64(1); index < 2*(maxHistoryEpochs+10); index++ {
		entries = append(entries, changeEntry(index/2, index, nil))
	}
	p := trimmedPartition(entries)
	for position, want := range map[replog.Position]bool{
		{Epoch: 9, Index: 19}:  false, // The epoch is too old.
		{Epoch: 10, Index: 20}: true,
		{Epoch: 10, Index: 21}: true,
		{Epoch: 10, Index: 22}: false, // A failover has lost this entry.
		{Epoch: 11, Index: 21}: false,
	} {
		if got := p.hasChangesAfter("t", position); got != want {
			t.Errorf("hasChangesAfter(%v) = %v, want %v", position, got, want)
		}
	}
}

func TestHistory_ChargesATableOnlyForItsPartOfATransaction(t *testing.T) {
	var entries []replog.Entry
	for i := range uint64(maxSkippedEntries + 5) {
		entries = append(entries, changeEntry(1, i+1, map[string]int{"quiet": 1, "busy": 2000}))
	}
	p := trimmedPartition(entries)
	if !p.hasChangesAfter("quiet", replog.Position{}) || p.hasChangesAfter("busy", replog.Position{}) {
		t.Fatal("want a complete history of only the quiet table")
	}
	first, through := p.entriesAfter("quiet", 0)
	second, through := p.entriesAfter("quiet", through.Index)
	if len(first) != maxSkippedEntries || len(second) != 5 || through != p.log().Base() {
		t.Errorf("the pages have %d and %d entries, and end at %v", len(first), len(second), through)
	}
}

func TestChanges_AfterRecentPositionOmitOlderOnes(t *testing.T) {
	n := newSampleNode(t)
	for range 2 * protocol.RecentInterval / TickInterval {
		n.Advance(n.now + TickInterval)
		n.Tick()
		n.must(n.settle())
	}
	n.submit(putRequest(7, 1))
	got := n.submit(protocol.Request{
		Op: protocol.OpChanges, PartitionCount: 1, Range: protocol.Range{Table: "t"}, After: protocol.RecentPosition(),
	}).Response
	if len(got.Records) != 1 || got.Records[0].Name != "{a}7" {
		t.Errorf("got %+v, want only the last write", got)
	}
}

func TestPrefixWatch_StartsOverAfterAnAcceptedLoss(t *testing.T) {
	n := newSampleNode(t)
	setDiscarding := func(discarding bool) {
		next := singleTopology("a")
		next.Version = n.topology.Version + 1
		next.Partitions[0].Epoch = 2
		next.Partitions[0].DiscardEpoch = 2
		if discarding {
			next.Partitions[0].Replicas[0].Integrity = topology.IntegrityDiscarding
		}
		n.must(n.SetTopology(next))
		n.must(n.settle())
	}
	keys := protocol.Range{Table: "t"}
	expect := func(name string, after replog.Position, want protocol.Status) {
		t.Helper()
		request := protocol.Request{Op: protocol.OpChanges, PartitionCount: 1, Range: keys, After: after, NoWait: true}
		if op := n.submit(request); n.completions[op] != 1 || op.Response.Status != want {
			t.Errorf("%s got %+v, want status %v", name, op.Response, want)
		}
	}
	scan := protocol.Request{Op: protocol.OpScan, PartitionCount: 1, Range: keys}
	before := n.submit(scan).Response.Position

	setDiscarding(true)
	expect("an old watch during the discard", before, protocol.StatusOverloaded)
	expect("a new Reconcile term", protocol.RecentPosition(), protocol.StatusOK)
	setDiscarding(false)
	expect("an old watch after the discard", before, protocol.StatusCompacted)
	expect("a new watch", n.submit(scan).Response.Position, protocol.StatusOK)
}

// BenchmarkHistory measures what the history adds to each write on each replica.
func BenchmarkHistory(b *testing.B) {
	const entriesPerTrim = 40_000
	var entries []replog.Entry
	for i := range uint64(4 * entriesPerTrim) {
		entries = append(entries, changeEntry(1, i+1, map[string]int{"t": 100}))
	}
	p := &partition{}
	e := Engine{config: Config{RetainBytes: 32 << 20}, partitions: []*partition{p}}
	for first := 0; b.Loop(); first = (first + entriesPerTrim) % len(entries) {
		p.history.extend(replog.Position{}, entries[first:first+entriesPerTrim])
		e.limitHistories()
	}
	b.ReportMetric(float64(b.Elapsed())/float64(b.N)/entriesPerTrim, "ns/entry")
}
