package route

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/failures"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

const (
	// successesPerFailure ends a streak in which fewer than about 5 % of the forwards have failed.
	successesPerFailure = 20
	// quietPeriod ends a streak without further failures, because a route may get no more requests.
	quietPeriod = 15 * time.Second
)

// Path identifies the requests of one route to one process.
type Path struct {
	Route       string
	Peer        string
	Incarnation uint64
}

// pathTo returns the path of a route to a node's current process.
func pathTo(route string, peer *topology.Node) Path {
	return Path{Route: route, Peer: peer.ID, Incarnation: peer.Incarnation}
}

// Forwards follows the results of a node's forwarded requests. The zero value is ready to use. Its methods are safe
// for concurrent use.
type Forwards struct {
	hasStreaks atomic.Bool // false only if streaks is empty

	mu      sync.Mutex
	streaks map[Path]*forwardStreak
}

type forwardStreak struct {
	failures.Streak
	successes uint64 // since the first failure
}

// Succeed records that the peer has responded, with any status. It costs one atomic load while nothing fails.
func (f *Forwards) Succeed(path Path) {
	if !f.hasStreaks.Load() {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if s := f.streaks[path]; s != nil {
		s.successes++
		if s.successes >= s.Count*successesPerFailure {
			delete(f.streaks, path)
		}
	}
}

// Fail records a forward that has failed through no fault of its client.
func (f *Forwards) Fail(now time.Time, path Path, errorText string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.streaks == nil {
		f.streaks = make(map[Path]*forwardStreak)
	}
	if s := f.streaks[path]; s == nil || now.Sub(s.Last) >= quietPeriod {
		f.streaks[path] = new(forwardStreak)
	}
	f.streaks[path].Add(now, errorText)
	f.hasStreaks.Store(true)
}

// Problems returns the failing paths of a node, sorted by route and peer. It forgets the streaks that have ended, and
// those for which isExplained returns true. That function must not call f.
func (f *Forwards) Problems(now time.Time, nodeID string, isExplained func(Path) bool) []topology.ServiceProblem {
	f.mu.Lock()
	defer f.mu.Unlock()
	var problems []topology.ServiceProblem
	for path, s := range f.streaks {
		if now.Sub(s.Last) >= quietPeriod || isExplained(path) {
			delete(f.streaks, path)
		} else if s.IsProblem() {
			problems = append(problems, topology.ServiceProblem{
				Kind: topology.ProblemForwardsFailing, Node: nodeID, Peer: path.Peer,
				Workload: topology.Workload{Kind: topology.WorkloadRoute, Name: path.Route},
				Failures: s.Count, Error: s.LastError(),
			})
		}
	}
	f.hasStreaks.Store(len(f.streaks) > 0)
	slices.SortFunc(problems, func(a, b topology.ServiceProblem) int {
		return cmp.Or(cmp.Compare(a.Workload.Name, b.Workload.Name), cmp.Compare(a.Peer, b.Peer))
	})
	return problems
}
