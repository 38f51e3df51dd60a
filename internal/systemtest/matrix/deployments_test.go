package matrix

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
)

// deployments are planned changes that an orchestrator makes. It knows only GET /ready and Shutdown.
var deployments = []event{
	{name: "rolling-restart", shortSize: 3, play: rollingRestart},
	{name: "kept-alive-clients", shortSize: 3, needs: []requirement{severalNodes}, play: keptAliveClients},
	{name: "surge", shortSize: 1, play: surge},
	{name: "rolling-update", shortSize: 3, needs: []requirement{severalNodes}, play: rollingUpdate},
	{name: "blue-green", shortSize: 2, play: blueGreen},
	{name: "stop-copies", shortSize: 3, play: stopCopies},
	{name: "scale-out", shortSize: 2, play: scaleOut},
	{name: "kill-new-primary", shortSize: 3, needs: []requirement{spareVote}, play: killNewPrimary},
	{name: "web-pods", shortSize: 2, play: webPodsComeAndGo},
	{name: "most-stop-together", shortSize: 5, needs: []requirement{aMinority}, play: mostStopTogether},
	{name: "all-stop-together", shortSize: 3, play: allStopTogether},
	{name: "all-stop-apart", shortSize: 3, play: allStopApart},
	{name: "all-stop-in-turn", shortSize: 5, needs: []requirement{severalNodes}, play: allStopInTurn},
	{name: "canary-declares-more", shortSize: 3, play: canary(largerRelease)},
	{name: "canary-declares-less", shortSize: 2, needs: []requirement{lessToDeclare}, play: canary(smallerRelease)},
}

var aMinority = nodes(3, 5, "most nodes are all nodes, which is the event all-stop-together")

func lessToDeclare(f feature, _ int) string {
	if !f.isStore() && !f.hasCache && !f.hasStates {
		return "the calls need all that the feature declares"
	}
	return ""
}

// restartInTurn restarts each node when the previous one is ready again.
func (w *world) restartInTurn(nodes ...int) {
	w.t.Helper()
	for _, i := range nodes {
		before := w.topology().Node(nodeID(i))
		w.stop(i)
		w.start(i)
		w.awaitReady(i)
		after := w.topology().Node(nodeID(i))
		w.expect(after.UUID == before.UUID && after.Incarnation > before.Incarnation, "%s has restarted", after.ID)
	}
}

func rollingRestart(w *world) { w.restartInTurn(w.cluster.Running()...) }

// add starts nodes with new names, and waits until they are ready.
func (w *world) add(count int) (added []int) {
	w.t.Helper()
	added = w.newNodes(count)
	w.start(added...)
	w.awaitReady(added...)
	return added
}

// surge replaces one node at a time with a node of a new name. It replaces a single node three times, so that the
// cluster has more records than replicas.
func surge(w *world) {
	var replaced []int
	for range max(w.size, defaultReplicationFactor) {
		old := w.cluster.Running()[0]
		w.add(1)
		w.stop(old)
		replaced = append(replaced, old)
	}
	w.retire(replaced)
	w.expectSlowCopy()
}

// deployWithdraw restarts all nodes, so that they keep running for 4 s after their next SIGTERM.
func (w *world) deployWithdraw() {
	w.copies.areSlow.Store(false)
	w.withdraw = 4 * time.Second
	rollingRestart(w)
	w.settle()
	w.withdraw = 0
	w.copies.areSlow.Store(true)
}

// rollingUpdate is the surge of a Kubernetes Deployment, which starts the next pod while the previous one terminates.
func rollingUpdate(w *world) {
	w.deployWithdraw()
	replaced := w.cluster.Running()
	var stops []func()
	w.add(1)
	for _, old := range replaced[1:] {
		stops = append(stops, w.terminate(old))
		added := w.newNodes(1)
		w.start(added...)
		w.expect(slices.Contains(w.cluster.Running(), old), "%s is still terminating", nodeID(old))
		w.awaitReady(added...)
	}
	for _, wait := range append(stops, w.terminate(replaced[0])) {
		wait()
	}
	w.retire(replaced)
	w.expectSlowCopy()
}

