package events_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/status/events"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Retained topologies share unchanged partitions with the current one, and hold no receipts.
func TestHistory_RetainsNewestVersions(t *testing.T) {
	t.Parallel()
	const limit = 3
	config := topology.Config{ClusterName: "c", PartitionCount: 4, ReplicationFactor: 1}
	current, _ := fsm.Apply(new(topology.Topology), 1,
		fsm.Entry{Commands: []fsm.Command{fsm.Bootstrap{ClusterID: "c", Config: config}}})
	var h events.History
	for i := uint64(2); i < 10; i++ {
		h.Add(current, limit)
		h.Add(current, limit) // a duplicate is ignored
		current, _ = fsm.Apply(current, i, fsm.Entry{
			ID: fmt.Sprint(i), Commands: []fsm.Command{fsm.PutData{Key: "k", Value: []byte{byte(i)}}},
		})
	}
	for version := uint64(1); version < 10; version++ {
		past := h.Get(version)
		wantRetained := version >= 9-limit && version < 9
		if (past != nil) != wantRetained {
			t.Errorf("version %d: got %v, want retained = %v", version, past, wantRetained)
		}
		if past == nil {
			continue
		}
		if _, ok := fsm.FindReceipt(past, fmt.Sprint(version)); ok || past.Partitions[0] != current.Partitions[0] {
			t.Errorf("version %d holds a receipt or a duplicate of an unchanged partition", version)
		}
	}
}

// A version that changes every partition keeps a whole topology alive, so the history retains only a few of those.
func TestHistory_LimitsReplacedPartitions(t *testing.T) {
	t.Parallel()
	const limit, versions = 1024, 20
	for _, tc := range []struct{ partitions, changed, wantRetained int }{
		{partitions: 256, changed: 256, wantRetained: versions},
		{partitions: 16384, changed: 16, wantRetained: versions},
		{partitions: 16384, changed: 4096, wantRetained: 9},
		{partitions: topology.MaxPartitions, changed: topology.MaxPartitions, wantRetained: 3},
	} {
		// The versions alternate between two lists, which differ in the first tc.changed partitions.
		var lists [2][]*topology.Partition
		for i := range tc.partitions {
			p := &topology.Partition{Index: i}
			lists[0] = append(lists[0], p)
			if i < tc.changed {
				p = &topology.Partition{Index: i, Epoch: 1}
			}
			lists[1] = append(lists[1], p)
		}
		var h events.History
		for version := range uint64(versions) {
			h.Add(&topology.Topology{Version: version, Partitions: lists[version%2]}, limit)
		}
		retained := 0
		for entry := range h.Entries() {
			retained++
			if !slices.Equal(entry.Topology.Partitions, lists[entry.Topology.Version%2]) {
				t.Errorf("%+v: version %d has the wrong partitions", tc, entry.Topology.Version)
			}
		}
		if retained != tc.wantRetained {
			t.Errorf("%+v: the history retains %d versions", tc, retained)
		}
	}
}
