package tablestate

import (
	"bytes"
	"container/list"
	"math"
	"slices"
	"sort"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/history"
)

// Watches
//
// A watcher must not miss a change, and a slow one must not use the primary's memory. A watch is therefore a long
// poll whose request says what the watcher has seen. Suppose an OpChanges asks for the prefix "orders/" after entry
// 900, and the primary has applied entry 950:
//
//  1. The primary reads the entries 901 to 950 from its log. If one changes an order, it responds immediately.
//     Otherwise it parks the operation in watchers.
//  2. If entry 970 changes an order, wakeWatchers starts the operation again when storage has applied it.
//  3. If none does, endIdleWatch responds shortly before the timeout with the applied position, say 1,200. The next
//     poll starts there, so the position of an idle watch follows the log while other keys change.
//
// An OpWatchKey has a revision instead of a position, and reads the key's latest state from storage.
//
// Invariants:
//
//   - A watch reports only applied entries, so a failover to an in-sync replica never undoes an event.
//   - No applied entry has a change that a parked operation still has to report. startChanges reads the log and parks
//     within one input. finishKeyWatch repeats its lookup if the key may have changed in the meantime.
//
// A failover redirects the parked operations. Revisions and positions are the same on all replicas, so the watcher
// repeats its request at the new primary. A position before the log continues in the table's history; see
// package history. If that lacks a change, OpChanges fails with StatusCompacted.

// maxClientChanges limits the changes that one Effects holds for the watches of clients. One entry can wake all
// watches, and the driver applies the limits of their clients only when it takes the responses. The watches beyond
// this limit poll again.
const maxClientChanges = 32 * maxPageRecords

// maxUnpackedBytes is the same limit for packed changes. Unlike other values, they take memory outside the log.
const maxUnpackedBytes = 32 * maxPageBytes

// watchers indexes the parked operations by QualifiedName. The zero value is empty.
type watchers struct {
	byKey, byPrefix map[string]*list.List
	// prefixLengths has the distinct lengths of the keys of byPrefix. prefixCounts counts those keys by length.
	prefixLengths []int
	prefixCounts  map[int]int
}

// watchState is the part of an Operation that watches use.
type watchState struct {
	name string
	// element is the operation's place in its list of watchers, or nil.
	element *list.Element
	// after is the position up to which an OpChanges has nothing to report.
	after replog.Position
}

func (w *watchers) index(op *Operation) map[string]*list.List {
	if op.Request.Op == protocol.OpChanges {
		return w.byPrefix
	}
	return w.byKey
}

func (w *watchers) park(op *Operation, name string) {
	if w.byKey == nil {
		w.byKey = make(map[string]*list.List)
		w.byPrefix = make(map[string]*list.List)
		w.prefixCounts = make(map[int]int)
	}
	index := w.index(op)
	if index[name] == nil {
		index[name] = list.New()
		w.countPrefix(op, len(name), +1)
	}
	op.state = operationParked
	op.watch.name = name
	op.watch.element = index[name].PushBack(op)
}

// remove does nothing if the operation is not parked.
func (w *watchers) remove(op *Operation) {
	if op.watch.element == nil {
		return
	}
	index, name := w.index(op), op.watch.name
	index[name].Remove(op.watch.element)
	op.watch.element = nil
	if index[name].Len() == 0 {
		delete(index, name)
		w.countPrefix(op, len(name), -1)
	}
}

func (w *watchers) countPrefix(op *Operation, length, delta int) {
	if op.Request.Op != protocol.OpChanges {
		return
	}
	if w.prefixCounts[length] == 0 {
		w.prefixLengths = append(w.prefixLengths, length)
	}
	w.prefixCounts[length] += delta
	if w.prefixCounts[length] == 0 {
		delete(w.prefixCounts, length)
		w.prefixLengths = slices.DeleteFunc(w.prefixLengths, func(other int) bool { return other == length })
	}
}

