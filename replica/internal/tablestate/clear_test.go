package tablestate

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// sampleKey exists after sampleWrites.
var sampleKey = protocol.Key{Table: "t", Name: "a"}

// drop applies a topology in which one Raft entry has dropped the tables.
func (n *singleNode) drop(tables ...string) {
	next := *n.Topology()
	next.Version++
	for _, table := range tables {
		next.DroppedTables = append(next.DroppedTables, topology.DroppedTable{Name: table, Index: next.Version})
	}
	n.must(n.SetTopology(&next))
}

func sampleRead(op protocol.Op) protocol.Request {
	return protocol.Request{Op: op, PartitionCount: 1, Keys: []protocol.Key{sampleKey}}
}

func sampleChanges(after replog.Position) protocol.Request {
	return protocol.Request{Op: protocol.OpChanges, PartitionCount: 1, Range: protocol.Range{Table: "t"}, After: after}
}

func TestDrop_FailsTheOperationsOnTheOldTable(t *testing.T) {
	n := newSampleNode(t)
	read := n.submit(sampleRead(protocol.OpGetForUpdate)).Response
	keyWatch := sampleRead(protocol.OpWatchKey)
	keyWatch.Revision = read.Records[0].Revision
	operations := map[string]*Operation{
		"a lock waiter":  n.submit(sampleRead(protocol.OpGetForUpdate)),
		"a key watch":    n.submit(keyWatch),
		"a prefix watch": n.submit(sampleChanges(read.Position)),
	}
	for name, request := range map[string]protocol.Request{
		"a read": sampleRead(protocol.OpGet), "a stale read": sampleRead(protocol.OpGetStale),
		"a write": sampleWrites()[1],
	} {
		operations[name] = &Operation{Request: request}
		n.Submit(operations[name])
	}
	n.drop("t")

	late := sampleWrites()[0]
	late.CatalogVersion = 1
	operations["a write that was checked before the drop"] = n.submit(late)
	transaction := writeRequest(protocol.Call{}, protocol.Mutation{Key: protocol.Key{Table: "other", Name: "a"}})
	transaction.Write.Reads = []protocol.Read{{Key: sampleKey, Index: read.ReadIndex}}
	transaction.Write.ReadEpoch = read.Epoch
	operations["a transaction"] = n.submit(transaction)
	operations["a position in the log"] = n.submit(sampleChanges(read.Position))
	p := n.partitions[0]
	n.trimLog()
	operations["a position in the history"] = n.submit(sampleChanges(read.Position))

	for name, op := range operations {
		if op.Response.Status != protocol.StatusTableDropped || n.completions[op] != 1 {
			t.Errorf("%s completes %d times with %+v", name, n.completions[op], op.Response)
		}
	}
	if p.history.Bytes() > 0 {
		t.Error("the history keeps the dropped table")
	}
}

func TestDrop_HidesTheOldKeysFromANewTable(t *testing.T) {
	n := newSampleNode(t)
	n.AdvanceClocks(time.Minute)
	sweeps := n.TakeEffects().Lookups
	for _, sweep := range sweeps {
		n.must(sweep.Run(n.disk.Store))
	}
	n.drop("t")
	if len(sweeps) == 0 || !n.HasDroppedKeys(n.Topology(), 0, "t") || n.HasDroppedKeys(n.Topology(), 0, "other") {
		t.Fatal("want a sweep in flight, and dropped keys in one table")
	}
	stale := &Operation{Request: sampleRead(protocol.OpGetStale)}
	n.Submit(stale)
	read := n.submit(sampleRead(protocol.OpGet))
	if stale.Response.Status != protocol.StatusRedirect || read.Response.Records[0].Exists {
		t.Errorf("got %+v for a stale read, and %+v for a read", stale.Response, read.Response)
	}
	for _, sweep := range sweeps {
		n.LookupDone(sweep)
	}
	if watch := n.submit(sampleChanges(protocol.RecentPosition())); n.completions[watch] > 0 {
		t.Errorf("a watch of the new table gets %+v", watch.Response)
	}
	if write := n.submit(sampleWrites()[0]); write.Response.Status != protocol.StatusOK {
		t.Errorf("a write with an idempotency key of the old table gets %+v", write.Response)
	}
}

