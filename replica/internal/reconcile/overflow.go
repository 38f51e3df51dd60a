package reconcile

import (
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// This file keeps one hash tag from filling the queue.
//
// Suppose that acme has 200,000 due keys. If they filled the queue, the followers would stop reading, and would not see
// the next key of any other tenant for hours. So once the queue is half full, they leave acme's further keys in the
// table, and note only the range of their names and revisions: the tag's overflow. One task stands in for them in
// acme's lane. When it gets a worker, it refills the lane by a scan of that range, and leaves a successor there.
//
// The other half of the queue holds the lanes of about a hundred such tags. Beyond that the followers wait, as they do
// for keys without a tag.

const (
	// tagQuota is the number of keys that a tag may always queue. It is enough for all workers.
	tagQuota = MaxCalls
	// refillKeys is the size of the pages of a refill.
	refillKeys = 4 * tagQuota
	// refillAhead keys follow a refill task in its lane, so that they keep the tag's workers busy during the scan.
	refillAhead = 2 * tagQuota
)

// overflowID names the keys of one lane that one term has left in the table.
type overflowID struct {
	term   *primaryTerm
	reason callReason
	tag    string
}

// overflow is the state of an overflowID. reconciler.mu guards it.
type overflow struct {
	overflowID
	// The refills scan current. The keys that overflow in the meantime may lie behind that scan, so they go to next.
	current, next keyRange
}

// keyRange covers some keys in constant memory. It may cover others too, which then get a needless call.
// The zero value is empty.
type keyRange struct {
	// The names are from first to last, both inclusive.
	first, last string
	revisions   revisionRange
	// count estimates the keys that still wait, because it counts each change of a key.
	count int
	// since is the keyTask.since of the oldest key.
	since time.Duration
}

func (k *keyRange) isEmpty() bool { return *k == keyRange{} }

func (k *keyRange) add(record *protocol.Record, now time.Duration) {
	only := revisionRange{after: record.Revision - 1, through: record.Revision}
	if k.isEmpty() {
		*k = keyRange{first: record.Name, last: record.Name, revisions: only, since: now}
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
		id := overflowID{term: f.term, reason: reason, tag: tagOf(record.Name)}
		switch {
		case r.hasRoomForTag(id) || f.keys.Table == r.suspects: // Suspects are few, and no refill would find them.
			r.enqueue(f.term, record.Name, reason, now)
		case r.tasks[record.Name] != nil:
			// The key is in memory anyway. No follower waits for room among the due keys.
			if reason == reasonChanged || r.tasks[record.Name].term != f.term {
				r.enqueue(f.term, record.Name, reasonDue, now)
			}
		case record.Exists: // A deleted key without a task needs nothing.
			if r.overflows[id] == nil {
				r.overflows[id] = &overflow{overflowID: id}
				r.queueRefill(r.overflows[id], now)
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

// queueRefill adds the task of an overflow to its lane. The caller holds r.mu.
func (r *reconciler) queueRefill(o *overflow, since time.Duration) {
	task := &keyTask{key: "{" + o.tag + "}", term: o.term}
	r.refills[task] = o
	o.term.tasks[task] = struct{}{}
	r.queueTask(task, o.reason, since)
}

// refill queues the next keys of an overflow, and another refill if more remain. After an error it may be repeated.
func (r *reconciler) refill(o *overflow) error {
	r.mu.Lock()
	if o.current.isEmpty() {
		o.current, o.next = o.next, keyRange{}
	}
	scanned := o.current
	r.mu.Unlock()
	keys, rest, err := r.scanOverflow(o.overflowID, scanned)
	if err != nil {
		return fmt.Errorf("list the further keys of this hash tag: %w", err)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if o.term.ctx.Err() != nil {
		return nil // dropTasks may have run already.
	}
	o.current = rest
	ahead := max(len(keys)-refillAhead, 0)
	for _, key := range keys[:ahead] {
		r.enqueue(o.term, key, o.reason, scanned.since)
	}
	if o.current.isEmpty() && o.next.isEmpty() {
		delete(r.overflows, o.overflowID)
	} else {
		r.queueRefill(o, scanned.since)
	}
	for _, key := range keys[ahead:] {
		r.enqueue(o.term, key, o.reason, scanned.since)
	}
	return nil
}

// scanOverflow returns the first keys of a range, and the rest of the range. Unless that is empty, it returns more than
// refillAhead keys.
func (r *reconciler) scanOverflow(id overflowID, keys keyRange) (found []string, rest keyRange, _ error) {
	isOutside := func(record protocol.Record) bool {
		return record.Name > keys.last || keys.revisions.excludes(record) || tagOf(record.Name) != id.tag
	}
	for len(found) <= refillAhead {
		request := protocol.Request{Op: protocol.OpScan, Range: protocol.Range{
			Table: r.table, Prefix: keys.prefix(), Start: keys.first, Limit: refillKeys, KeysOnly: true,
		}}
		page, err := r.send(id.term, &request)
		if err != nil {
			return nil, keyRange{}, err
		}
		keys.first = request.Range.NextStart(&page)
		for _, record := range slices.DeleteFunc(page.Records, isOutside) {
			found = append(found, record.Name)
		}
		if !page.More || keys.first > keys.last {
			return found, keyRange{}, nil
		}
	}
	keys.count = max(keys.count-len(found), 0)
	return found, keys, nil
}