// take removes the operations that watch a name, and appends them to woken.
func (w *watchers) take(woken []*Operation, name []byte) []*Operation {
	start := len(woken)
	collect := func(operations *list.List) {
		if operations == nil {
			return
		}
		for element := operations.Front(); element != nil; element = element.Next() {
			if op := element.Value.(*Operation); op.passesFilter(name) {
				woken = append(woken, op)
			}
		}
	}
	collect(w.byKey[string(name)])
	for _, length := range w.prefixLengths {
		if length <= len(name) {
			collect(w.byPrefix[string(name[:length])])
		}
	}
	for _, op := range woken[start:] {
		w.remove(op)
	}
	return woken
}

// passesFilter applies Request.Filter to a qualified name that the operation watches.
func (op *Operation) passesFilter(name []byte) bool {
	request := &op.Request
	return request.Op != protocol.OpChanges || request.Filter.Matches(name[len(request.Range.Table)+1:])
}

// wakeWatchers restarts the watches that the applied entries concern.
func (p *partition) wakeWatchers(entries []replog.Entry) {
	w := &p.primary.watchers
	if len(w.byKey)+len(w.byPrefix) == 0 {
		return
	}
	var woken []*Operation
	for _, entry := range entries {
		start := len(woken)
		r := format.ReadEntry(entry.Data)
		for c, ok := r.NextChange(); ok; c, ok = r.NextChange() {
			if name := format.QualifiedNameOf(c.Key); name != nil {
				woken = w.take(woken, name)
			}
		}
		for _, op := range woken[start:] {
			op.watch.advance(p.Log().At(entry.Index - 1))
		}
	}
	for _, op := range woken {
		p.evaluator.start(op)
	}
}

func (s *watchState) advance(position replog.Position) {
	if position.Index > s.after.Index {
		s.after = position
	}
}

// endIdleWatch responds to a parked watch that has nothing to report.
func (e *Evaluator) endIdleWatch(op *Operation) {
	if e.requireServing(op) {
		op.watch.advance(op.partition.Applied().Position)
		op.Response.Position = op.watch.after
		op.Response.Revision = op.partition.Applied().Revision
		e.complete(op)
	}
}

// refreshPrefixWatches moves the parked prefix watches to the applied position after a snapshot. The receiver may
// become the primary before their polls time out, and it knows no position before the snapshot.
func (p *partition) refreshPrefixWatches() {
	var parked []*Operation
	for element := p.primary.operations.Front(); element != nil; element = element.Next() {
		op := element.Value.(*Operation)
		isPrefixWatch := op.Request.Op == protocol.OpChanges
		if isPrefixWatch && op.state == operationParked && op.Request.After != p.Applied().Position {
			parked = append(parked, op)
		}
	}
	for _, op := range parked {
		p.evaluator.endIdleWatch(op)
	}
}

func (e *Evaluator) finishKeyWatch(op *Operation, l *lookup) {
	p := op.partition
	if l.keys.records[0].Revision != op.Request.Revision || mayHaveExisted(op) {
		e.finishRead(op, l)
		return
	}
	if recent, ok := p.primary.overlay.get(op.keys[0]); ok && recent.index > l.index && p.Applied().Index > l.index {
		e.lookUpKeys(op) // A change may have been applied during the lookup.
		return
	}
	if op.Request.NoWait {
		e.complete(op)
		return
	}
	p.primary.watchers.park(op, string(format.QualifiedNameOf(op.keys[0])))
}

// mayHaveExisted reports whether a key that a watcher knows as absent may have been created since. Revisions
// cannot show that if the key was deleted again, and a watcher that waits for that delete would wait forever.
func mayHaveExisted(op *Operation) bool {
	if op.Request.Revision != 0 || op.Request.After == (replog.Position{}) {
		return false
	}
	p := op.partition
	op.watch.advance(op.Request.After)
	after := op.watch.after
	if !p.Log().Has(after) || p.Applied().Index > after.Index+history.MaxPageEntries {
		return true
	}
	for _, entry := range p.Log().Entries(after.Index, p.Applied().Index, math.MaxInt) {
		r := format.ReadEntry(entry.Data)
		for c, ok := r.NextChange(); ok; c, ok = r.NextChange() {
			if bytes.Equal(c.Key, op.keys[0]) {
				return true
			}
		}
	}
	return false
}

