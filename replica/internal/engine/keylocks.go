package engine

import (
	"cmp"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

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
