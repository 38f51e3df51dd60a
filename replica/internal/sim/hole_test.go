package sim

import (
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// Quarantine
//
// Suppose that a bad block holds the keys c and d, and that d is then written again. The machine has rot in [c, e):
// a lookup of d succeeds, but a lookup of c fails, and so does every scan that passes over the span. A restart forgets
// the rot until a read meets it again, and the rot may end by itself, as a read error can.
//
// A quarantine turns that rot into a hole. The store gives up c permanently, and keeps the new d. It knows the hole
// after a restart, and only a patch, a snapshot, a drop or a discard ends it. The store quarantines rot that blocks
// its compactions, and rot that is in the way of a replacement: a patch of c alone makes a hole of [d, e).
//
// The images of the store still have c, so that the checks know the right content. The engine never sees it.
// TestStoreModel_MatchesTheRealStore compares all this with package storage.

// holeEvent is something that can happen to a hole. The random histories count each, to show that they reach it.
type holeEvent string

const (
	holeFromBacklog     holeEvent = "rot blocks compactions, and becomes a hole"
	holeFromReplacement holeEvent = "rot is in the way of a replacement, and becomes a hole"
	holeFromSnapshot    holeEvent = "a snapshot brings a hole"
	holeGrows           holeEvent = "a hole grows"
	holeTakesIntactKey  holeEvent = "a hole takes a key that was readable"
	holeTakesState      holeEvent = "a hole takes an applied state"
	holeServesNewKey    holeEvent = "a lookup finds a later write in a hole"
	holeSurvivesRestart holeEvent = "a node starts with a hole"
	holePatched         holeEvent = "a patch fills a hole"
	holeInstalledOver   holeEvent = "a snapshot fills a hole"
	holeDropped         holeEvent = "a drop removes a hole"
	holeDiscarded       holeEvent = "a discard removes a hole"
)

var holeEvents = []holeEvent{
	holeFromBacklog, holeFromReplacement, holeFromSnapshot, holeGrows, holeTakesIntactKey, holeTakesState,
	holeServesNewKey, holeSurvivesRestart, holePatched, holeInstalledOver, holeDropped, holeDiscarded,
}

func (s *simulation) count(event holeEvent) {
	if s.holeEvents == nil {
		s.holeEvents = make(map[holeEvent]int)
	}
	s.holeEvents[event]++
}

func (m *machine) hasHole(span kv.Span) bool {
	return slices.ContainsFunc(m.rot, func(r rot) bool { return r.isHole && overlap(r.Span, span) })
}

// hasLost reports whether the machine cannot read a version of a key.
func (m *machine) hasLost(it *item) bool {
	return slices.ContainsFunc(m.rot, func(r rot) bool { return r.Contains(it.key) && r.lost[it] })
}

// findObstacle returns the span of some rot that is not a hole yet, and that an excise of the span would have to cut.
func (m *machine) findObstacle(span kv.Span) (obstacle kv.Span, found bool) {
	for _, r := range m.rot {
		if !r.isHole && r.Span.Touches(span) && !span.Covers(r.Span) {
			return r.Span, true
		}
	}
	return kv.Span{}, false
}

// quarantine turns the rot in a span into holes, and with it all rot that touches them.
func (m *machine) quarantine(span kv.Span) {
	s := m.sim
	for obstacle, found := m.findObstacle(span); found; obstacle, found = m.findObstacle(span) {
		span = span.Enclose(obstacle)
	}
	m.store.flush(m.store.written())
	for i, r := range m.rot {
		if r.isHole || !overlap(r.Span, span) {
			continue
		}
		s.logf("%s quarantines %x", m.id, r.Span)
		lost := maps.Clone(r.lost)
		for _, it := range m.store.current().within(r.Span) {
			if r.atRisk[it] {
				lost[it] = true
				s.count(holeTakesIntactKey)
			}
			if lost[it] && it.key[2] == kindState {
				s.count(holeTakesState)
			}
		}
		extends := func(old rot) bool { return old.isHole && old.Span.Touches(r.Span) && !old.Span.Covers(r.Span) }
		if slices.ContainsFunc(m.rot, extends) {
			s.count(holeGrows)
		}
		m.rot[i] = rot{Span: r.Span, isHole: true, lost: lost}
	}
}

// replaceSpan does what a patch, a snapshot and a drop do to the store. It counts the event if the span had a hole.
func (m *machine) replaceSpan(span kv.Span, content image, event holeEvent) {
	for obstacle, found := m.findObstacle(span); found; obstacle, found = m.findObstacle(span) {
		m.sim.count(holeFromReplacement)
		m.quarantine(obstacle)
	}
	if m.hasHole(span) {
		m.sim.count(event)
	}
	m.store.replace(span, content)
	m.clearRot(span)
}

// lostVersions returns the versions in a span that a snapshot has to omit.
func (m *machine) lostVersions(span kv.Span) map[*item]bool {
	lost := make(map[*item]bool)
	for _, it := range m.store.current().within(span) {
		if m.hasLost(it) {
			lost[it] = true
		}
	}
	return lost
}

// installSnapshot replaces a span. The missing parts become holes, which lack the versions that the sender had lost.
func (m *machine) installSnapshot(span kv.Span, content image, missing []kv.Span, lost map[*item]bool) {
	m.replaceSpan(span, content, holeInstalledOver)
	for _, part := range missing {
		m.sim.count(holeFromSnapshot)
		m.rot = append(m.rot, rot{Span: part, isHole: true, lost: lost})
	}
}

// discardDamage makes the unreadable keys of a span absent.
func (m *machine) discardDamage(span kv.Span) {
	m.store.flush(m.store.written())
	for i := range m.rot {
		if r := m.rot[i]; !r.isHole && overlap(r.Span, span) {
			m.quarantine(r.Span)
		}
	}
	if m.hasHole(span) {
		m.sim.count(holeDiscarded)
	}
	m.store.replace(span, slices.DeleteFunc(slices.Clone(m.store.current().within(span)), m.hasLost))
	m.clearRot(span)
}

// endReadErrors ends the rot in a span that has not become a hole.
func (m *machine) endReadErrors(span kv.Span) {
	holes := slices.DeleteFunc(slices.Clone(m.rot), func(r rot) bool { return !r.isHole })
	m.rot = slices.DeleteFunc(m.rot, func(r rot) bool { return r.isHole })
	m.clearRot(span)
	m.rot = append(m.rot, holes...)
}

// quarantineBlockers does what a running store does when its compactions have failed for too long.
func (m *machine) quarantineBlockers() {
	for i := range m.rot {
		if r := m.rot[i]; m.process != nil && r.foundBy == m.process && !r.isHole {
			m.sim.count(holeFromBacklog)
			m.quarantine(r.Span)
		}
	}
}

// rotSSTable damages a range of stored keys, which may reach across partitions and include the layout. Some keys
// remain readable until a quarantine. A compaction finds the rot after the delay, and the store may then give up on it.
func (s *simulation) rotSSTable(m *machine, delay time.Duration) {
	stored := m.store.current()
	if len(stored) < 2 {
		return
	}
	first := s.random.IntN(len(stored))
	last := min(first+s.random.IntN(len(stored))>>s.random.IntN(4), len(stored)-1)
	m.addRot(kv.Span{Start: stored[first].key, End: spanOfKey(stored[last].key).End})
	added := &m.rot[len(m.rot)-1]
	added.atRisk = make(map[*item]bool)
	for _, it := range stored[first : last+1] {
		if s.chance(0.3) {
			delete(added.lost, it)
			added.atRisk[it] = true
		}
	}
	s.after(delay, m.compact)
	if s.chance(0.5) {
		s.after(delay+s.between(0, 100*ms), m.quarantineBlockers)
	}
}