// startChanges responds with the changes that follow the watch's position, or parks it if there are none.
func (e *Evaluator) startChanges(op *Operation) {
	p := op.partition
	if op.watch.after == (replog.Position{}) {
		op.watch.after = op.Request.After
	}
	clearedAt := p.history.ClearedAt(op.Request.Range.Table)
	publishedAt := e.drops.publishedAt(p, op.Request.Range.Table)
	if op.watch.after == protocol.RecentPosition() {
		op.watch.after = p.recentPosition()
		op.watch.advance(clearedAt)
		op.watch.advance(publishedAt)
	}
	if op.watch.after.Index < publishedAt.Index {
		e.fail(op, protocol.StatusCompacted, "a restore has replaced the table since the position of the watch")
		return
	}
	// After a loss of data, a watch of the new table may precede a repeated clear. Its position is not in the log then.
	hasChanges := p.history.HasChangesAfter(p.Log(), op.Request.Range.Table, op.watch.after)
	if hasChanges && op.watch.after.Index < clearedAt.Index {
		e.fail(op, protocol.StatusTableDropped, describeDrop(op.Request.Range.Table))
		return
	}
	if p.Repair().PrecedesDiscard(op.watch.after) {
		e.failWatchOfLostKeys(op)
		return
	}
	if !hasChanges {
		e.fail(op, protocol.StatusCompacted, "the log no longer has the position of the watch")
		return
	}
	if op.watch.after.Index > p.Applied().Index {
		// A scan can see a storage batch before StorageWritten reports it. The watch that continues the scan
		// waits for that report, so that its revision does not fall.
		e.await(op, operationRetrying, op.watch.after.Index)
		return
	}
	isBusy := e.effects.clientChanges >= maxClientChanges || e.effects.unpackedBytes >= maxUnpackedBytes
	if op.Request.ForClient && isBusy {
		e.fail(op, protocol.StatusOverloaded, "too many watches have changes at the same time")
		return
	}
	prefix := format.QualifiedName(op.Request.Range.Table, op.Request.Range.Prefix)
	e.collectChanges(op, []byte(prefix))
	response := &op.Response
	if op.Request.ForClient {
		e.effects.clientChanges += len(response.Records)
	}
	response.More = op.watch.after.Index < p.Applied().Index
	if len(response.Records) == 0 && !response.More && !op.Request.NoWait {
		p.primary.watchers.park(op, prefix)
		return
	}
	response.Position = op.watch.after
	response.Revision = p.Applied().Revision
	e.complete(op)
}

// failWatchOfLostKeys makes a watch list its keys again after an accepted loss, which deletes keys without an entry.
// The watch retries until the discard is complete, because an earlier listing would fail on the damage.
func (e *Evaluator) failWatchOfLostKeys(op *Operation) {
	if op.partition.Repair().IsDiscarding() {
		e.fail(op, protocol.StatusOverloaded, "the partition is discarding its lost keys")
		return
	}
	e.fail(op, protocol.StatusCompacted, "the partition has discarded lost keys since the position of the watch")
}

// recentPosition resolves protocol.RecentPosition on an open primary.
func (p *partition) recentPosition() replog.Position {
	start := max(p.primary.Mark(), p.Log().Base().Index)
	entries := p.Log().Entries(start, p.Applied().Index, math.MaxInt)
	since := p.primary.clock - protocol.RecentInterval
	older := sort.Search(len(entries), func(i int) bool { return format.ReadEntry(entries[i].Data).Clock >= since })
	if older == 0 {
		return p.Log().At(start)
	}
	return entries[older-1].Position
}

