package tablestate

import (
	"bytes"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// Purging the expiry index
//
// The expiry index sorts the keys of all tables by deadline, so a clear cannot delete one table's keys as a range.
// Suppose a dropped table had a million keys with a TTL of a year. Their keys in the index are harmless, but a sweep
// would remove them only after that year. After a clear, the primary therefore reads the whole index in pages, and logs
// a delete for each obsolete key of a dropped table: about 1,000 entries with 1,024 deletes each.
// A final entry sets AppliedState.PurgedDrop. Until then, each new primary starts the purge again.

const (
	// maxPurgeLookups limits the pages that a node reads concurrently, and those that it starts in one tick.
	maxPurgeLookups = 4
	// maxPurgeVisits is the number of index keys after which a page ends.
	maxPurgeVisits = 8 * maxSweepKeys
)

// purge is the primary's progress in the expiry index.
type purge struct {
	// through is the AppliedState.ClearedDrop at which the pass has started. resume is the key of its next page.
	through uint64
	resume  []byte
	running bool
	// The next page waits until the entry lastIndex is applied, and until retryAt.
	lastIndex uint64
	retryAt   uptime.Time
}

// purgeLookup reads one page of the expiry index.
type purgeLookup struct {
	span kv.Span
	// The page has the keys of the tables that were dropped after the Raft index after.
	drops    dropSet
	after    uint64
	maxBytes int
	// resume is the first key of the page. Run sets it to that of the next page, or to nil.
	resume []byte

	found []indexedRecord
}

// continuePurge starts the next page of a purge, if one is due.
func (p *partition) continuePurge() {
	e := p.evaluator
	state := &p.primary.purge
	isDue := p.Applied().PurgedDrop < p.Applied().ClearedDrop && !state.running && e.clock.Now() >= state.retryAt
	if !isDue || state.lastIndex > p.Applied().Index || e.purgeLookups == maxPurgeLookups || !p.primary.CanPropose() {
		return
	}
	span := e.node.Layout().Span(p.Index())
	if state.resume == nil {
		state.through = p.Applied().ClearedDrop
		state.resume = format.AppendKeyPrefix(nil, format.OrdinalOf(span.Start), format.KindExpiry)
	}
	state.running = true
	e.purgeLookups++
	p.startLookup(&lookup{purge: &purgeLookup{
		span: span, drops: e.drops, after: p.Applied().PurgedDrop,
		maxBytes: e.node.Config().QuantumBytes(), resume: state.resume,
	}})
}

func (l *purgeLookup) run(iterator kv.Iterator) error {
	valid := iterator.SeekGE(l.resume)
	l.resume = nil
	size := 0
	for visits := 0; valid; visits++ {
		if visits == maxPurgeVisits || len(l.found) == maxSweepKeys || size >= l.maxBytes {
			l.resume = bytes.Clone(iterator.Key())
			break
		}
		key, deadline, inIndex := format.ParseExpiryKey(iterator.Key())
		if !inIndex {
			valid = iterator.SeekGE(format.NextKind(iterator.Key()))
			continue
		}
		if l.drops.byName[string(format.OwnerOf(key))] > l.after {
			l.found = append(l.found, indexedRecord{key: key, deadline: deadline})
			size += len(iterator.Key())
		}
		valid = iterator.Next()
	}
	return readIndexedRecords(iterator, l.found)
}

// finishPurgePage deletes the obsolete keys of a page. If the partition cannot, the page is read again later.
func (p *partition) finishPurgePage(l *lookup) {
	primary := p.primary
	state := &primary.purge
	state.running = false
	if l.unusable {
		state.retryAt = p.evaluator.clock.Now() + sweepRetryInterval
		return
	}
	if !p.primary.CanPropose() || l.index < primary.lastClear {
		return
	}
	entry := p.newEntry(nil)
	for _, indexed := range l.purge.found {
		// A new table with the same name keeps its keys.
		if primary.overlay.current(indexed.key, indexed.stored).Deadline != indexed.deadline {
			entry.Add(format.ChangeDelete, format.ExpiryKey(indexed.key, indexed.deadline))
		}
	}
	if entry.Changes > 0 {
		state.lastIndex = p.propose(entry)
	}
	state.resume = l.purge.resume
	if state.resume == nil {
		entry = p.newEntry(nil)
		entry.Add(format.ChangePurged, format.DropKey(state.through, ""))
		state.lastIndex = p.propose(entry)
	}
}
