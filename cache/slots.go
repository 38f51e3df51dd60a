package cache

import "container/list"

// slotsPerAbandonedLoad sets the share of the slots that loads without waiters may keep while other loads wait.
const slotsPerAbandonedLoad = 4

// slots decides which loads of one cache run on one node. It is deterministic, and not safe for concurrent use.
//
// Suppose that the limit is 100, and the loader of an order calls Get for its customer. If 100 orders held all slots
// while they waited, no customer could load. A loader therefore yields its slot while it is in Get, and only nested
// loads, for which some loader waits, may use it:
//
//   - A load for the application starts while fewer than limit loaders run.
//   - A nested load starts, and a loader returns from Get, while fewer than limit loaders run outside of Get.
//
// A nested load thus waits only for loaders that wait for no load. That holds on every node and in every cache, so
// they cannot deadlock each other.
//
// A load whose callers have all left keeps running, because the next caller will want its value. It is canceled when
// another load has to wait, unless such loads have at most a quarter of the slots. The cache thus fills even if every
// load outlasts its callers. The slot of a canceled load is free only once its loader has returned.
//
// The loads for the application start from both ends of their queue in turn. Suppose that callers give up after 100 ms,
// and arrive faster than loads finish. The oldest load has then waited for almost 100 ms, and will be canceled. If only
// such loads started, none would finish, and the cache would stay cold. The newest load has all its time left. The
// oldest still gets every second slot, so that a patient caller does not starve.
type slots struct {
	limit int
	// running counts the loaders that have not returned, and yielding counts those of them that are in Get.
	running, yielding int
	// The queues are served in this order. Each element of resuming is a *resumption, and of the others a *claim.
	resuming, nested, outer list.List
	// isTurnOfNewest says from which end of outer the next load starts.
	isTurnOfNewest bool
	// abandoned has the running claims without waiters.
	abandoned list.List
}

type claimState uint8

const (
	// claimQueued waits for a slot.
	claimQueued claimState = iota
	// claimRunning has a slot.
	claimRunning
	// claimEnding has a slot, but was canceled or has timed out.
	claimEnding
	// claimEnded has no slot. It is final.
	claimEnded
)

// claim is the need of one load for a slot.
type claim struct {
	// start runs the load, and cancel ends one without waiters. Neither may block or use the slots.
	start, cancel func()

	state   claimState
	waiters int
	// gets counts the calls of Get that the loader is in.
	gets int
	// in is the list that has the claim as element, or nil.
	in      *list.List
	element *list.Element
}

// resumption is a loader that waits to return from Get.
type resumption struct {
	claim *claim
	// granted is closed when it may.
	granted chan struct{}
	element *list.Element
}

func (c *claim) hasSlot() bool { return c.state == claimRunning || c.state == claimEnding }

// moveTo puts the claim at the end of a list, or into none.
func (c *claim) moveTo(l *list.List) {
	if c.in != nil {
		c.in.Remove(c.element)
	}
	if c.in = l; l != nil {
		c.element = l.PushBack(c)
	}
}

// join adds a waiter to a claim, which may be new. It returns false if the load will have no result.
func (s *slots) join(c *claim, isNested bool) bool {
	switch {
	case c.state == claimRunning:
		c.moveTo(nil)
	case c.state != claimQueued:
		return false
	case isNested && c.in != &s.nested:
		c.moveTo(&s.nested)
	case c.in == nil:
		c.moveTo(&s.outer)
	}
	c.waiters++
	s.advance()
	return true
}

// leave removes a waiter.
func (s *slots) leave(c *claim) {
	if c.waiters--; c.waiters > 0 {
		return
	}
	switch c.state {
	case claimQueued:
		s.withdraw(c)
		c.cancel()
	case claimRunning:
		c.moveTo(&s.abandoned)
		s.advance()
	case claimEnding, claimEnded:
	}
}

// withdraw notes that a load will have no result.
func (s *slots) withdraw(c *claim) {
	c.moveTo(nil)
	if c.hasSlot() {
		c.state = claimEnding
	} else {
		c.state = claimEnded
	}
}

// release frees the slot of a loader that has returned.
func (s *slots) release(c *claim) {
	c.moveTo(nil)
	c.state = claimEnded
	s.running--
	if c.gets > 0 { // The loader has left a goroutine behind.
		s.yielding--
	}
	s.advance()
}

// yield notes that a loader has called Get. It returns false if the loader has already returned.
func (s *slots) yield(c *claim) bool {
	if !c.hasSlot() {
		return false
	}
	if c.gets++; c.gets == 1 {
		s.yielding++
		s.advance()
	}
	return true
}

// reclaim ends a successful call of yield, immediately or when a slot is free.
func (s *slots) reclaim(c *claim) *resumption {
	r := &resumption{claim: c, granted: make(chan struct{})}
	r.element = s.resuming.PushBack(r)
	if c.gets > 1 || !c.hasSlot() {
		s.grant(r)
	}
	s.advance()
	return r
}

// grant lets a loader return from Get, even without a free slot. It does nothing the second time.
func (s *slots) grant(r *resumption) {
	if r.element == nil {
		return
	}
	s.resuming.Remove(r.element)
	r.element = nil
	close(r.granted)
	if r.claim.gets--; r.claim.gets == 0 && r.claim.hasSlot() {
		s.yielding--
	}
}

// advance hands out the free slots. If that is not enough, it cancels the load that was abandoned last. The others
// have probably done more of their work.
func (s *slots) advance() {
	for s.admitNext() {
	}
	if s.waiting() > 0 && s.abandoned.Len() > s.limit/slotsPerAbandonedLoad {
		c := s.abandoned.Back().Value.(*claim)
		s.withdraw(c)
		c.cancel()
	}
}

func (s *slots) waiting() int { return s.resuming.Len() + s.nested.Len() + s.outer.Len() }

func (s *slots) admitNext() bool {
	switch {
	case s.running-s.yielding >= s.limit:
		return false
	case s.resuming.Len() > 0:
		s.grant(s.resuming.Front().Value.(*resumption))
	case s.nested.Len() > 0:
		s.admit(s.nested.Front().Value.(*claim))
	case s.outer.Len() > 0 && s.running < s.limit:
		next := s.outer.Front()
		if s.isTurnOfNewest {
			next = s.outer.Back()
		}
		s.isTurnOfNewest = !s.isTurnOfNewest
		s.admit(next.Value.(*claim))
	default:
		return false
	}
	return true
}

func (s *slots) admit(c *claim) {
	c.moveTo(nil)
	c.state = claimRunning
	s.running++
	c.start()
}
