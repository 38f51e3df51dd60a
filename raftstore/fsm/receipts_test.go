package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// A topology keeps only the latest receipts, and applying an entry never adds a receipt to an earlier version.
func TestReceipts_KeepsOnlyMostRecent(t *testing.T) {
	t.Parallel()
	topo := &topology.Topology{}
	for i := uint64(1); i <= maxReceipts+10; i++ {
		next, _ := Apply(topo, i, Entry{ID: fmt.Sprint("e-", i)})
		if _, ok := FindReceipt(topo, fmt.Sprint("e-", i)); ok {
			t.Fatal("Apply added a receipt to its input")
		}
		topo = next
	}
	if _, ok := FindReceipt(topo, "e-10"); ok {
		t.Error("the oldest receipt was kept")
	}
	if r, ok := FindReceipt(topo, "e-11"); !ok || r.Index != 11 || r.Changed {
		t.Errorf("got %+v, %v, want an unchanged receipt at index 11", r, ok)
	}
	if n := len(topo.Receipts); n != maxReceipts {
		t.Errorf("got %d receipts, want %d", n, maxReceipts)
	}
	b, err := EncodeSnapshot(topo)
	if err != nil {
		t.Fatal(err)
	}
	for want, id := range map[bool]string{false: `"e-10"`, true: `"e-11"`} {
		if strings.Contains(string(b), id) != want {
			t.Errorf("snapshot contains %s: got %v, want %v", id, !want, want)
		}
	}
}

// Two different entries applied to the same topology must not see each other's receipts.
func TestReceipts_NotSharedBetweenBranches(t *testing.T) {
	t.Parallel()
	before := &topology.Topology{}
	for i := uint64(1); i <= 2*maxReceipts; i++ {
		after, _ := Apply(before, i, Entry{ID: fmt.Sprint("e-", i)})
		other, _ := Apply(before, i, Entry{ID: "another"})
		if _, ok := FindReceipt(after, "another"); ok || len(other.Receipts) != len(after.Receipts) {
			t.Errorf("entry %d: two branches of one topology share a receipt", i)
		}
		before = after
	}
}