func TestDrop_LeavesOnlyTheAppliedState(t *testing.T) {
	n := newSampleNode(t)
	for _, table := range []string{"u", protocol.SuspectTable("t")} {
		key := protocol.Key{Table: table, Name: "a"}
		n.submit(writeRequest(protocol.Call{}, protocol.Mutation{Key: key, TTL: time.Hour, WallClock: true}))
	}
	n.disk.Log = nil
	n.drop("t", "u")
	n.must(n.settle())
	n.Tick()
	n.must(n.settle())

	state := n.disk.Store[string(n.Layout().StateKey(0))]
	decoded, err := format.DecodeAppliedState(state)
	if err != nil || decoded.ClearedDrop != 2 || decoded.PurgedDrop != 2 || len(n.disk.Store) != 2 {
		t.Errorf("got the state %+v, %v in the store %q", decoded, err, n.disk.Store)
	}
	golden.Binary(t, "testdata/v1-drop.golden", append(slices.Clone(n.disk.Log), state)...)
}

// The command log of a state machine follows the expiry index in its bucket. A purge once sought back to the index
// from there, and so read the same page forever.
func TestPurge_PassesKeysOfEveryOtherKind(t *testing.T) {
	twoBuckets := kv.Span{Start: format.AppendKeyPrefix(nil, 0, 0), End: format.AppendKeyPrefix(nil, 2, 0)}
	for kind := byte(format.KindState); kind < format.KindEnd; kind++ {
		if kind == format.KindExpiry {
			continue
		}
		dropped := append(format.AppendKeyPrefix(nil, 1, format.KindData), format.QualifiedName("t", "a")...)
		store := enginetest.Store{}
		store.Set(format.AppendKeyPrefix(nil, 0, kind), nil)
		store.Set(format.ExpiryKey(dropped, 1), nil)
		page := &purgeLookup{
			span:     twoBuckets,
			drops:    dropSet{byName: map[string]uint64{"t": 1}},
			maxBytes: 1 << 20,
			resume:   twoBuckets.Start,
		}
		if err := kv.WithIterator(store, page.span, page.run); err != nil {
			t.Fatal(err)
		}
		if page.resume != nil || len(page.found) != 1 {
			t.Fatalf("kind %d: %d keys, resumes at %q; want 1 key and the end", kind, len(page.found), page.resume)
		}
	}
}

// A learner applies the last changes of a dropped machine and its clear in one batch. A new machine of the same name
// must not take them for its own, so the event that voids them has to come last.
func TestDrop_VoidsTheLogEventsOfItsBatch(t *testing.T) {
	n := newSampleNode(t)
	p := n.partitions[0]
	before := *p.Applied()
	command := writeRequest(protocol.Call{ID: protocol.CallID{3}})
	command.Write.Log = protocol.LogChange{Kind: protocol.LogCommand, Data: []byte("deposit")}
	n.submit(command)
	n.drop("t")
	n.must(n.settle())

	n.hasMachines = true
	batch := p.Log().Entries(before.Index, p.Applied().Index, math.MaxInt)
	listener{n.Evaluator}.EntriesApplied(p.Partition, batch, before)

	events := n.Evaluator.TakeEffects().LogEvents
	if len(events) != 2 || events[0].Replaced || !events[1].Replaced {
		t.Errorf("got the events %+v, want the command and then a replacement", events)
	}
}

func TestDrop_DelaysAnExportUntilTheKeysAreDeleted(t *testing.T) {
	n := newSampleNode(t)
	n.drop("t")
	export := &Operation{Request: protocol.Request{Op: protocol.OpExport, PartitionCount: 1}}
	n.Submit(export)
	if export.Export != nil {
		t.Error("the export starts while storage has the dropped keys")
	}
	n.submit(sampleRead(protocol.OpGet))
	if export.Export == nil {
		t.Errorf("got %+v after the clear", export.Response)
	}
}
