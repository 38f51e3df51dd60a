package gossip

import (
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// roster wraps the member table with a lock and change notifications. memberlist, the crash links and
// reports from other nodes all update it concurrently.
type roster struct {
	self    topology.Member
	start   time.Time
	changed func()                                    // Config.Changed
	onCrash func(topology.Incarnation, time.Duration) // Config.OnCrash
	recheck chan struct{}                             // capacity 1; wakes linkManager.runRechecks
	reprobe chan struct{}                             // capacity 1; wakes Gossip.runReprobes

	mu    sync.Mutex
	table *table
}

// Report records a witness's report that a crash link ended with EOF.
func (r *roster) Report(report topology.CrashReport) {
	confirmed := r.update(func(t *table) bool {
		now := time.Since(r.start)
		if !t.recordCrash(report, now) {
			return false
		}
		if r.onCrash != nil {
			process := topology.Incarnation{UUID: report.UUID, Number: report.Incarnation}
			r.onCrash(process, t.rows[report.UUID].oldestReportAge(report.Incarnation, now))
		}
		return true
	})
	if confirmed {
		wakeup.Signal(r.recheck)
	}
}

// update runs f under the lock and returns its result. If f reports a change, update calls
// Config.Changed.
func (r *roster) update(f func(*table) bool) bool {
	r.mu.Lock()
	changed := f(r.table)
	r.mu.Unlock()
	if changed && r.changed != nil {
		r.changed()
	}
	return changed
}

// Members returns the current incarnation of every known node, including this one, sorted by UUID. The
// caller owns the slice.
func (r *roster) Members() []topology.Member {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table.members()
}

// Member returns the current incarnation of a node, and whether the node is known. It does not
// allocate.
func (r *roster) Member(uuid string) (topology.Member, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	entry, ok := r.table.rows[uuid]
	if !ok {
		return topology.Member{}, false
	}
	return entry.member, true
}
