package matrix

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// recoveryLimit is how long a cluster with a quorum may refuse calls. It is far below HealAfter, so a partition
	// that waits for that timer fails the test.
	recoveryLimit = 15 * time.Second
	// settleLimit is how long the cluster may take to replace and balance replicas. It covers HealAfter, slow
	// copies, and the 90 s for which a node that has failed repeatedly gets no roles.
	settleLimit = 10 * time.Minute
	// operationLimit is how long an operator waits for a command.
	operationLimit = 40 * time.Second
	// reportTolerance is by how much a reported outage may be shorter than the one that a caller saw. The caller's
	// includes the pauses between its attempts.
	reportTolerance = 3 * time.Second
	pollInterval    = 250 * time.Millisecond
)

// await polls check until it returns nil.
func (w *world) await(what string, limit time.Duration, check func() error) {
	w.t.Helper()
	deadline := time.Now().Add(limit)
	for err := check(); err != nil; err = check() {
		if time.Now().After(deadline) {
			w.fatalf("timed out after %v waiting until %s: %v", limit, what, err)
		}
		time.Sleep(pollInterval)
	}
}

// settle waits until every partition has all its replicas on running nodes, and the planner has no more moves.
// Unlike Cluster.WaitHealthy, it gives the cluster no command.
func (w *world) settle() {
	w.t.Helper()
	w.await("the cluster has settled", settleLimit, w.checkSettled)
	w.logf("the cluster has settled")
}

func (w *world) checkSettled() error {
	t := w.topology()
	if err := w.checkUpToDate(t); err != nil {
		return err
	}
	var serving []string
	for _, i := range w.cluster.Running() {
		if t.Node(nodeID(i)).Intent == topology.IntentNone {
			serving = append(serving, nodeID(i))
		}
	}
	want := min(t.Config.ReplicationFactor, len(serving))
	for _, p := range t.Partitions {
		isPending := func(r clusterkit.Replica) bool {
			return r.State != clusterkit.ReplicaInSync || !slices.Contains(serving, r.Node)
		}
		if p.Primary == "" || p.Move != nil || len(p.Replicas) != want || slices.ContainsFunc(p.Replicas, isPending) {
			return fmt.Errorf("%s does not rest on %d in-sync replicas", p.ID, want)
		}
	}
	plan, err := w.admin().Plan(clusterkit.Scenario{})
	if err == nil && len(plan.Moves) > 0 {
		return fmt.Errorf("%d moves remain", len(plan.Moves))
	}
	return err
}

// checkUpToDate returns nil if every running node is ready, has the topology t, and is active in it.
func (w *world) checkUpToDate(t *clusterkit.Topology) error {
	for _, i := range w.cluster.Running() {
		if err := w.checkReady(i); err != nil {
			return err
		}
		if w.cluster.Node(i).Snapshot().Version != t.Version || !t.Active(nodeID(i)) {
			return fmt.Errorf("%s is not active in the newest topology", nodeID(i))
		}
	}
	return nil
}

// checkReady returns nil if GET /ready of a node would succeed.
func (w *world) checkReady(node int) error {
	expired, cancel := context.WithCancel(context.Background())
	cancel()
	if err := w.cluster.Node(node).WaitReady(expired); err != nil {
		return fmt.Errorf("%s is not ready: %w", nodeID(node), err)
	}
	return nil
}

func (w *world) awaitReady(nodes ...int) {
	w.t.Helper()
	for _, i := range nodes {
		w.await("the new processes are ready", settleLimit, func() error { return w.checkReady(i) })
	}
}

// expectService checks that every partition accepts a call within recoveryLimit, through one of the nodes.
func (w *world) expectService() {
	w.t.Helper()
	w.await("all partitions accept calls", recoveryLimit, func() error {
		e := w.load.entryOf(w.anyNode())
		return w.inEachPartition(e, func(key string) error { return w.load.call(e, key) })
	})
	w.logf("all partitions accept calls")
}

// inEachPartition makes concurrent calls, with a new key of each partition.
func (w *world) inEachPartition(e entry, call func(key string) error) error {
	keys := make(map[int]string)
	for len(keys) < max(1, len(e.node.Snapshot().Partitions)) {
		key := w.load.newKey()
		p, err := e.node.GetPartition(key)
		if err != nil {
			return err
		}
		keys[p.Index] = key
	}
	errs := make([]error, len(keys))
	var calls sync.WaitGroup
	for partition, key := range keys {
		calls.Go(func() { errs[partition] = call(key) })
	}
	calls.Wait()
	return errors.Join(errs...)
}

// hasQuorum reports whether most voters are reachable.
func (w *world) hasQuorum() bool {
	w.t.Helper()
	nodes := w.reachable()
	if len(nodes) == 0 {
		return false
	}
	voters := w.voters()
	present := slices.DeleteFunc(nodes, func(i int) bool { return !slices.Contains(voters, nodeID(i)) })
	return 2*len(present) > len(voters)
}

func (w *world) voters() []string {
	w.t.Helper()
	var consensus struct{ Voters []string }
	w.must("list the voters", w.request(w.reachable()[0], http.MethodGet, "/consensus/stats", nil, &consensus))
	return consensus.Voters
}

// expectServiceIfQuorum calls expectService if the cluster has a quorum. Otherwise it lets some calls fail, and
// checks that the nodes report the lost quorum.
func (w *world) expectServiceIfQuorum() {
	w.t.Helper()
	if w.hasQuorum() {
		w.expectService()
		return
	}
	time.Sleep(callLimit + usualInterval)
	for _, i := range w.reachable() {
		health := w.cluster.Node(i).Health()
		if !health.Has(topology.ProblemNoQuorum) || health.Status != clusterkit.Critical {
			w.fatalf("most voters are gone, but %s reports %+v", nodeID(i), health)
		}
	}
}

