package locks

import (
	"cmp"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// KeyTimeout is how long a caller may hold its lock on a key before the next one gets it.
const KeyTimeout = 250 * time.Millisecond

// Env connects the tables of all partitions to their node. Its functions may call the methods of a Table.
type Env struct {
	// Clock measures all timeouts.
	Clock *uptime.Clock
	// NewID returns an ID that no lock on this node has had. It is not 0.
	NewID func() uint64
	// Read continues an OpGetForUpdate that no longer waits for a lock.
	Read func(*Caller)
	// Write continues a write that Table.Delay has delayed. The write must then reach Table.Delay or Table.Release.
	Write func(*Caller)
}

// Caller is the part of an operation that locks use. It must not be copied after its first use.
type Caller struct {
	// Request is the operation's request.
	Request *protocol.Request
	// Context is for the owner of the operation.
	Context any

	// lockID is the ID of the lock that an OpGetForUpdate was granted, or 0.
	lockID uint64
	// awaited is the lock that the operation waits for, or nil.
	awaited *keyLock
	delay   priorityDelay
	// finished is true after Table.Finish.
	finished bool
}

// LockID returns the ID with which the caller's write must release the locks of its OpGetForUpdate.
func (c *Caller) LockID() uint64 { return cmp.Or(c.Request.LockID, c.lockID) }

// WasDelayed reports whether a lock with priority has ever stood in the way of the caller's write.
func (c *Caller) WasDelayed() bool { return c.delay.lastGrant != 0 }

func (c *Caller) await(lock *keyLock) {
	lock.waiting = append(lock.waiting, c)
	c.awaited = lock
}

// Table holds the locks of one partition during one epoch of its primary.
type Table struct {
	env *Env
	log *replog.Log
	// byKey has exactly the key locks that are held.
	byKey map[protocol.Key]*keyLock
	// granted lists the grants of key locks in the last KeyTimeout, oldest first. It includes released ones.
	granted    []lockGrant
	priorities priorities
}

type keyLock struct {
	// id identifies the current grant. A late release or expiry has another ID, and does nothing.
	id uint64
	// waiting has exactly the callers that await this lock, oldest first.
	waiting []*Caller
}

type lockGrant struct {
	key protocol.Key
	id  uint64
	at  uptime.Time
}

// NewTable returns a table without locks for the partition with the given log, which it only reads.
func NewTable(env *Env, log *replog.Log) *Table { return &Table{env: env, log: log} }

// Acquire starts an OpGetForUpdate. It calls Env.Read, now or when the caller has its locks.
func (t *Table) Acquire(c *Caller) {
	key := c.Request.Keys[0]
	if key.IsTagScope() {
		t.requestPriority(c)
		return
	}
	if lock := t.byKey[key]; lock != nil {
		c.await(lock)
		return
	}
	if t.byKey == nil {
		t.byKey = make(map[protocol.Key]*keyLock)
	}
	t.byKey[key] = &keyLock{}
	t.grantKey(c)
}

func (t *Table) grantKey(c *Caller) {
	key := c.Request.Keys[0]
	c.lockID = cmp.Or(c.Request.LockID, t.env.NewID())
	t.byKey[key].id = c.lockID
	t.granted = append(t.granted, lockGrant{key: key, id: c.lockID, at: t.env.Clock.Now()})
	t.requestPriority(c)
}

// Release reports that the primary has decided the status of an operation. It releases the locks that a write names,
// or that a failed OpGetForUpdate was granted. It may be called more than once.
func (t *Table) Release(c *Caller, status protocol.Status) {
	switch w := &c.Request.Write; {
	case w.LockID != 0:
		// The call of a slow function is often stale, and its sender repeats the write immediately.
		if status != protocol.StatusStaleCall {
			t.releasePriority(w.Scope, w.LockID)
		}
		t.releaseKey(w.Scope, w.LockID)
	case c.lockID != 0 && status != protocol.StatusOK:
		t.releasePriority(c.Request.Keys[0], c.lockID)
		t.releaseKey(c.Request.Keys[0], c.lockID)
	}
	t.finishResumedWrite(c)
}

// Finish is Release for an operation that is complete. The table never continues that caller.
func (t *Table) Finish(c *Caller, status protocol.Status) {
	c.finished = true
	if lock := c.awaited; lock != nil {
		c.awaited = nil
		i := slices.Index(lock.waiting, c)
		lock.waiting = slices.Delete(lock.waiting, i, i+1)
	}
	t.Release(c, status)
}

// releaseKey passes a key lock to the next waiting caller, if id is that of its current grant.
func (t *Table) releaseKey(key protocol.Key, id uint64) {
	lock := t.byKey[key]
	if lock == nil || lock.id != id {
		return
	}
	if len(lock.waiting) == 0 {
		delete(t.byKey, key)
		return
	}
	next := lock.waiting[0]
	lock.waiting[0] = nil
	lock.waiting = lock.waiting[1:]
	next.awaited = nil
	t.grantKey(next)
}

// Tick ends the locks and the delays whose time is over. Call it every uptime.TickInterval, if NeedsTick.
func (t *Table) Tick() {
	for len(t.granted) > 0 && t.env.Clock.Since(t.granted[0].at) >= KeyTimeout {
		oldest := t.granted[0]
		t.granted = t.granted[1:]
		t.releaseKey(oldest.key, oldest.id)
	}
	if len(t.granted) == 0 {
		t.granted = nil
	}
	t.expirePriorities()
}

// NeedsTick reports whether Tick has work, now or later.
func (t *Table) NeedsTick() bool { return len(t.granted) > 0 || len(t.priorities.locks) > 0 }

// Clear drops all locks, and continues none of their callers. The owner must then call Finish for each of those.
func (t *Table) Clear() {
	*t = Table{env: t.env, log: t.log, priorities: priorities{resumedWrites: t.priorities.resumedWrites}}
}

// IsEmpty reports whether the table has no locks, and remembers no callers.
func (t *Table) IsEmpty() bool {
	ps := &t.priorities
	return len(t.byKey)+len(ps.locks)+len(ps.byTag)+len(ps.postponed)+ps.bytes+ps.resumedWrites == 0
}
