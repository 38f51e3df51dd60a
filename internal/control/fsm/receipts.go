package fsm

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm/opaque"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// maxReceipts is the number of receipts that a topology keeps. It is four times the limit of 64 commits in flight.
const maxReceipts = 256

// Receipt records the result of an applied entry that has an ID.
type Receipt struct {
	// ID is the value of Entry.ID.
	ID string
	// Index is the Raft index at which the entry was applied.
	Index uint64
	// Changed reports whether any command changed the topology.
	Changed bool
	// Failed is the outcome of the first command that failed. It is empty if none failed.
	Failed OutcomeKind `json:",omitempty"`
}

// FindReceipt returns the receipt of the entry with the given ID, if it is among the last 256 receipts. A caller whose
// commit returned topology.ErrUnknown can use it to learn the result.
func FindReceipt(t *topology.Topology, id string) (Receipt, bool) {
	receipts := receiptsOf(t)
	i := slices.IndexFunc(receipts, func(r Receipt) bool { return r.ID == id })
	if i < 0 {
		return Receipt{}, false
	}
	return receipts[i], true
}

// WithoutReceipts returns a shallow copy of t that has no receipts. It saves memory for callers that retain many
// versions: the receipts of 1,000 versions take 12 MB.
func WithoutReceipts(t *topology.Topology) *topology.Topology {
	clone := *t
	setReceipts(&clone, nil)
	return &clone
}

// appendReceipt adds r to an unpublished topology, and evicts the oldest receipt if the list is full.
func appendReceipt(t *topology.Topology, r Receipt) {
	receipts := receiptsOf(t)
	kept := receipts[max(0, len(receipts)-maxReceipts+1):] // leaves room for r
	setReceipts(t, append(slices.Clone(kept), r))
}

// receiptsOf returns the receipts of t, oldest first. The caller must not modify them.
func receiptsOf(t *topology.Topology) []Receipt {
	receipts, _ := opaque.Get(t).([]Receipt)
	return receipts
}

// setReceipts replaces the receipts of an unpublished topology.
func setReceipts(t *topology.Topology, receipts []Receipt) {
	if receipts == nil {
		opaque.Set(t, nil) // A typed nil would make t differ from a topology that never had receipts.
		return
	}
	opaque.Set(t, receipts)
}