// collectChanges appends the matching changes of whole entries to the response, and advances the watch.
func (e *Evaluator) collectChanges(op *Operation, prefix []byte) {
	p := op.partition
	span := e.node.Layout().Span(p.Index()) // Entries before a split also have keys of the other child.
	entries, through := p.history.EntriesAfter(p.Log(), op.Request.Range.Table, op.watch.after.Index, p.Applied().Index)
	size := 0
	for _, entry := range entries {
		first := len(op.Response.Records)
		r := format.ReadEntry(entry.Data)
		for c, ok := r.NextChange(); ok; c, ok = r.NextChange() {
			name := format.QualifiedNameOf(c.Key)
			if !bytes.HasPrefix(name, prefix) || !span.Contains(c.Key) || !op.passesFilter(name) {
				continue
			}
			if c.Kind != format.ChangePacked {
				size += e.reportChange(op, c, r.Revision)
				continue
			}
			unpacked := e.unpack(entryID{p.Index(), entry.Position}, c)
			for _, superseded := range unpacked.changes {
				e.reportChange(op, superseded, r.Revision)
			}
			size += unpacked.size // It counts even with KeysOnly, to bound the work for one page.
		}
		numberSuperseded(op.Response.Records[first:])
		op.watch.after = entry.Position
		if size >= maxPageBytes || len(op.Response.Records) >= maxPageRecords {
			return
		}
	}
	op.watch.after = through
}

// reportChange appends a change to the response of a watch, and returns its size.
func (e *Evaluator) reportChange(op *Operation, c format.Change, revision uint64) (size int) {
	name := format.QualifiedNameOf(c.Key)
	changed := c.Record().Export(e.clocks(op.partition.primary.clock))
	changed.Name = string(name[len(op.Request.Range.Table)+1:])
	changed.Revision = revision
	changed.Expired = c.Kind == format.ChangeExpire
	if op.Request.Range.KeysOnly {
		changed.Value = nil
	}
	op.Response.Records = append(op.Response.Records, changed)
	return len(name) + len(changed.Value)
}

// entryID identifies an entry among those of all partitions.
type entryID struct {
	partition int
	position  replog.Position
}

// unpackedChanges holds the results of format.Change.Unpack.
type unpackedChanges struct {
	changes []format.Change
	size    int
}

// unpack returns the contents of the packed change of an entry. An entry has at most one.
func (e *Evaluator) unpack(entry entryID, packed format.Change) unpackedChanges {
	unpacked, ok := e.effects.unpacked[entry]
	if ok {
		return unpacked
	}
	unpacked.changes, unpacked.size, _ = packed.Unpack() // A Builder has packed it, and checksums protect the log.
	if e.effects.unpacked == nil {
		e.effects.unpacked = make(map[entryID]unpackedChanges)
	}
	e.effects.unpacked[entry] = unpacked
	e.effects.unpackedBytes += unpacked.size
	return unpacked
}

// numberSuperseded gives distinct revisions to the changes that one entry makes to the same key.
func numberSuperseded(changes []protocol.Record) {
	for i := len(changes) - 2; i >= 0; i-- {
		if changes[i].Name == changes[i+1].Name {
			changes[i].Revision = changes[i+1].Revision - 1
		}
	}
}

// HistoryBytes returns the memory that a node uses for the history of watches, in addition to Config.RetainBytes.
func HistoryBytes(retainBytes int) int { return retainBytes / 4 }

// histories returns the history of each local replica.
func (e *Evaluator) histories() []*history.History {
	var histories []*history.History
	for _, p := range e.partitions {
		if p != nil {
			histories = append(histories, &p.history)
		}
	}
	return histories
}

func (e *Evaluator) limitHistories() {
	history.Limit(e.histories(), HistoryBytes(e.node.Config().RetainBytes))
}
