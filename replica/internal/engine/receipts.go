package engine

import (
	"bytes"
	"math"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// maxTrimmedReceipts is how many receipts a partition keeps of entries that it has trimmed.
const maxTrimmedReceipts = 1024

// receipt shows that a call has taken effect.
type receipt struct {
	id              protocol.CallID
	index, revision uint64
	result          []byte
	// resultDropped means that the call had a result, and that its entry was trimmed.
	resultDropped bool
}

// reportedRevision returns the revision that the calls of an entry report. It is 0 if the entry changes no key.
func reportedRevision(data []byte) uint64 {
	r := readEntry(data)
	for c, ok := r.nextChange(); ok; c, ok = r.nextChange() {
		if qualifiedNameOf(c.key) != nil {
			return r.revision
		}
	}
	return 0
}

// trim discards the log up to index, which must be applied. It keeps the newest receipts, because with large
// values the log has too few entries to recognize a retry.
func (p *partition) trim(index uint64) {
	base := p.log().Base().Index
	after := max(base, index-min(index, maxTrimmedReceipts))
	if after > base || p.trimmed.receipts == nil {
		p.trimmed = trimmedReceipts{after: after, receipts: []receipt{}}
	}
	t := &p.trimmed
	for _, entry := range p.log().Entries(after, index, math.MaxInt) {
		revision := reportedRevision(entry.Data)
		r := readEntry(entry.Data)
		for id, result, ok := r.nextReceipt(); ok; id, result, ok = r.nextReceipt() {
			t.receipts = append(t.receipts, receipt{
				id: protocol.CallID(id), index: entry.Index, revision: revision, resultDropped: len(result) > 0,
			})
		}
	}
	if excess := len(t.receipts) - maxTrimmedReceipts; excess > 0 {
		t.after = t.receipts[excess-1].index
		t.receipts = slices.Clone(t.receipts[excess:])
	}
	p.replica.Trim(index)
}

// trimmedReceipts has all receipts of the entries between the index after and the base of the log.
// The zero value has no entries.
type trimmedReceipts struct {
	after    uint64
	receipts []receipt
}

func (t trimmedReceipts) clone() trimmedReceipts {
	return trimmedReceipts{after: t.after, receipts: slices.Clone(t.receipts)}
}

// receiptsAfter returns the index after which findReceipt sees all receipts.
func (p *partition) receiptsAfter() uint64 {
	after := p.log().Base().Index
	if p.trimmed.receipts != nil {
		after = p.trimmed.after
	}
	last := p.lastIndex()
	return max(after, last-min(last, maxSearchEntries))
}

// findReceipt searches the entries after an index for a call.
func (p *partition) findReceipt(id protocol.CallID, after uint64) (receipt, bool) {
	after = max(after, p.receiptsAfter(), p.log().Base().Index)
	for _, entry := range slices.Backward(p.log().Entries(after, p.lastIndex(), math.MaxInt)) {
		r := readEntry(entry.Data)
		for other, result, ok := r.nextReceipt(); ok; other, result, ok = r.nextReceipt() {
			if bytes.Equal(other, id[:]) {
				return receipt{id: id, index: entry.Index, revision: reportedRevision(entry.Data), result: result}, true
			}
		}
	}
	if i := slices.IndexFunc(p.trimmed.receipts, func(r receipt) bool { return r.id == id }); i >= 0 {
		return p.trimmed.receipts[i], true
	}
	return receipt{}, false
}