// expectNoFailedCall checks that no call has failed since the event began.
func (w *world) expectNoFailedCall() {
	w.t.Helper()
	if failures := w.load.failedCalls(); len(failures) > 0 {
		w.fatalf("a planned change has failed %d calls; %s", len(failures), failures[0])
	}
}

// suspensionLine matches the warning that every node logs when a suspension begins.
var suspensionLine = regexp.MustCompile(`level=WARN .* event=suspension .*node=(node-\d+)`)

// expectNoSuspension checks that the cluster has suspended no sound node since the event began. It reads the logs,
// because a suspension may have ended by now.
func (w *world) expectNoSuspension() {
	w.t.Helper()
	for _, line := range w.log.take() {
		if match := suspensionLine.FindStringSubmatch(line); match != nil && !w.unsound[nodeNumber(match[1])] {
			w.fatalf("a planned change has suspended a sound node: %s", line)
		}
	}
}

// outage lets the calls of a planned event fail, and says why that is right. The result waits until all partitions
// accept calls again, and ends that excuse.
func (w *world) outage(reason string) (end func()) {
	w.t.Helper()
	w.logf("calls may fail, because %s", reason)
	w.load.mayFail.Store(true)
	return func() {
		w.t.Helper()
		w.expectService()
		w.load.mayFail.Store(false)
	}
}

// expectSlowCopy checks that the event has not missed its point, because the data took a faster way.
func (w *world) expectSlowCopy() {
	w.t.Helper()
	w.expect(w.copies.wasSlow.Load() || !w.feature.isStore(), "a copy was slow")
}

// excuseInterruptedRequests forgets the calls that have failed so far, if a node's silence has outlasted the lease.
// The leader cannot tell that from a lost host, and the failover ends the requests that run on the node.
func (w *world) excuseInterruptedRequests(silence time.Duration) {
	if w.feature.hasLongRequests && w.minLease != 0 && w.minLease < silence {
		w.load.forgetFailedCalls()
	}
}

// expectReportedOutage checks GET /failovers on nodes that have witnessed an outage from began until now. Each must
// have an entry for it, and no entry may say that the partitions were served much sooner.
func (w *world) expectReportedOutage(witnesses []int, began time.Time) {
	w.t.Helper()
	outage := time.Since(began)
	if w.feature.hasHolders {
		outage -= successorDelay
	}
	for _, i := range witnesses {
		w.await(nodeID(i)+" reports the outage", callLimit, func() error {
			var list struct {
				Failovers []struct {
					Text   string
					At     time.Time
					Served float64 `json:"served_seconds"`
				}
			}
			w.must("list the failovers", w.request(i, http.MethodGet, "/failovers", nil, &list))
			missing := fmt.Errorf("calls failed for %v, but there is no entry", outage)
			for _, f := range list.Failovers {
				if f.At.Before(began) {
					continue // It belongs to an earlier event.
				}
				if f.Served < (outage - reportTolerance).Seconds() {
					return fmt.Errorf("calls failed for %v, but an entry says %q", outage, f.Text)
				}
				missing = nil
			}
			return missing
		})
	}
}

// audit reads every acknowledged write, and judges those that are missing.
func (w *world) audit() {
	w.t.Helper()
	e := w.load.entryOf(w.anyNode())
	w.auditDenials(e)
	keys := w.ledger.keys()
	for _, key := range keys {
		w.must("read "+key, w.load.read(e, key))
	}
	w.must("ask all partitions", w.load.askAll(e))
	v := w.ledger.audit(func(key string) uint64 { return w.reportedLosses(e.node, key) })
	if len(v.destroyed) > 0 {
		w.fatalf("%d of %d acknowledged writes are lost although a node had them, such as %s",
			len(v.destroyed), len(keys), v.destroyed[0])
	}
	if len(v.silent) > 0 {
		w.fatalf("%d of %d acknowledged writes are lost without a report, such as %s",
			len(v.silent), len(keys), v.silent[0])
	}
	w.logf("of %d acknowledged writes, %d were destroyed by the event and reported", len(keys), len(v.accepted))
}

// observe tells the ledger which nodes hold which writes. Each action calls it before it changes anything.
func (w *world) observe() { w.ledger.observe(w.locator()) }

// locator returns a function that tells where the replicas of a key are now.
func (w *world) locator() func(key string) placement {
	var newest *clusterkit.ClusterKit
	var ready []int
	for _, i := range w.cluster.Running() {
		node := w.cluster.Node(i)
		if newest == nil || node.Snapshot().Version > newest.Snapshot().Version {
			newest = node
		}
		// A new process may still count as in sync because of its predecessor, but it is not ready then.
		if w.checkReady(i) == nil {
			ready = append(ready, i)
		}
	}
	return func(key string) (where placement) {
		for i := range w.cluster.Len() {
			if p, err := w.cluster.Node(i).GetPartition(key); err == nil && p.Replica(nodeID(i)) == nil {
				where.released = append(where.released, i)
			}
		}
		for _, i := range ready {
			p, err := newest.GetPartition(key)
			if err != nil || p.Primary == "" {
				break
			}
			if r := p.Replica(nodeID(i)); r != nil && r.State == clusterkit.ReplicaInSync {
				where.inSync = append(where.inSync, i)
			}
		}
		return where
	}
}
