package tablestate

import (
	"bytes"
	"maps"
	"math"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// Retry receipts
//
// Suppose a sender adds 1 to a counter, and the connection breaks before the response. The attempt may be in the log,
// lost, or still in flight. The sender tries again, and checkAttempt lets at most one of the two take effect:
//
//  1. Both attempts name a recent position that the sender knew before the first, say entry 900, in Call.Since.
//  2. The first attempt needs no search. If it arrives, it becomes entry 905, with a receipt for its call. The receipt
//     is committed or discarded with the changes.
//  3. The retry searches the receipts after entry 900. If it finds its own in 905, it gets the recorded result.
//  4. Otherwise the primary evaluates the retry, and notes its number in primary.retries. From then on it refuses
//     the first attempt, which may still arrive.
//
// Invariant: the primary evaluates a retry only if it has all receipts after Call.Since, and has forgotten no attempt
// since then. Both memories are bounded. Beyond them the response is StatusForgotten, and the outcome stays unknown.
// A write that appends no entry has no receipt. It has had no effect, so its retry is evaluated again.
//
// A failover keeps the receipts, because followers retain applied entries too. It loses primary.retries. That is safe,
// because an attempt is valid only in its Call.Epoch. A replica has no receipts from before its last snapshot, and
// after a restart it has only those in the two log segments.

const (
	// maxSearchEntries is how far back the primary searches its log, for a retry or to validate a read.
	maxSearchEntries = 1 << 16
	// maxFirstAttemptLag is how many entries Call.Since may be behind in a first attempt. The margin to
	// maxSearchEntries leaves time for retries.
	maxFirstAttemptLag = maxSearchEntries / 4
	// maxResendBytes is the size above which refreshing a trimmed Call.Since is not worth resending the write.
	maxResendBytes = 16 << 10
	// maxRetries limits the number of retried calls that a primary remembers.
	maxRetries = 1 << 14
	// maxTrimmedReceipts is how many receipts a partition keeps of entries that it has trimmed.
	maxTrimmedReceipts = 1024
)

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
	r := format.ReadEntry(data)
	for c, ok := r.NextChange(); ok; c, ok = r.NextChange() {
		if format.QualifiedNameOf(c.Key) != nil || c.ConcernsCommandLog() {
			return r.Revision
		}
	}
	return 0
}

// keepReceipts saves the newest receipts before the log discards its entries up to index. With large values, the log
// has too few entries to recognize a retry.
func (p *partition) keepReceipts(index uint64) {
	base := p.Log().Base().Index
	after := max(base, index-min(index, maxTrimmedReceipts))
	if after > base || p.trimmed.receipts == nil {
		p.trimmed = trimmedReceipts{after: after, receipts: make([]receipt, 0, index-after)}
	}
	t := &p.trimmed
	for _, entry := range p.Log().Entries(after, index, math.MaxInt) {
		revision := reportedRevision(entry.Data)
		r := format.ReadEntry(entry.Data)
		for id, result, ok := r.NextReceipt(); ok; id, result, ok = r.NextReceipt() {
			t.receipts = append(t.receipts, receipt{
				id: protocol.CallID(id), index: entry.Index, revision: revision, resultDropped: len(result) > 0,
			})
		}
	}
	if excess := len(t.receipts) - maxTrimmedReceipts; excess > 0 {
		t.after = t.receipts[excess-1].index
		t.receipts = slices.Clone(t.receipts[excess:])
	}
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
	after := p.Log().Base().Index
	if p.trimmed.receipts != nil {
		after = p.trimmed.after
	}
	last := p.LastIndex()
	return max(after, last-min(last, maxSearchEntries))
}

// findReceipt searches the entries after an index for a call.
func (p *partition) findReceipt(id protocol.CallID, after uint64) (receipt, bool) {
	after = max(after, p.receiptsAfter(), p.Log().Base().Index)
	for _, entry := range slices.Backward(p.Log().Entries(after, p.LastIndex(), math.MaxInt)) {
		r := format.ReadEntry(entry.Data)
		for other, result, ok := r.NextReceipt(); ok; other, result, ok = r.NextReceipt() {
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

// retry is the primary's record of a call that it has seen more than one attempt of.
type retry struct {
	attempt int
	// since is the index of Call.Since.
	since uint64
}

// pruneRetries forgets the calls whose attempts are all refused because their Since is too old.
func (pr *primary) pruneRetries(last uint64) {
	maps.DeleteFunc(pr.retries, func(_ protocol.CallID, r retry) bool { return last-r.since > maxSearchEntries })
}

// forgetRetries makes room for new retries. The primary then refuses all attempts of the calls that have
// started so far. It appends an entry, which gives later calls a higher Since.
func (p *partition) forgetRetries() {
	p.primary.retries = nil
	p.primary.retriesFrom = p.propose(p.newEntry(nil))
}

// checkAttempt ensures that at most one attempt of a call takes effect.
func (v *evaluation) checkAttempt(call *protocol.Call) bool {
	p := v.partition
	primary := p.primary
	if call.Epoch != primary.Epoch() {
		return v.refuse(protocol.StatusStaleCall, "the epoch has changed")
	}
	if v.op.ReadOnly {
		return true // The room in primary.retries is for calls that can take effect.
	}
	if call.Attempt < primary.retries[call.ID].attempt {
		return v.refuse(protocol.StatusForgotten, "a later attempt of the call has arrived first")
	}
	// The entry of an attempt always has a higher index than Since, even if a loss of data has replaced the log.
	last, since := p.LastIndex(), call.Since.Index
	searchable := max(p.receiptsAfter(), primary.retriesFrom) <= since && since <= last
	if call.Attempt == 0 {
		if v.op.caller.WasDelayed() && primary.retriesFrom <= since && last-since <= maxSearchEntries {
			return true // The call was recent before its delay. A new attempt could have to wait for the next lock.
		}
		tooOld := since < primary.retriesFrom || since > last || last-since > maxFirstAttemptLag
		if tooOld || (!searchable && v.write.Size() <= maxResendBytes) {
			return v.refuse(protocol.StatusStaleCall, "the position of the call is too old")
		}
		return true
	}

	earlier, found := p.findReceipt(call.ID, since)
	if found && !earlier.resultDropped {
		v.dependency = max(v.dependency, earlier.index)
		v.op.Response.Retried = true
		v.op.Response.Result = earlier.result
		v.op.Response.Revision = earlier.revision
		return v.refuse(protocol.StatusDuplicate, "")
	}
	if found || !searchable {
		return v.refuse(protocol.StatusForgotten, "the log no longer has the outcome of the write")
	}
	if len(primary.retries) >= maxRetries {
		p.forgetRetries()
		return v.refuse(protocol.StatusForgotten, "the primary tracks too many retried writes")
	}
	if primary.retries == nil {
		primary.retries = make(map[protocol.CallID]retry)
	}
	primary.retries[call.ID] = retry{attempt: call.Attempt, since: call.Since.Index}
	return true
}
