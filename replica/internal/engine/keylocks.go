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
// The lock on a key delays only other OpGetForUpdate requests. The lock on a hash tag also delays the writes of the
// tag's other transactions. Fast transactions never conflict and so never lock, and could otherwise starve a slow one.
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

// startWrite passes a write to admission, unless another transaction holds the lock of its tag.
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

// releaseKeyLockOf releases the lock that a write names, or that a failed OpGetForUpdate was granted.
func (e *Engine) releaseKeyLockOf(op *Operation) {
	switch w := &op.Request.Write; {
	case w.LockID != 0:
		e.releaseKeyLock(op.partition.primary, w.Scope, w.LockID)
	case op.lockID != 0 && op.Response.Status != protocol.StatusOK:
		e.releaseKeyLock(op.partition.primary, op.Request.Keys[0], op.lockID)
	}
}

// releaseKeyLock passes a lock to the next waiting operation, if id is that of its current grant.
func (e *Engine) releaseKeyLock(primary *primary, key protocol.Key, id uint64) {
	lock := primary.keyLocks.byKey[key]
	if lock == nil || lock.id != id {
		return
	}
	lock.id = 0 // A write that starts below may release the same lock again.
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
