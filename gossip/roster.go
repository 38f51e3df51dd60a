package gossip

import (
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// roster is the member table behind a lock: memberlist, crash links and other nodes all feed it.
type roster struct {
	self      topology.Member
	start     time.Time
	changed   func()        // Config.Changed
	crashed   chan struct{} // cap 1: a node is taken for crashed, or is looked for
	succeeded chan struct{} // cap 1: a run waits for the end of another one

	mu    sync.Mutex
	table *table
}

// Report takes a witness's word of a crash.
func (s *roster) Report(r topology.Crash) {
	if s.update(func(t *table) bool { return t.crash(r, time.Since(s.start)) }) {
		wakeup.Signal(s.crashed)
	}
}

// update changes the table, tells if anything changed, and reports whether it did.
func (s *roster) update(f func(*table) bool) bool {
	s.mu.Lock()
	changed := f(s.table)
	s.mu.Unlock()
	if changed && s.changed != nil {
		s.changed()
	}
	return changed
}

// Found tells gossip of a run that was found at its cluster port, and reports whether
// gossip had something else of this node.
func (s *roster) Found(m topology.Member) bool {
	return s.update(func(t *table) bool { return t.found(m) })
}

// Members returns the newest known incarnation of every node, this one
// included, in the order of their UUIDs. The caller owns the slice.
func (s *roster) Members() []topology.Member {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.table.members()
}

// Member returns the row of one node, and whether there is one. It does not
// allocate.
func (s *roster) Member(uuid string) (topology.Member, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, ok := s.table.rows[uuid]
	if !ok {
		return topology.Member{}, false
	}
	return r.member, true
}
