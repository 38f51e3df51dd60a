package http

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/status/events"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

func TestTimeline_ShowsTheHighWatermark(t *testing.T) {
	withSize := func(bytes int64) *topology.Topology {
		return &topology.Topology{
			ClusterID:      "c",
			Nodes:          []*topology.Node{{ID: "a", CapacityBytes: 100}},
			Partitions:     []*topology.Partition{{Replicas: []topology.Replica{{Node: "a"}}}},
			PartitionBytes: []int64{bytes},
		}
	}
	for sizes, want := range map[[2]int64]string{{0, 90}: "", {90, 91}: "bad", {91, 99}: "", {99, 90}: "good"} {
		got := ""
		for _, entry := range events.Between(withSize(sizes[0]), withSize(sizes[1])) {
			got += string(entry.Effect)
		}
		if got != want {
			t.Errorf("sizes %v: got %q, want %q", sizes, got, want)
		}
	}
}

func TestMetrics_ShowCapacityAndAssignedBytes(t *testing.T) {
	f := newFakeNode()
	f.commit(fsm.ReportSpace{Node: "node-1", Incarnation: 1, CapacityBytes: 1000, PartitionBytes: map[int]int64{0: 70}})
	body := get(newTestHandler(f), "/metrics").Body.String()
	for _, want := range []string{
		`clusterkit_disk_capacity_bytes{node="node-1"} 1000`,
		`clusterkit_disk_assigned_bytes{node="node-1"} 70`,
	} {
		if !strings.Contains(body, want+"\n") {
			t.Errorf("the metrics lack %s", want)
		}
	}
}

func TestDrainProgress_NamesALackOfRoom(t *testing.T) {
	for capacity, wantBlocked := range map[int64]bool{90: true, 100: false} {
		topo := &topology.Topology{
			Config: topology.Config{ReplicationFactor: 1},
			Nodes: []*topology.Node{
				{ID: "a", State: topology.NodeActive, Intent: topology.IntentDrain},
				{ID: "b", State: topology.NodeActive, CapacityBytes: capacity},
			},
			Partitions: []*topology.Partition{
				{Primary: "a", Replicas: []topology.Replica{{Node: "a", State: topology.ReplicaInSync}}},
			},
			PartitionBytes: []int64{80},
		}
		got := fmt.Sprint(drainProgress(topo, topo.Nodes[0]))
		if strings.Contains(got, "blocked:no node has room") != wantBlocked {
			t.Errorf("capacity %d: got %s, want blocked = %t", capacity, got, wantBlocked)
		}
	}
}
