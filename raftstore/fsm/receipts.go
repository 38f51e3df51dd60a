package fsm

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// maxReceipts is the number of receipts that a topology keeps. It is four times the limit of 64 commits in flight.
const maxReceipts = 256

// FindReceipt returns the receipt of the entry with the given ID, if it is among the last 256 receipts. A caller whose
// commit returned topology.ErrUnknown can use it to learn the result.
func FindReceipt(t *topology.Topology, id string) (topology.Receipt, bool) {
	i := slices.IndexFunc(t.Receipts, func(r topology.Receipt) bool { return r.ID == id })
	if i < 0 {
		return topology.Receipt{}, false
	}
	return t.Receipts[i], true
}

// WithoutReceipts returns a shallow copy of t that has no receipts. It saves memory for callers that retain many
// versions: the receipts of 1,000 versions take 12 MB.
func WithoutReceipts(t *topology.Topology) *topology.Topology {
	clone := *t
	clone.Receipts = nil
	return &clone
}

// appendReceipt adds r to an unpublished topology, and evicts the oldest receipt if the list is full.
func appendReceipt(t *topology.Topology, r topology.Receipt) {
	kept := t.Receipts[max(0, len(t.Receipts)-maxReceipts+1):] // leaves room for r
	t.Receipts = slices.Concat(kept, []topology.Receipt{r})
}
