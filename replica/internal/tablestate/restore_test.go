package tablestate

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// The driver may have checked a write against a catalog from before the seal, so the engine must refuse it too.
func TestSeal_RefusesOnlyTheWritesToItsTables(t *testing.T) {
	n := newSampleNode(t)
	sealed := *n.Topology()
	sealed.Version++
	sealed.Tables = []*topology.Table{{Name: "t"}}
	sealed.Restore = &topology.Restore{
		Tables:   []topology.HiddenTable{{Table: topology.Table{Name: "t", Storage: "hidden"}}},
		SealedAt: sealed.Version, SealedBy: sealed.Nodes[0].ID,
	}
	n.must(n.SetTopology(&sealed))
	for table, want := range map[string]protocol.Status{"t": protocol.StatusOverloaded, "other": protocol.StatusOK} {
		put := protocol.Mutation{Key: protocol.Key{Table: table, Name: "b"}, TTL: protocol.NoTTL}
		if got := n.submit(writeRequest(protocol.Call{}, put)).Response; got.Status != want {
			t.Errorf("a write to %q gets %+v, want the status %d", table, got, want)
		}
	}
}
