package history_test

import (
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/history"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// Retained topologies share unchanged partitions with the current one, and hold no receipts.
func TestHistory_RetainsNewestVersions(t *testing.T) {
	t.Parallel()
	const limit = 3
	config := topology.Config{ClusterName: "c", PartitionCount: 4, ReplicationFactor: 1}
	current, _ := fsm.Apply(new(topology.Topology), 1,
		fsm.Entry{Commands: []fsm.Command{fsm.Bootstrap{ClusterID: "c", Config: config}}})
	var h history.History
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
