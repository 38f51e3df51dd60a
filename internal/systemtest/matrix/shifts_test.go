package matrix

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// shifts are changes of the load, to which the planner responds by moving primary roles.
var shifts = []event{
	{name: "load-shift", shortSize: 3, needs: []requirement{severalNodes}, play: loadShift},
	{name: "restarts-under-skew", shortSize: 3, needs: []requirement{severalNodes}, play: restartsUnderSkew},
}

const (
	// hotRate is the load of a hot partition, in requests a second. The calls of a row are few compared with it.
	hotRate = 1000
	// balanceLimit is how long the planner may take to respond to a change of the load. It usually needs a minute.
	// But a role that has just moved stays for ten minutes, and a cluster must be idle for as long.
	balanceLimit = 12 * time.Minute
	// estimateTime is a little more than the minute for which a new leader measures the load before it acts.
	estimateTime = 75 * time.Second
	// idleInterval is a time between two calls at which even two nodes count as idle.
	idleInterval = 10 * time.Second
)

// loadShift makes one node hot until the planner has relieved it. The next event of a sequence therefore finds a
// cluster that is balanced by load.
func loadShift(w *world) {
	hot := w.partitionsOfOneNode()
	defer w.heat(hot)()
	w.awaitLoadMove(hot)
	if w.feature.countsRequests() {
		var stats httpjson.Status
		w.must("get the load", w.request(w.leader(), http.MethodGet, "/status", nil, &stats))
		hasOnlyCalls := func(rate float64) bool { return rate > 0 && rate < hotRate/10 }
		w.expect(stats.Load != nil && slices.ContainsFunc(stats.Load.PartitionRates, hasOnlyCalls),
			"the calls count as load")
	}
}

// restartsUnderSkew restarts all nodes and kills the leader while the cluster is balanced by load. The load then ends.
// These steps are one event because the last takes ten minutes, which cost as much as several other cells.
func restartsUnderSkew(w *world) {
	w.copies.areSlow.Store(false) // The event rolling-restart covers slow copies.
	hot := w.partitionsOfOneNode()
	cool := w.heat(hot)
	defer cool()
	w.awaitLoadMove(hot)

	rollingRestart(w)
	w.expectBalanceByLoad(hot)
	endOutage := w.outage("the leader crashes")
	killed(theLeader)(w)
	endOutage()
	w.expectBalanceByLoad(hot)

	// The leader keeps its estimate this time, so it knows the load when a follower returns.
	w.restartInTurn(w.followers()...)
	w.settle()

	cool()
	w.awaitEvenCounts()
}

// partitionsOfOneNode returns the indexes of the partitions of the node with the most primary roles. They are at least
// two, because there are more partitions than nodes. It first lets suspended nodes get their roles back, because that
// would spread the partitions without any load.
func (w *world) partitionsOfOneNode() (most []int) {
	w.await("no node is suspended", balanceLimit, func() error {
		if suspended := w.cluster.Node(w.leader()).Health().Find(topology.ProblemSuspended); len(suspended) > 0 {
			return fmt.Errorf("health reports %v", suspended)
		}
		return w.checkSettled()
	})
	byPrimary := make(map[string][]int)
	for _, p := range w.topology().Partitions {
		byPrimary[p.Primary] = append(byPrimary[p.Primary], p.Index)
		if len(byPrimary[p.Primary]) > len(most) {
			most = byPrimary[p.Primary]
		}
	}
	return most
}

// heat gives each of the partitions hotRate, until the caller calls cool. It reports that load, because so many real
// calls would take minutes.
func (w *world) heat(partitions []int) (cool func()) {
	w.t.Helper()
	w.begin("the partitions %v become hot", partitions)
	ctx, cancel := context.WithCancel(context.Background())
	var reporter sync.WaitGroup
	reporter.Go(func() {
		for wakeup.Sleep(ctx, time.Second) {
			if e, ok := w.load.oldestEntry(); ok {
				for _, partition := range partitions {
					e.node.ReportPartitionLoad(partition, hotRate)
				}
			}
		}
	})
	return func() {
		cancel()
		reporter.Wait()
	}
}

// awaitLoadMove waits until a hot partition has moved to another node because of its load. A move takes milliseconds,
// and the background calls would miss it, so a burst of calls starts as soon as it shows.
func (w *world) awaitLoadMove(hot []int) {
	w.t.Helper()
	node := w.cluster.Node(w.leader())
	hasMovedForLoad := false
	ctx := w.within(balanceLimit)
	for current := node.Snapshot(); node.WaitVersion(ctx, current.Version+1) == nil; {
		current = node.Snapshot()
		for _, partition := range hot {
			if move := current.Partitions[partition].Move; move != nil && move.Reason == topology.ReasonLoad {
				if !move.RoleOnly {
					w.fatalf("balancing by load copies partition %d: %+v", partition, move)
				}
				hasMovedForLoad = true
				w.begin("partition %d moves: %+v", partition, *move)
			}
		}
		if hasMovedForLoad && checkSpread(current, hot) == nil {
			w.settle()
			w.expectService()
			return
		}
	}
	w.fatalf("no role has moved because of the load of the partitions %v", hot)
}

// checkSpread returns nil if the partitions have more than one primary.
func checkSpread(t *clusterkit.Topology, partitions []int) error {
	first := t.Partitions[partitions[0]].Primary
	for _, partition := range partitions {
		if primary := t.Partitions[partition].Primary; primary != first && primary != "" && first != "" {
			return nil
		}
	}
	return fmt.Errorf("%q is the only primary of the partitions %v", first, partitions)
}

// expectBalanceByLoad checks that a new leader continues to balance by load, once it has its own estimate.
func (w *world) expectBalanceByLoad(hot []int) {
	w.t.Helper()
	w.settle()
	w.pass(estimateTime)
	w.await("the hot partitions are spread", balanceLimit, func() error { return checkSpread(w.topology(), hot) })
	w.settle()
	if !w.followsLoad() {
		w.fatalf("the planner has returned to balancing by count, although the load has not ended")
	}
}

// followsLoad reports whether the planner has stopped evening out the counts.
func (w *world) followsLoad() bool {
	return attach.Of(w.cluster.Node(w.anyNode())).Topology().PrimariesFollowLoad
}

// primaryCounts returns the number of primary roles of each running node.
func (w *world) primaryCounts() map[string]int {
	counts := make(map[string]int)
	for _, i := range w.cluster.Running() {
		counts[nodeID(i)] = 0
	}
	for _, p := range w.topology().Partitions {
		counts[p.Primary]++
	}
	return counts
}

// awaitEvenCounts lets the cluster idle until each node has its share of the primary roles again.
// The ten minutes must really pass, because pass does not advance the leader's estimate of the load.
func (w *world) awaitEvenCounts() {
	w.t.Helper()
	w.begin("the load ends, and the numbers of primary roles are %v", w.primaryCounts())
	w.load.interval.Store(int64(idleInterval))
	defer w.load.interval.Store(int64(usualInterval))
	w.await("the planner balances by count", balanceLimit, func() error {
		if w.followsLoad() {
			return errors.New("it follows the load")
		}
		return nil
	})
	w.begin("the planner balances by count")
	w.settle()
	roles := w.primaryCounts()
	if counts := slices.Collect(maps.Values(roles)); slices.Max(counts)-slices.Min(counts) > 1 {
		w.fatalf("the idle cluster has uneven numbers of primary roles: %v", roles)
	}
}
