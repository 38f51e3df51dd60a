package engine

import (
	"cmp"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// keyLockTimeout is how long a caller may hold its lock on a key before the next one gets it.
const keyLockTimeout = 250 * time.Millisecond

// keyLocks holds the advisory locks of a partition. The zero value is empty.
//
// checkReads lets the fastest read-modify-write cycle win, so callers on the primary's node would starve distant ones.
// A lock runs the cycles on one key in the order of their arrival:
//
//  1. An OpGetForUpdate acquires the lock or waits for it. It then reads the key, including uncommitted writes.
//  2. The caller runs its function, and sends a write with the lock's ID.
//  3. The primary releases the lock when it has evaluated that write, so the next cycle overlaps the commit.
//     If no write arrives, the lock expires after keyLockTimeout.
//
// Such a lock delays only other OpGetForUpdate requests. A lock with priority also delays writes; see priority.go.
// An update acquires the two in that order, with one ID. A transaction acquires only the second.
//
// Correctness never depends on a lock, because checkReads validates the holder's write like any other. Locks are
// therefore not replicated. A failover drops them, and redirects the operations that wait.
type keyLocks struct {
	// byKey has exactly the locks that are held.
	byKey map[protocol.Key]*keyLock
	// granted lists the grants of the last keyLockTimeout, oldest first. It includes released ones.
	granted []lockGrant
}

type keyLock struct {
	// id identifies the current grant. A late release or expiry has another ID, and does nothing.
	id uint64
	// waiting has exactly the operations whose awaitedLock is this lock, oldest first.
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
	if key.IsTagScope() {
		op.Response.LockID = op.Request.LockID
		e.requestPriority(op)
		return
	}
	if lock := keyLocks.byKey[key]; lock != nil {
		op.awaitLock(lock)
		return
	}
	if keyLocks.byKey == nil {
		keyLocks.byKey = make(map[protocol.Key]*keyLock)
	}
	keyLocks.byKey[key] = &keyLock{}
	e.grantKeyLock(op)
}

func (e *Engine) grantKeyLock(op *Operation) {
	primary := op.partition.primary
	key := op.Request.Keys[0]
	e.lastLockID++
	op.lockID = cmp.Or(op.Request.LockID, e.lastLockID)
	op.Response.LockID = op.lockID
	primary.keyLocks.byKey[key].id = op.lockID
	primary.keyLocks.granted = append(primary.keyLocks.granted, lockGrant{key: key, id: op.lockID, at: e.uptime})
	e.requestPriority(op)
}

func (op *Operation) awaitLock(lock *keyLock) {
	lock.waiting = append(lock.waiting, op)
	op.awaitedLock = lock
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

// releaseKeyLockOf releases the lock that a write names, or that a failed OpGetForUpdate was granted.
func (e *Engine) releaseKeyLockOf(op *Operation) {
	primary := op.partition.primary
	switch w := &op.Request.Write; {
	case w.LockID != 0:
		// The call of a slow function is often stale, and its sender repeats the write immediately.
		if op.Response.Status != protocol.StatusStaleCall {
			e.releasePriority(&primary.priorities, w.Scope, w.LockID)
		}
		e.releaseKeyLock(primary, w.Scope, w.LockID)
	case op.lockID != 0 && op.Response.Status != protocol.StatusOK:
		e.releasePriority(&primary.priorities, op.Request.Keys[0], op.lockID)
		e.releaseKeyLock(primary, op.Request.Keys[0], op.lockID)
	}
	e.finishResumedWrite(op)
}

// releaseKeyLock passes a lock to the next waiting operation, if id is that of its current grant.
func (e *Engine) releaseKeyLock(primary *primary, key protocol.Key, id uint64) {
	lock := primary.keyLocks.byKey[key]
	if lock == nil || lock.id != id {
		return
	}
	if len(lock.waiting) == 0 {
		delete(primary.keyLocks.byKey, key)
		return
	}
	next := lock.waiting[0]
	lock.waiting[0] = nil
	lock.waiting = lock.waiting[1:]
	next.awaitedLock = nil
	e.grantKeyLock(next)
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
