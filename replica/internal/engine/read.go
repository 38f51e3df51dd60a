package engine

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/topology"
)

// lookUpKeys reads the records of Request.Keys.
func (e *Engine) lookUpKeys(op *Operation) {
	l := &Lookup{op: op, keys: keyLookup{keys: op.keys, withValues: true, valueLimit: op.Request.ValueLimit}}
	if len(op.keys) > 1 {
		l.keys.span = e.layout.span(op.partition.index)
	}
	e.startLookup(op.partition, l)
}

// setRecords puts the result of a read into the response.
func (e *Engine) setRecords(op *Operation, records []record, readIndex uint64, clock time.Duration) {
	response := &op.Response
	response.Records = make([]protocol.Record, len(records))
	for i, r := range records {
		response.Records[i] = r.export(clock)
	}
	response.More = len(records) < len(op.keys)
	response.ReadIndex = readIndex
	response.Clock = clock + e.offsets.Clock
}

// finishRead responds with committed records.
func (e *Engine) finishRead(op *Operation, l *Lookup) {
	if e.retryAfterExpiry(op, op.keys, l.keys.records) {
		return
	}
	e.completeRead(op, l, op.partition.primary.clock)
}

// completeRead responds with the records of a lookup, unless one exceeds Request.ValueLimit.
func (e *Engine) completeRead(op *Operation, l *Lookup, clock time.Duration) {
	if l.keys.tooLarge > 0 {
		op.Response = tooLargeResponse(l.keys.tooLarge, l.keys.valueLimit)
	} else {
		e.setRecords(op, l.keys.records, l.index, clock)
	}
	e.complete(op)
}

func tooLargeResponse(size, limit int) protocol.Response {
	message := fmt.Sprintf("the value has %d bytes, and the limit is %d", size, limit)
	return protocol.Response{Status: protocol.StatusTooLarge, Message: message}
}

// retryAfterExpiry reports whether a read has found an overdue record. The read then starts again after
// the expiry is applied. It cannot simply omit the record, because a failover sets the clock back to
// that of the last entry, and the record would reappear.
func (e *Engine) retryAfterExpiry(op *Operation, keys [][]byte, stored []record) bool {
	p := op.partition
	var overdueKeys [][]byte
	var overdue []record
	for i, r := range stored {
		if r.isOverdue(op.clock) {
			overdueKeys = append(overdueKeys, keys[i])
			overdue = append(overdue, r)
		}
	}
	if len(overdue) == 0 || !e.expireOverdue(p, overdueKeys, overdue) {
		return false
	}
	e.await(op, operationRetrying, p.lastIndex())
	return true
}

// finishUncommittedRead responds with the newest records, which may not be committed yet.
func (e *Engine) finishUncommittedRead(op *Operation, lookup *keyLookup) {
	p := op.partition
	primary := p.primary
	records := lookup.records
	e.expireOverdue(p, op.keys, records)
	var dependency uint64
	size := 0
	for i := range records {
		current := primary.overlay.current(op.keys[i], records[i])
		records[i] = current.record
		dependency = max(dependency, current.index)
		valueBytes := len(current.value)
		if current.index == 0 {
			valueBytes = max(valueBytes, lookup.tooLarge) // The lookup may have discarded the stored value.
		}
		if lookup.valueLimit > 0 && valueBytes > lookup.valueLimit {
			op.Response = tooLargeResponse(valueBytes, lookup.valueLimit)
			e.await(op, operationEvaluated, dependency)
			return
		}
		size += valueBytes
		if size >= maxPageBytes {
			records = records[:i+1]
			break
		}
	}
	e.setRecords(op, records, p.lastIndex(), primary.clock)
	op.Response.Revision = e.lastRevision(primary)
	if op.Request.Op == protocol.OpGetForUpdate && op.Request.Keys[0].IsTagScope() {
		// The transaction reads committed records next. They must include the writes of earlier locks.
		dependency = p.lastIndex()
	} else if op.Request.Op == protocol.OpGetForUpdate {
		e.complete(op) // The write that follows waits for the dependency.
		return
	}
	e.await(op, operationEvaluated, dependency)
}

func (e *Engine) startStaleRead(op *Operation) {
	p := op.partition
	own := e.topology.Partitions[p.index].Replica(e.config.NodeID)
	inSync := p.state == partitionActive && own != nil && own.State == topology.ReplicaInSync
	if !inSync || p.applied.Compare(op.Request.After) < 0 {
		e.fail(op, protocol.StatusRedirect, "the replica on node "+e.config.NodeID+" is behind")
		return
	}
	e.lookUpKeys(op)
}

