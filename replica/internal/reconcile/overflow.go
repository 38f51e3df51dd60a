package reconcile

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// This file keeps one hash tag from filling the queue.
//
// Suppose that acme has 200,000 due keys. If they filled the queue, the followers would stop reading, and would not see
// the next key of any other tenant for hours. So once the queue is half full, they leave acme's further keys in the
// table, and note only the range of their names and revisions: the tag's overflow. Whenever acme's lane runs low, a
// scan refills it from that range.
//
// The other half of the queue holds the lanes of about a hundred such tags. Beyond that the followers wait, as they do
// for keys without a tag.

const (
	// tagQuota is the number of keys that a tag may always queue. It is enough for all workers.
	tagQuota = MaxCalls
	// A lane with fewer than refillBelow keys gets a page of refillKeys from its overflow. That is above tagQuota,
	// so new keys overtake the overflow only if its scan cannot keep the workers busy.
	refillBelow = 2 * tagQuota
	refillKeys  = 4 * tagQuota
)

// overflowID names the keys of one lane that one follower has left in the table.
type overflowID struct {
	follower *follower
	reason   callReason
	tag      string
}

// overflow is the state of an overflowID. reconciler.mu guards it.
type overflow struct {
	// A refill scans current. The keys that overflow in the meantime may lie behind that scan, so they go to next.
	current, next keyRange
}

// keyRange covers some keys in constant memory. It may cover others too, which then get a needless call.
// The zero value is empty.
type keyRange struct {
	// first and last are the least and the greatest name.
	first, last string
	revisions   revisionRange
	// count estimates the keys that still wait, because it counts each change of a key.
	count int
	// queuedAt is the keyTask.queuedAt of the oldest key.
	queuedAt time.Duration
}

func (k *keyRange) isEmpty() bool { return *k == keyRange{} }

func (k *keyRange) add(record *protocol.Record, now time.Duration) {
	only := revisionRange{after: record.Revision - 1, through: record.Revision}
	if k.isEmpty() {
		*k = keyRange{first: record.Name, last: record.Name, revisions: only, queuedAt: now}
	}
	k.first, k.last = min(k.first, record.Name), max(k.last, record.Name)
	k.revisions = k.revisions.union(only)
	k.count++
}

// prefix returns the longest prefix of all names. If it has the hash tag, a scan reads no keys of other tags.
func (k *keyRange) prefix() string {
	n := 0
	for n < min(len(k.first), len(k.last)) && k.first[n] == k.last[n] {
		n++
	}
	return k.first[:n]
}

// queue requests a call for the key of each record, or adds it to the overflow of its tag.
func (f *follower) queue(reason callReason, records []protocol.Record) {
	r := f.reconciler
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	for i := range records {
		record := &records[i]
		id := overflowID{follower: f, reason: reason, tag: tagOf(record.Name)}
		switch {
		case r.hasRoomForTag(id):
			r.enqueue(f.term, record.Name, reason, now)
		case r.tasks[record.Name] != nil:
			// The key is in memory anyway. No follower waits for room among the due keys.
			if reason == reasonChanged || r.tasks[record.Name].term != f.term {
				r.enqueue(f.term, record.Name, reasonDue, now)
			}
		case record.Exists: // A deleted key without a task needs nothing.
			if r.overflows[id] == nil {
				r.overflows[id] = &overflow{}
				f.scans.Go(func() { f.runRefills(id) })
			}
			r.overflows[id].next.add(record, now)
		}
	}
}

// hasRoomForTag reports whether a follower may queue another key of a tag. The caller holds r.mu.
func (r *reconciler) hasRoomForTag(id overflowID) bool {
	queue := &r.queue.byReason[id.reason]
	if id.tag == "" || queue.queuedOf(id.tag) < tagQuota {
		return true
	}
	return queue.size() < r.queueLimit/2 && r.overflows[id] == nil
}

// runRefills queues the keys of an overflow, and forgets it when none is left or the term ends.
func (f *follower) runRefills(id overflowID) {
	for keys := f.nextOverflow(id); !keys.isEmpty(); keys = f.nextOverflow(id) {
		f.refill(id, keys)
	}
}

// nextOverflow returns the range to scan next. If that is empty, the overflow has ended.
func (f *follower) nextOverflow(id overflowID) keyRange {
	r := f.reconciler
	r.mu.Lock()
	defer r.mu.Unlock()
	o := r.overflows[id]
	if o.next.isEmpty() || f.term.ctx.Err() != nil {
		delete(r.overflows, id)
		return keyRange{}
	}
	o.current, o.next = o.next, keyRange{}
	return o.current
}

// refill queues a range of an overflow, as fast as its lane empties. It returns early only if the term ends.
func (f *follower) refill(id overflowID, keys keyRange) {
	r := f.reconciler
	request := protocol.Request{Op: protocol.OpScan, Range: f.keys}
	request.Range.Prefix, request.Range.Start, request.Range.Limit = keys.prefix(), keys.first, refillKeys
	runsLow := func() bool { return r.queue.byReason[id.reason].queuedOf(id.tag) < refillBelow }
	isOutside := func(record protocol.Record) bool {
		return record.Name > keys.last || keys.revisions.excludes(record) || tagOf(record.Name) != id.tag
	}
	for more := true; more && r.waitUntil(f.term.ctx, runsLow); {
		page, err := f.read(request)
		if err != nil {
			return
		}
		request.Range.Start = request.Range.NextStart(&page)
		more = page.More && request.Range.Start <= keys.last
		f.queueFromOverflow(id, slices.DeleteFunc(page.Records, isOutside))
	}
}

func (f *follower) queueFromOverflow(id overflowID, records []protocol.Record) {
	r := f.reconciler
	r.mu.Lock()
	defer r.mu.Unlock()
	keys := &r.overflows[id].current
	keys.count = max(keys.count-len(records), 0)
	for i := range records {
		r.enqueue(f.term, records[i].Name, id.reason, keys.queuedAt)
	}
}