// blueGreen starts a second set of nodes, drains the old ones as the manual says, and stops them together.
func blueGreen(w *world) {
	blue := w.cluster.Running()
	w.add(w.size)
	for _, i := range blue {
		w.drain(i)
	}
	w.stop(blue...)
	w.retire(blue)
	w.expectSlowCopy()
}

// stopCopies is a blue/green deployment without the drain. Shutdown must then make the copies, so they are fast.
// The logs of machines still arrive long before their states, and the old nodes must not mistake a replica that
// has only the log for a complete one.
func stopCopies(w *world) {
	w.copies.areSlow.Store(false)
	blue := w.cluster.Running()
	if w.feature.hasMachines {
		for _, i := range blue {
			// Each copy costs the old nodes a second save, for its comparison. All must fit into gracePeriod.
			w.machines(i).saveTime.Store(int64(500 * time.Millisecond))
		}
	}
	resume := w.pauseRebalancing() // Otherwise the planner would also copy for the sake of the new nodes.
	w.add(w.size)
	w.stop(blue...)
	w.archiver.readdress()
	resume()
	w.retire(blue)
}

// retire waits until the cluster has replaced nodes that will never return. A cluster with fewer nodes than
// replicas keeps waiting for them, so its operator removes them.
func (w *world) retire(nodes []int) {
	for _, i := range nodes {
		w.ledger.release(i) // The orchestrator deletes its disk.
	}
	w.expectService()
	w.pass(time.Hour)
	if w.size < defaultReplicationFactor {
		for _, i := range nodes {
			w.removeByForce(i)
		}
	}
}

// scaleOut adds two nodes. They leave again, so that the next event has the same cluster size.
func scaleOut(w *world) {
	added := w.add(2)
	w.settle()
	for _, i := range added {
		w.expect(w.replicaCount(i) > 0, "%s has replicas", nodeID(i))
	}
	w.expectSlowCopy()
	w.leave(added...)
}

// killNewPrimary kills a new node as soon as it has a primary role, while its other copies are still running.
func killNewPrimary(w *world) {
	added := w.newNodes(1)[0]
	w.start(added)
	w.await("the new node has a role", time.Hour, func() error {
		if counts := w.primaryCounts(); counts[nodeID(added)] == 0 {
			return fmt.Errorf("the roles are %v", counts)
		}
		return nil
	})
	isCopying := func(p *clusterkit.Partition) bool { return p.Move != nil && !p.Move.RoleOnly }
	w.expect(!w.feature.isStore() || slices.ContainsFunc(w.topology().Partitions, isCopying), "copies remain")
	end := w.outage("the new primary is killed")
	w.expectService() // Now it has acknowledged writes of its own.
	w.kill(added)
	w.expectFailover(added)
	w.audit()
	end()
	w.start(added)
	w.settle()
	w.leave(added)
}

// webPodsComeAndGo adds as many nodes that neither own partitions nor vote as the cluster has nodes. They take calls,
// restart in turn, and are killed together.
func webPodsComeAndGo(w *world) {
	added := w.newNodes(w.size)
	for _, i := range added {
		w.webPods[i] = true
	}
	w.start(added...)
	w.awaitReady(added...)
	w.restartInTurn(added...)
	w.expectService()
	for _, i := range added {
		w.expect(w.replicaCount(i) == 0 && !slices.Contains(w.voters(), nodeID(i)), "%s only forwards", nodeID(i))
	}
	w.kill(added...)
	w.expectService()
	for _, i := range added {
		w.removeByForce(i)
	}
}

// mostStopTogether stops a majority, including all replicas of one partition if other nodes remain then.
func mostStopTogether(w *world) {
	w.copies.areSlow.Store(false) // Shutdown makes the copies.
	nodes := w.replicasOfAPartition()[:w.size/2+1]
	defer w.outage("the quorum stops too, unless the nodes have given up their votes")()
	w.stop(nodes...)
	w.expectServiceIfQuorum()
	w.start(nodes...)
}