func (e *Engine) finishStaleRead(op *Operation, l *Lookup) {
	p := op.partition
	switch {
	case op.state == operationDone:
	case p.state == partitionDropping || op.Request.PartitionCount != len(e.partitions):
		e.fail(op, protocol.StatusRedirect, "the replica on node "+e.config.NodeID+" was removed")
	default:
		e.completeRead(op, l, p.applied.clock)
	}
}

// keyLockTimeout is how long a caller may hold its lock on a key before the next one gets it.
const keyLockTimeout = 250 * time.Millisecond

// locks lets the read-modify-write cycles on each key run one at a time, in the order of their arrival.
// Without locks, callers on the primary's node would win almost every conflict. The zero value is empty.
type keyLocks struct {
	byKey map[protocol.Key]*keyLock
	// granted lists the locks of the last keyLockTimeout, oldest first.
	granted []lockGrant
}

type keyLock struct {
	id      uint64
	waiting []*Operation
}

type lockGrant struct {
	key protocol.Key
	id  uint64
	at  timestamp
}

func (e *Engine) acquireKeyLock(op *Operation) {
	keyLocks := &op.partition.primary.keyLocks
	key := op.Request.Keys[0]
	if lock := keyLocks.byKey[key]; lock != nil {
		lock.waiting = append(lock.waiting, op)
		op.awaitedLock = lock
		return
	}
	if keyLocks.byKey == nil {
		keyLocks.byKey = make(map[protocol.Key]*keyLock)
	}
	keyLocks.byKey[key] = &keyLock{}
	e.grantKeyLock(op)
}

// startWrite makes a transaction wait while another one has the lock of its tag. Otherwise fast transactions,
// which never conflict and so never take a lock, could starve a slow one.
func (e *Engine) startWrite(op *Operation) {
	w := &op.Request.Write
	lock := op.partition.primary.keyLocks.byKey[w.Scope]
	if lock != nil && lock.id != w.LockID && w.Scope.IsTagScope() && len(w.Mutations) > 0 {
		size := w.Size()
		if e.requireQueueRoom(op, size) {
			e.setQueuedBytes(op, size)
			lock.waiting = append(lock.waiting, op)
			op.awaitedLock = lock
		}
		return
	}
	e.enqueueWrite(op)
}

func (e *Engine) grantKeyLock(op *Operation) {
	primary := op.partition.primary
	key := op.Request.Keys[0]
	e.lastLockID++
	op.lockID = cmp.Or(op.Request.LockID, e.lastLockID)
	op.Response.LockID = op.lockID
	primary.keyLocks.byKey[key].id = op.lockID
	primary.keyLocks.granted = append(primary.keyLocks.granted, lockGrant{key: key, id: op.lockID, at: e.uptime})
	e.lookUpKeys(op)
}

// stopAwaitingLock removes an operation from the lock that it waits for, if there is one.
func (op *Operation) stopAwaitingLock() {
	lock := op.awaitedLock
	if lock == nil {
		return
	}
	op.awaitedLock = nil
	i := slices.Index(lock.waiting, op)
	lock.waiting = slices.Delete(lock.waiting, i, i+1)
}

// releaseKeyLockOf ends the lock that a write completes, or that a failed OpGetForUpdate was granted.
func (e *Engine) releaseKeyLockOf(op *Operation) {
	switch w := &op.Request.Write; {
	case w.LockID != 0:
		e.releaseKeyLock(op.partition.primary, w.Scope, w.LockID)
	case op.lockID != 0 && op.Response.Status != protocol.StatusOK:
		e.releaseKeyLock(op.partition.primary, op.Request.Keys[0], op.lockID)
	}
}

// releaseKeyLock gives the key to the next waiting operation, if the lock with the given ID still holds it.
func (e *Engine) releaseKeyLock(primary *primary, key protocol.Key, id uint64) {
	lock := primary.keyLocks.byKey[key]
	if lock == nil || lock.id != id {
		return
	}
	lock.id = 0 // A write that starts below may end the same lock again.
	for len(lock.waiting) > 0 {
		next := lock.waiting[0]
		lock.waiting[0] = nil
		lock.waiting = lock.waiting[1:]
		next.awaitedLock = nil
		if next.Request.Op != protocol.OpWrite {
			e.grantKeyLock(next)
			return
		}
		e.releaseAdmission(next)
		e.enqueueWrite(next)
	}
	delete(primary.keyLocks.byKey, key)
}

func (e *Engine) expireKeyLocks(p *partition) {
	keyLocks := &p.primary.keyLocks
	for len(keyLocks.granted) > 0 && e.uptime-keyLocks.granted[0].at >= keyLockTimeout {
		oldest := keyLocks.granted[0]
		keyLocks.granted = keyLocks.granted[1:]
		e.releaseKeyLock(p.primary, oldest.key, oldest.id)
	}
	if len(keyLocks.granted) == 0 {
		keyLocks.granted = nil
	}
}
