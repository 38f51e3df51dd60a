package main

import (
	"errors"
	"testing"

	"github.com/fxamacker/cbor/v2"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/examples/sqlite/ledger"
)

// A load ends before Raft takes a snapshot, so no benchmark would notice a peer that cannot recover.
func TestRaftLedger_RestoresASnapshotAndReplaysTheRest(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var entries []*raft.Log
	for i, change := range []ledger.Change{{ID: "a", Amount: 5}, {ID: "b", Amount: 7}, {ID: "c", Amount: 9}} {
		data, err := cbor.Marshal([]Deposit{{Tenant: "acme", Change: change}})
		must(err)
		entries = append(entries, &raft.Log{Index: uint64(i + 1), Type: raft.LogCommand, Data: data})
	}
	source, sourceErr := openRaftLedger(t.TempDir())
	target, targetErr := openRaftLedger(t.TempDir())
	must(errors.Join(sourceErr, targetErr))
	defer func() { must(errors.Join(source.close(), target.close())) }()

	source.ApplyBatch(entries[:1])
	snapshot, err := source.Snapshot()
	must(err)
	source.ApplyBatch(entries[1:2]) // The snapshot is of entry 1, but its copy has entry 2 as well.
	store := raft.NewInmemSnapshotStore()
	sink, err := store.Create(raft.SnapshotVersionMax, 1, 1, raft.Configuration{}, 0, nil)
	must(err)
	must(snapshot.Persist(sink))
	_, saved, err := store.Open(sink.ID())
	must(err)
	must(target.Restore(saved))

	if responses := target.ApplyBatch(entries[1:]); responses[0] != nil {
		t.Errorf("entry 2 was applied again, with the result %v", responses[0])
	}
	if sum, err := target.sum("acme"); sum != "21" || err != nil {
		t.Errorf("the sum is %q (%v), want 21", sum, err)
	}
}
