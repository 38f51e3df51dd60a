package tablestate

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

func TestRevisions_StayBelowTheNextEpoch(t *testing.T) {
	cluster := enginetest.Topology("a")
	cluster.Offsets = topology.Offsets{Epoch: 1, Revision: 1 << 60}
	n := newSingleNode(t, "a", cluster)
	limit, _ := fsm.RevisionRange(cluster.Offsets, 2)
	n.partitions[0].primary.revision = limit - 1
	if response := n.submit(putRequest(1, 1)).Response; response.Status != protocol.StatusOverloaded {
		t.Fatalf("got %+v at the end of the range, want StatusOverloaded", response)
	}

	n.Tick()
	raised := *cluster
	raised.Offsets.Revision = n.NeededRevisionOffset()
	n.must(n.SetTopology(&raised))
	n.Tick()
	nextLimit, _ := fsm.RevisionRange(raised.Offsets, 2)
	if got := n.submit(putRequest(2, 1)).Response; got.Revision < limit || got.Revision >= nextLimit {
		t.Errorf("got %+v, want a revision from %d to %d", got, limit, nextLimit)
	}
	if offset := n.NeededRevisionOffset(); offset != 0 {
		t.Errorf("the engine still needs the offset %d", offset)
	}
}
