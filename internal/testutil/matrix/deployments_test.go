package matrix

import (
	"errors"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// deployments are planned changes that an orchestrator makes. It knows only GET /ready and Shutdown.
var deployments = []event{
	{name: "rolling-restart", shortSize: 3, play: rollingRestart},
	{name: "surge", shortSize: 3, play: surge},
	{name: "blue-green", shortSize: 3, play: blueGreen},
	{name: "slow-snapshots", shortSize: 3, needs: []requirement{machines}, play: slowSnapshots},
	{name: "scale-out", shortSize: 2, play: scaleOut},
	{name: "web-pods", shortSize: 2, play: webPodsComeAndGo},
	{name: "most-stop-together", shortSize: 5, needs: []requirement{aMinority}, play: mostStopTogether},
	{name: "all-stop-together", shortSize: 3, play: allStopTogether},
	{name: "all-stop-in-turn", shortSize: 5, play: allStopInTurn},
	{name: "canary-declares-more", shortSize: 3, play: canary(largerRelease)},
	{name: "canary-declares-less", shortSize: 2, play: canary(smallerRelease)},
}

var aMinority = nodes(3, 5, "most nodes are all nodes, which is the event all-stop-together")

// restartInTurn restarts each node when the previous one is ready again.
func (w *world) restartInTurn(nodes ...int) {
	w.t.Helper()
	for _, i := range nodes {
		w.stop(i)
		w.start(i)
		w.awaitReady(i)
	}
}

func rollingRestart(w *world) {
	w.restartInTurn(w.cluster.Running()...)
	w.expectNoFailedCall()
}

// surge replaces one node at a time with a node of a new name, like a Kubernetes Deployment.
func surge(w *world) {
	replaced := w.cluster.Running()
	for _, old := range replaced {
		added := w.newNodes(1)
		w.start(added...)
		w.awaitReady(added...)
		w.stop(old)
		w.ledger.release(old) // The orchestrator deletes its disk.
	}
	w.expectService()
	w.expectNoFailedCall()
	w.retire(replaced)
}

// blueGreen starts a second set of nodes, and stops all old ones as soon as the new ones are ready.
func blueGreen(w *world) {
	blue, green := w.cluster.Running(), w.newNodes(w.size)
	w.start(green...)
	w.awaitReady(green...)
	w.stop(blue...)
	for _, i := range blue {
		w.ledger.release(i)
	}
	w.expectService()
	w.retire(blue)
}

// slowSnapshots is a blue/green deployment in which the logs arrive long before the states. The old nodes must not
// mistake a replica that has only the log for a complete one.
func slowSnapshots(w *world) {
	for range 3 {
		w.expectService() // Most logs are trimmed after these calls.
	}
	for _, i := range w.cluster.Running() {
		w.machines(i).saveTime.Store(int64(time.Second))
	}
	blueGreen(w)
}

// retire waits until the cluster has replaced nodes that will never return. A cluster with fewer nodes than
// replicas keeps waiting for them, so its operator removes them.
func (w *world) retire(nodes []int) {
	w.pass(time.Hour)
	if w.size < defaultReplicationFactor {
		for _, i := range nodes {
			w.removeByForce(i)
		}
	}
}

// scaleOut adds two nodes. They leave again, so that the next event has the same cluster size.
func scaleOut(w *world) {
	added := w.newNodes(2)
	w.start(added...)
	w.awaitReady(added...)
	w.settle()
	w.leave(added...)
	w.expectNoFailedCall()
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
	w.expectNoFailedCall()
	w.kill(added...)
	w.expectService()
	for _, i := range added {
		w.removeByForce(i)
	}
}

// mostStopTogether stops a majority, including all replicas of one partition if other nodes remain then.
func mostStopTogether(w *world) {
	nodes := w.replicasOfAPartition()[:w.size/2+1]
	w.stop(nodes...)
	w.expectServiceIfQuorum()
	w.start(nodes...)
}

func allStopTogether(w *world) {
	const limit = 10 * time.Second
	all := w.cluster.Running()
	began := time.Now()
	w.stop(all...)
	if elapsed := time.Since(began); elapsed > limit {
		w.fatalf("the nodes took %v to stop although none remained, want at most %v", elapsed, limit)
	}
	slices.Reverse(all)
	w.startInTurn(all...)
}

// allStopInTurn starts the nodes again in the order in which they stopped, so the oldest data returns first.
func allStopInTurn(w *world) {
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
	w.expectService()
}

// canary runs another release on one node for a while, and rolls it back.
func canary(r release) func(*world) {
	return func(w *world) {
		node := w.anyNode()
		w.deploy(node, r)
		w.settle()
		w.expectService()
		if r == smallerRelease && (w.feature.hasHooks || w.feature.hasMachines) {
			w.expectRefusedSplit()
		}
		w.deploy(node, usualRelease)
		w.expectNoFailedCall()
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
