package engine

import (
	"bytes"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// Priority
//
// A key lock orders only the callers that ask for it. A plain write never asks, and neither does a fast transaction,
// so both can starve a slow function. After some conflicts, the caller therefore asks for a lock with priority:
//
//  1. Its OpGetForUpdate claims the keys and ranges that the last attempt has read. It waits until no earlier lock
//     claims any of them.
//  2. From the grant on, delayWrite holds the other writes to those keys. It is the last step before a write gets
//     its entry, so it also catches the writes that were in admission or in a lookup. A refusal does not wait.
//  3. A transaction that needs other keys this time claims them before it reads them. Such a claim waits for no lock.
//  4. The holder's write releases the lock. If none arrives, the lock expires after Priority.Duration.
//  5. The primary evaluates the delayed writes before it grants another lock.
//
// Invariants:
//
//   - A write waits only for the locks that were granted when its delay began. A series of holders thus delays it
//     for at most protocol.MaxPriorityDuration.
//   - A write waits for at most half of the remaining TTL of its keys, so a delay cannot make a renewal miss its
//     deadline. The holder has a conflict instead. Expiry never waits.
//   - There is no deadlock. A request waits only for earlier requests, and no write waits for a lock before its grant.
//     A holder keeps its lock only while its write waits for a later grant, so holders cannot form a cycle.
//   - priorityLock.changedAt reflects every entry, whether or not its write has waited. checkReads relies on that,
//     and on nothing else here.

const (
	// maxPriorityBytes limits the claims of a partition. Clients leave half of it to the nodes. Beyond the limit,
	// requests continue without priority.
	maxPriorityBytes = 2 << 20
	// priorityOverhead is what each lock and each range counts in addition. Writes search both linearly.
	priorityOverhead = 1 << 10
)

// priorities holds the locks of a partition that have priority or wait for it. The zero value is empty.
type priorities struct {
	// locks and the lists of byTag are in the order of the requests. byTag has no empty list.
	locks []*priorityLock
	byTag map[string][]*priorityLock
	// bytes is the sum of the same field over all locks.
	bytes int
	// grants counts the grants.
	grants uint64
	// resumedWrites counts the operations with delay.resumed. While there are any, requests wait in postponed.
	// That list may also hold complete operations.
	resumedWrites int
	postponed     []*Operation
}

// priorityLock is a lock for which writes wait too. It has one holder in its life.
type priorityLock struct {
	keyLock
	scope  protocol.Key
	claims protocol.ClaimSet
	bytes  int
	// grant is the value of priorities.grants after the grant, or 0 before it.
	grant     uint64
	expiresAt timestamp
	// changedAt is the last entry that has changed a claimed key, or else the last entry at the grant.
	changedAt uint64
}

// priorityDelay is the state of an operation that has waited for a priorityLock.
type priorityDelay struct {
	// until, unless it is 0, is when the operation stops waiting.
	until timestamp
	// lastGrant is priorities.grants when the delay of a write began, or 0 if the write has not waited.
	lastGrant uint64
	// resumed is true from the end of a write's wait until its evaluation.
	resumed bool
}

// isOver reports whether the delay would exceed its limit before the next tick.
func (d *priorityDelay) isOver(now timestamp) bool {
	return d.until != 0 && now+TickInterval >= d.until
}

// withTagOf returns the locks that may claim a key.
func (ps *priorities) withTagOf(key protocol.Key) []*priorityLock {
	if len(ps.locks) == 0 {
		return nil
	}
	tag, _ := protocol.HashTag(key.Name)
	return ps.byTag[tag]
}

// find returns a lock, or nil.
func (ps *priorities) find(scope protocol.Key, id uint64) *priorityLock {
	for _, lock := range ps.withTagOf(scope) {
		if lock.id == id && lock.scope == scope {
			return lock
		}
	}
	return nil
}

func (ps *priorities) add(lock *priorityLock) {
	if ps.byTag == nil {
		ps.byTag = make(map[string][]*priorityLock)
	}
	tag, _ := protocol.HashTag(lock.scope.Name)
	ps.byTag[tag] = append(ps.byTag[tag], lock)
	ps.locks = append(ps.locks, lock)
}

func (ps *priorities) remove(lock *priorityLock) {
	isLock := func(other *priorityLock) bool { return other == lock }
	tag, _ := protocol.HashTag(lock.scope.Name)
	ps.byTag[tag] = slices.DeleteFunc(ps.byTag[tag], isLock)
	if len(ps.byTag[tag]) == 0 {
		delete(ps.byTag, tag)
	}
	ps.locks = slices.DeleteFunc(ps.locks, isLock)
	ps.bytes -= lock.bytes
}

// addClaims adds the claims of a request to a lock. It reports false if the partition has no room for them.
func (ps *priorities) addClaims(lock *priorityLock, op *Operation) bool {
	size := 0
	if lock.bytes == 0 {
		size = priorityOverhead + len(lock.scope.Name)
	}
	for _, claim := range op.Request.Priority.Claims {
		size += claim.Size()
		if claim.IsRange {
			size += priorityOverhead
		}
	}
	limit := maxPriorityBytes
	if op.Request.ForClient {
		limit /= 2
	}
	if ps.bytes+size > limit {
		return false
	}
	ps.bytes += size
	lock.bytes += size
	for _, claim := range op.Request.Priority.Claims {
		lock.claims.Add(claim, op.partition.lastIndex())
	}
	return true
}

// requestPriority records the claims of an OpGetForUpdate, if it has any, and continues the operation.
func (e *Engine) requestPriority(op *Operation) {
	ps := &op.partition.primary.priorities
	request := &op.Request
	lock := ps.find(request.Keys[0], request.LockID)
	if lock != nil {
		ps.addClaims(lock, op)
	} else if request.Priority.Duration > 0 {
		lock = &priorityLock{keyLock: keyLock{id: request.LockID}, scope: request.Keys[0]}
		if ps.addClaims(lock, op) {
			ps.add(lock)
		}
	}
	if request.Priority.Duration == 0 {
		e.lookUpKeys(op)
		return
	}
	op.lockID = request.LockID
	if request.Priority.MaxWait > 0 {
		op.delay.until = e.uptime + request.Priority.MaxWait
	}
	e.tryGrantPriority(op)
}

// tryGrantPriority makes a request for priority wait, or else starts its read.
func (e *Engine) tryGrantPriority(op *Operation) {
	ps := &op.partition.primary.priorities
	lock := ps.find(op.Request.Keys[0], op.lockID)
	if lock == nil || lock.grant != 0 {
		e.lookUpKeys(op)
		return
	}
	switch predecessor := ps.predecessor(lock); {
	case predecessor != nil && op.delay.isOver(e.uptime):
		e.releasePriority(ps, lock.scope, lock.id)
		e.lookUpKeys(op)
	case predecessor != nil:
		op.awaitLock(&predecessor.keyLock)
	case ps.resumedWrites > 0:
		ps.postponed = append(ps.postponed, op)
	default:
		ps.grants++
		lock.grant = ps.grants
		lock.expiresAt = e.uptime + op.Request.Priority.Duration
		lock.changedAt = op.partition.lastIndex()
		e.lookUpKeys(op)
	}
}

// predecessor returns the latest earlier lock whose claims overlap those of a lock, or nil. The requests for a hot
// key thus form a chain, and a release wakes only one of them.
func (ps *priorities) predecessor(lock *priorityLock) *priorityLock {
	locks := ps.withTagOf(lock.scope)
	for _, earlier := range slices.Backward(locks[:slices.Index(locks, lock)]) {
		if earlier.claims.Overlaps(&lock.claims) {
			return earlier
		}
	}
	return nil
}

// blocker returns a lock that has priority over a write, or nil.
func (ps *priorities) blocker(op *Operation) *priorityLock {
	if len(ps.locks) == 0 {
		return nil
	}
	w := &op.Request.Write
	for i := w.Superseded(); i < len(w.Mutations); i++ {
		key := w.Mutations[i].Key
		for _, lock := range ps.withTagOf(key) {
			precedes := lock.grant != 0 && (op.delay.lastGrant == 0 || lock.grant <= op.delay.lastGrant)
			if precedes && lock.id != w.LockID && lock.claims.Has(key) {
				return lock
			}
		}
	}
	return nil
}

// delayWrite reports whether a lock has priority over a write that has passed its checks. The write then waits, or
// has failed because the queues are full.
func (e *Engine) delayWrite(v *evaluation) bool {
	op, primary := v.op, v.partition.primary
	ps := &primary.priorities
	blocker := ps.blocker(op)
	if blocker == nil {
		return false
	}
	if op.delay.lastGrant == 0 {
		op.delay.lastGrant = ps.grants
		op.delay.until = e.uptime + protocol.MaxPriorityDuration + TickInterval
	}
	for i := v.write.Superseded(); i < len(v.write.Mutations); i++ {
		if current := v.current(i).export(e.clocks(primary.clock)); current.TTL > 0 {
			op.delay.until = min(op.delay.until, e.uptime+max(current.Remaining/2, 1))
		}
	}
	if op.delay.isOver(e.uptime) {
		return false
	}
	size := v.write.Size()
	if !e.requireQueueRoom(op, size) {
		return true
	}
	e.setQueuedBytes(op, size)
	op.awaitLock(&blocker.keyLock)
	e.finishResumedWrite(op)
	if own := ps.find(v.write.Scope, v.write.LockID); own != nil && own.grant > blocker.grant {
		e.releasePriority(ps, own.scope, own.id)
	}
	return true
}

// releasePriority removes a lock if it exists, and continues the operations that wait for it.
func (e *Engine) releasePriority(ps *priorities, scope protocol.Key, id uint64) {
	if lock := ps.find(scope, id); lock != nil {
		ps.remove(lock)
		e.resumeWaiting(ps, lock, func(*Operation) bool { return true })
	}
}

// resumeWaiting continues some of the operations that wait for a lock. It detaches all of them first, because
// each write can release further locks.
func (e *Engine) resumeWaiting(ps *priorities, lock *priorityLock, isDue func(*Operation) bool) {
	var writes []*Operation
	for _, op := range lock.waiting {
		if !isDue(op) {
			continue
		}
		op.awaitedLock = nil
		if op.Request.Op != protocol.OpWrite {
			ps.postponed = append(ps.postponed, op)
			continue
		}
		op.delay.resumed = true
		ps.resumedWrites++
		writes = append(writes, op)
	}
	lock.waiting = slices.DeleteFunc(lock.waiting, func(op *Operation) bool { return op.awaitedLock == nil })
	for _, op := range writes {
		e.releaseAdmission(op)
		e.enqueueWrite(op)
	}
	e.grantPostponed(ps)
}

// finishResumedWrite records that a write no longer needs to precede the next grant.
func (e *Engine) finishResumedWrite(op *Operation) {
	if op.delay.resumed {
		ps := &op.partition.primary.priorities
		op.delay.resumed = false
		ps.resumedWrites--
		e.grantPostponed(ps)
	}
}

func (e *Engine) grantPostponed(ps *priorities) {
	if ps.resumedWrites > 0 {
		return
	}
	postponed := ps.postponed
	ps.postponed = nil
	for _, op := range postponed {
		if op.state != operationDone {
			e.tryGrantPriority(op)
		}
	}
}

// expirePriorities ends the locks and the delays whose time is over.
func (e *Engine) expirePriorities(p *partition) {
	ps := &p.primary.priorities
	for _, lock := range slices.Clone(ps.locks) {
		if lock.grant != 0 && e.uptime >= lock.expiresAt {
			e.releasePriority(ps, lock.scope, lock.id)
		} else {
			e.resumeWaiting(ps, lock, func(op *Operation) bool { return op.delay.isOver(e.uptime) })
		}
	}
}

// observeChange records that the entry with the given index changes a storage key.
func (ps *priorities) observeChange(storageKey []byte, index uint64) {
	if len(ps.locks) == 0 {
		return
	}
	table, name, isRecord := bytes.Cut(qualifiedNameOf(storageKey), []byte{0})
	if !isRecord {
		return
	}
	key := protocol.Key{Table: string(table), Name: string(name)}
	for _, lock := range ps.withTagOf(key) {
		if lock.grant != 0 && lock.claims.Has(key) {
			lock.changedAt = index
		}
	}
}

// provesUnchanged reports whether the lock has observed all entries after a read, and none has changed its keys.
// Such a read needs no search of the log, which other traffic may have trimmed. The lock may be nil.
func (l *priorityLock) provesUnchanged(read *protocol.Read) bool {
	if l == nil || l.grant == 0 {
		return false
	}
	claimedAt, covered := l.claims.Covers(*read)
	return covered && max(claimedAt, l.changedAt) <= read.Index
}
