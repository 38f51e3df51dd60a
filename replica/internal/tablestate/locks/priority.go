package locks

import (
	"bytes"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

const (
	// MaxClaimBytes limits the claims of a partition. Clients leave half of it to the nodes. Beyond the limit,
	// requests continue without priority.
	MaxClaimBytes = 2 << 20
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
	// resumedWrites counts the callers with delay.resumed. While there are any, requests wait in postponed.
	// That list may also hold complete callers.
	resumedWrites int
	postponed     []*Caller
}

// priorityLock is a lock for which writes wait too. It has one holder in its life.
type priorityLock struct {
	keyLock
	scope  protocol.Key
	claims protocol.ClaimSet
	bytes  int
	// grant is the value of priorities.grants after the grant, or 0 before it.
	grant     uint64
	expiresAt uptime.Time
	// changedAt is the last entry that has changed a claimed key, or else the last entry at the grant.
	changedAt uint64
}

// priorityDelay is the state of an operation that has waited for a priorityLock.
type priorityDelay struct {
	// until, unless it is 0, is when the operation stops waiting.
	until uptime.Time
	// lastGrant is priorities.grants when the delay of a write began, or 0 if the write has not waited.
	lastGrant uint64
	// resumed is true from the end of a write's wait until its evaluation.
	resumed bool
}

// isOver reports whether the delay would exceed its limit before the next tick.
func (d *priorityDelay) isOver(now uptime.Time) bool {
	return d.until != 0 && now+uptime.TickInterval >= d.until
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
func (t *Table) addClaims(lock *priorityLock, c *Caller) bool {
	ps := &t.priorities
	size := 0
	if lock.bytes == 0 {
		size = priorityOverhead + len(lock.scope.Name)
	}
	for _, claim := range c.Request.Priority.Claims {
		size += claim.Size()
		if claim.IsRange {
			size += priorityOverhead
		}
	}
	limit := MaxClaimBytes
	if c.Request.ForClient {
		limit /= 2
	}
	if ps.bytes+size > limit {
		return false
	}
	ps.bytes += size
	lock.bytes += size
	for _, claim := range c.Request.Priority.Claims {
		lock.claims.Add(claim, t.log.Last().Index)
	}
	return true
}

// requestPriority records the claims of an OpGetForUpdate, if it has any, and continues the operation.
func (t *Table) requestPriority(c *Caller) {
	ps := &t.priorities
	request := c.Request
	lock := ps.find(request.Keys[0], request.LockID)
	if lock != nil {
		t.addClaims(lock, c)
	} else if request.Priority.Duration > 0 {
		lock = &priorityLock{keyLock: keyLock{id: request.LockID}, scope: request.Keys[0]}
		if t.addClaims(lock, c) {
			ps.add(lock)
		}
	}
	if request.Priority.Duration == 0 {
		t.env.Read(c)
		return
	}
	c.lockID = request.LockID
	if request.Priority.MaxWait > 0 {
		c.delay.until = t.env.Clock.Now() + request.Priority.MaxWait
	}
	t.tryGrantPriority(c)
}

// tryGrantPriority makes a request for priority wait, or else starts its read.
func (t *Table) tryGrantPriority(c *Caller) {
	ps := &t.priorities
	lock := ps.find(c.Request.Keys[0], c.lockID)
	if lock == nil || lock.grant != 0 {
		t.env.Read(c)
		return
	}
	switch predecessor := ps.predecessor(lock); {
	case predecessor != nil && c.delay.isOver(t.env.Clock.Now()):
		t.releasePriority(lock.scope, lock.id)
		t.env.Read(c)
	case predecessor != nil:
		c.await(&predecessor.keyLock)
	case ps.resumedWrites > 0:
		ps.postponed = append(ps.postponed, c)
	default:
		ps.grants++
		lock.grant = ps.grants
		lock.expiresAt = t.env.Clock.Now() + c.Request.Priority.Duration
		lock.changedAt = t.log.Last().Index
		t.env.Read(c)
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
func (ps *priorities) blocker(c *Caller) *priorityLock {
	if len(ps.locks) == 0 {
		return nil
	}
	w := &c.Request.Write
	for i := w.Superseded(); i < len(w.Mutations); i++ {
		key := w.Mutations[i].Key
		for _, lock := range ps.withTagOf(key) {
			precedes := lock.grant != 0 && (c.delay.lastGrant == 0 || lock.grant <= c.delay.lastGrant)
			if precedes && lock.id != w.LockID && lock.claims.Has(key) {
				return lock
			}
		}
	}
	return nil
}

// IsClaimed reports whether another caller's lock has priority over a write.
func (t *Table) IsClaimed(c *Caller) bool { return t.priorities.blocker(c) != nil }

// MustWait reports whether a write for which IsClaimed is true still has time to wait. The argument remainingTTL is
// the shortest one among the keys that it changes, or 0 if none has a TTL.
func (t *Table) MustWait(c *Caller, remainingTTL time.Duration) bool {
	now := t.env.Clock.Now()
	if c.delay.lastGrant == 0 {
		c.delay.lastGrant = t.priorities.grants
		c.delay.until = now + protocol.MaxPriorityDuration + uptime.TickInterval
	}
	if remainingTTL > 0 {
		c.delay.until = min(c.delay.until, now+max(remainingTTL/2, 1))
	}
	return !c.delay.isOver(now)
}

// Delay makes a write wait for which MustWait has just been true. It calls Env.Write when the wait ends.
func (t *Table) Delay(c *Caller) {
	blocker := t.priorities.blocker(c)
	c.await(&blocker.keyLock)
	t.finishResumedWrite(c)
	w := &c.Request.Write
	if own := t.priorities.find(w.Scope, w.LockID); own != nil && own.grant > blocker.grant {
		t.releasePriority(own.scope, own.id)
	}
}

// releasePriority removes a lock if it exists, and continues the callers that wait for it.
func (t *Table) releasePriority(scope protocol.Key, id uint64) {
	ps := &t.priorities
	if lock := ps.find(scope, id); lock != nil {
		ps.remove(lock)
		t.resumeWaiting(lock, func(*Caller) bool { return true })
	}
}

// resumeWaiting continues some of the callers that wait for a lock. It detaches all of them first, because
// each write can release further locks.
func (t *Table) resumeWaiting(lock *priorityLock, isDue func(*Caller) bool) {
	ps := &t.priorities
	var writes []*Caller
	for _, c := range lock.waiting {
		if !isDue(c) {
			continue
		}
		c.awaited = nil
		if c.Request.Op != protocol.OpWrite {
			ps.postponed = append(ps.postponed, c)
			continue
		}
		c.delay.resumed = true
		ps.resumedWrites++
		writes = append(writes, c)
	}
	lock.waiting = slices.DeleteFunc(lock.waiting, func(c *Caller) bool { return c.awaited == nil })
	for _, c := range writes {
		t.env.Write(c)
	}
	t.grantPostponed()
}

// finishResumedWrite records that a write no longer needs to precede the next grant.
func (t *Table) finishResumedWrite(c *Caller) {
	if c.delay.resumed {
		ps := &t.priorities
		c.delay.resumed = false
		ps.resumedWrites--
		t.grantPostponed()
	}
}

func (t *Table) grantPostponed() {
	ps := &t.priorities
	if ps.resumedWrites > 0 {
		return
	}
	postponed := ps.postponed
	ps.postponed = nil
	for _, c := range postponed {
		if !c.finished {
			t.tryGrantPriority(c)
		}
	}
}

// expirePriorities ends the locks and the delays whose time is over.
func (t *Table) expirePriorities() {
	for _, lock := range slices.Clone(t.priorities.locks) {
		if lock.grant != 0 && t.env.Clock.Now() >= lock.expiresAt {
			t.releasePriority(lock.scope, lock.id)
		} else {
			t.resumeWaiting(lock, func(c *Caller) bool { return c.delay.isOver(t.env.Clock.Now()) })
		}
	}
}

// ObserveChange records that the entry with the given index changes a storage key.
func (t *Table) ObserveChange(storageKey []byte, index uint64) {
	ps := &t.priorities
	if len(ps.locks) == 0 {
		return
	}
	table, name, isRecord := bytes.Cut(format.QualifiedNameOf(storageKey), []byte{0})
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

// ProvesUnchanged reports whether the lock of a write has observed all entries after one of its reads, and none has
// changed the keys of that read. Such a read needs no search of the log, which other traffic may have trimmed.
func (t *Table) ProvesUnchanged(w *protocol.Write, read *protocol.Read) bool {
	lock := t.priorities.find(w.Scope, w.LockID)
	if lock == nil || lock.grant == 0 {
		return false
	}
	claimedAt, covered := lock.claims.Covers(*read)
	return covered && max(claimedAt, lock.changedAt) <= read.Index
}
