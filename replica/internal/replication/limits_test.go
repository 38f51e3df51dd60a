package replication_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

func TestPackets_FitTheConnectionWithTheLargestLog(t *testing.T) {
	primary, _, _ := newSamplePair(t)
	primary.Config().SegmentBytes = 1 << 30
	for range 20 {
		primary.propose(putEntry(protocol.MaxValueBytes))
	}
	if size := len(primary.AppendMessages("b", nil)); size < protocol.MaxValueBytes || size > rpc.MaxPayload {
		t.Errorf("the packet has %d bytes, want %d to %d", size, protocol.MaxValueBytes, rpc.MaxPayload)
	}
}

// stuckLookup is a lookup that the test never runs.
type stuckLookup struct{ replication.Lookup }

func TestStarvedProcess_DoesNotBlameItsDisk(t *testing.T) {
	for name, block := range map[string]func(primary, follower *node){
		"lookup": func(n, _ *node) { n.StartLookup(stuckLookup{}) },
		"log": func(n, follower *node) {
			n.propose(putEntry(10))
			n.NextLogBatch()
			exchange(n, follower)
		},
	} {
		n, follower, _ := newSamplePair(t)
		block(n, follower)
		tick := func(interval time.Duration) topology.Impairment {
			for range 40 {
				n.tick(interval)
				n.Lag().Check()
			}
			return n.Lag().Disk().Impairment()
		}
		if got := tick(3 * uptime.TickInterval); got != topology.ImpairmentNone {
			t.Errorf("%s: the impairment is %v after late ticks", name, got)
		}
		if got := tick(uptime.TickInterval); got != topology.ImpairmentDiskStuck {
			t.Errorf("%s: the impairment is %v after regular ticks", name, got)
		}
	}
}

func TestRoomForWrites_ShrinksOnlyWithNodesThatMayHoldReplicas(t *testing.T) {
	room := func(others int, forwardOnly bool) (bytes int) {
		cluster := enginetest.Topology("a", "b", "c")
		cluster.Config.ReplicationFactor, cluster.Settings.MinInSyncReplicas = 3, 3
		for i := range others {
			cluster.Nodes = append(cluster.Nodes,
				&topology.Node{ID: fmt.Sprintf("other-%03d", i), State: topology.NodeActive, ForwardOnly: forwardOnly})
		}
		a, b, c := newNode(t, "a", cluster), newNode(t, "b", cluster), newNode(t, "c", cluster)
		exchange(a, b)
		exchange(a, c)
		const write = 64
		for primary := a.partition().Primary(); primary.HasRoomFor(write); bytes += write {
			primary.Reserve(write)
		}
		return bytes
	}
	alone := room(0, false)
	if got := room(100, true); got != alone {
		t.Errorf("a primary has room for %d bytes next to nodes that only forward, want %d", got, alone)
	}
	if got := room(100, false); got >= alone {
		t.Errorf("a primary has room for %d bytes next to other owners, want less than %d", got, alone)
	}
}