func allStopTogether(w *world) { restartAll(w, 0) }

// allStopApart stops all nodes as an orchestrator does, whose signals never arrive at the same moment. The first nodes
// hand their partitions to the last one, whose jobs must save before the others have gone.
func allStopApart(w *world) {
	w.savesInJobs = true
	w.deployWithdraw()
	w.savesInJobs = false
	restartAll(w, 100*time.Millisecond)
	if w.feature.hasTables { // Other events need an empty archive.
		w.expectService()
		saved, err := w.tables(w.anyNode()).archive.DeletePrefix(w.within(operationLimit), "partition-")
		w.must("empty the archive", err)
		w.expect(saved > 0, "the jobs have saved")
	}
}

// restartAll stops all nodes with a gap between their signals, and starts them in the opposite order.
func restartAll(w *world, gap time.Duration) {
	const limit = 10 * time.Second
	all := w.cluster.Running()
	defer w.outage("the nodes that start first have no quorum")()
	began := time.Now()
	w.terminateApart(gap, all...)()
	if elapsed := time.Since(began); elapsed > limit {
		w.fatalf("the nodes took %v to stop although none remained, want at most %v", elapsed, limit)
	}
	slices.Reverse(all)
	w.startInTurn(all...)
	if w.feature.hasOwnStore() && w.size >= defaultReplicationFactor {
		// Only the elected replica is in sync. It serves reads, but writes need a second one, and so a whole copy.
		e := w.load.entryOf(w.anyNode())
		w.must("read", w.inEachPartition(e, func(key string) error {
			_, err := e.app.(store).has(w.within(recoveryLimit), key)
			return err
		}))
		w.pass(slowCopy)
	}
}

// allStopInTurn starts the nodes again in the order in which they stopped, so the oldest data returns first.
func allStopInTurn(w *world) {
	w.copies.areSlow.Store(false) // Shutdown makes the copies.
	defer w.outage("the nodes that stop last or start first have no quorum")()
	all := append(w.followers(), w.leader())
	for _, i := range all {
		w.stop(i)
		w.pass(2 * time.Second)
	}
	w.startInTurn(all...)
}

// startInTurn starts nodes with pauses that are longer than an election's wait for replicas.
func (w *world) startInTurn(nodes ...int) {
	for _, i := range nodes {
		w.start(i)
		w.pass(3 * time.Second)
	}
}

// canary runs another release on one node for a while, and rolls it back.
func canary(r release) func(*world) {
	return func(w *world) {
		node := w.anyNode()
		declarations := func() string {
			n := attach.Of(w.cluster.Node(node)).Topology().Node(nodeID(node))
			return fmt.Sprint(n.Tables, n.Workloads)
		}
		before := declarations()
		w.deploy(node, r)
		w.settle()
		w.expectService()
		if r == smallerRelease && (w.feature.hasOwnStore() || w.feature.hasMachines || w.feature.hasStates) {
			w.expectRefusedSplit()
		} else if !w.feature.hasCache {
			w.expect(declarations() != before, "%s declares something else", nodeID(node))
		}
		w.deploy(node, usualRelease)
		if r == largerRelease && w.feature.hasMachines {
			w.dropExtra() // A machine that no node declares would prevent a split.
		}
	}
}

func (w *world) deploy(node int, r release) {
	w.t.Helper()
	w.releases[node] = r
	w.restartInTurn(node)
}

// expectRefusedSplit checks that the cluster does not split while a node cannot split its data.
func (w *world) expectRefusedSplit() {
	w.begin("operator: split")
	err := w.admin().SplitPartitions(w.within(operationLimit), 2*len(w.topology().Partitions))
	if !errors.Is(err, clusterkit.ErrConflict) {
		w.fatalf("a split that one node cannot follow returned %v, want ErrConflict", err)
	}
}
