package history_test

import (
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/history"
	"github.com/skshohagmiah/clusterkit/topology"
)

// TestHistory: the newest are there, and share what they can with the topology in force.
func TestHistory(t *testing.T) {
	t.Parallel()
	const most = 3
	config := topology.Config{ClusterName: "c", PartitionCount: 4, ReplicationFactor: 1}
	now, _ := new(topology.Topology).Apply(1,
		topology.Entry{Commands: []topology.Command{topology.Found{ClusterID: "c", Config: config}}})
	var h history.History
	for i := uint64(2); i < 10; i++ {
		h.Keep(now, most)
		h.Keep(now, most) // once more changes nothing
		now, _ = now.Apply(i, topology.Entry{
			ID: fmt.Sprint(i), Commands: []topology.Command{topology.PutData{Key: "k", Value: []byte{byte(i)}}},
		})
	}
	for version := uint64(1); version < 10; version++ {
		past := h.Recall(version)
		if (past != nil) != (version >= 9-most && version < 9) {
			t.Errorf("version %d: %v", version, past)
		}
		if past == nil {
			continue
		}
		if _, ok := past.Receipt(fmt.Sprint(version)); ok || past.Partitions[0] != now.Partitions[0] {
			t.Errorf("version %d holds more than it needs", version)
		}
	}
}
