package matrix

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// failures are events that no operator has planned.
var failures = []event{
	{name: "kill-follower", shortSize: 3, needs: []requirement{severalNodes}, play: killed(aFollower)},
	{name: "kill-leader", shortSize: 3, needs: []requirement{severalNodes}, play: killed(theLeader)},
	{name: "kill-two-of-five", shortSize: 5, needs: []requirement{fiveNodes}, play: killed(twoReplicas)},
	{name: "kill-zone", shortSize: 5, needs: []requirement{threeZones}, play: inZones(killed(aZone))},
	{name: "hang-follower", shortSize: 2, needs: []requirement{severalNodes}, play: hung(aFollower)},
	{name: "hang-leader", shortSize: 3, needs: []requirement{severalNodes}, play: hung(theLeader)},
	{name: "hang-two-of-five", shortSize: 5, needs: []requirement{fiveNodes}, play: hung(twoReplicas)},
	{name: "hang-zone", shortSize: 3, needs: []requirement{threeZones}, play: inZones(hung(aZone))},
	{name: "two-short-outages", shortSize: 3, needs: []requirement{spareVote}, play: twoShortOutages},
	{name: "cut-between-followers", shortSize: 5, needs: []requirement{twoFollowers}, play: cutBetweenFollowers},
	{name: "lost-quorum", shortSize: 3, needs: []requirement{severalNodes}, play: lostQuorum},
	{name: "overdue-shutdown", shortSize: 3, needs: []requirement{severalNodes}, play: overdueShutdown},
	{name: "power-failure", shortSize: 3, play: powerFailure},
	{name: "forgetful-disk", shortSize: 3, needs: []requirement{dataOnDisk, severalNodes}, play: forgetfulDisk},
	{name: "restored-disk", shortSize: 3, needs: []requirement{dataOnDisk, severalNodes}, play: restoredDisk},
	{name: "forgetful-log", shortSize: 3, needs: []requirement{machines, severalNodes}, play: forgetfulLog},
	{name: "forgetful-machine", shortSize: 3, needs: []requirement{machines, severalNodes}, play: forgetfulMachine},
	{name: "last-state-unsynced", shortSize: 3, needs: []requirement{machines, allOnAll}, play: lastStateUnsynced},
	{name: "older-than-learner", shortSize: 3, needs: []requirement{dataOnDisk, threeNodes}, play: olderThanLearner},
	{name: "slow-node", shortSize: 3, needs: []requirement{severalNodes}, play: slowNode},
	{name: "distant-node", shortSize: 3, needs: []requirement{severalNodes}, play: distantNode},
}

var (
	threeZones   = nodes(3, 5, "a zone is at least half of the cluster, which is the event lost-quorum")
	twoFollowers = nodes(3, 5, "there are no two followers")
)

// victims chooses the nodes that fail.
type victims func(*world) []int

func aFollower(w *world) []int { return w.followers()[:1] }

func theLeader(w *world) []int { return []int{w.leader()} }

// twoReplicas returns two nodes that share a partition, which then has a single replica left.
func twoReplicas(w *world) []int { return w.replicasOfAPartition()[:2] }

// aZone returns the nodes of the first zone, which is one of the largest.
func aZone(w *world) []int {
	return slices.DeleteFunc(w.cluster.Running(), func(i int) bool { return w.zones[i] != "zone-0" })
}

// replicasOfAPartition returns the nodes of a random partition, with the primary first.
func (w *world) replicasOfAPartition() []int {
	partitions := w.topology().Partitions
	p := partitions[w.random.IntN(len(partitions))]
	nodes := []int{nodeNumber(p.Primary)}
	for _, r := range p.Replicas {
		if r.Node != p.Primary {
			nodes = append(nodes, nodeNumber(r.Node))
		}
	}
	return nodes
}

func killed(choose victims) func(*world) {
	return func(w *world) {
		nodes := choose(w)
		w.beginResponses()
		checkBystanders := w.watchBystanders(nodes)
		w.kill(nodes...)
		w.expectFailover(nodes...)
		checkBystanders()
		w.start(nodes...)
	}
}

func hung(choose victims) func(*world) {
	return func(w *world) {
		nodes := choose(w)
		w.beginResponses()
		checkBystanders := w.watchBystanders(nodes)
		isPair := len(w.voters()) == 2 // Neither of two voters can replace the other, so their work continues.
		w.hang(nodes...)
		if !isPair {
			w.expectWorkEnds(nodes...)
		}
		w.expectFailover(nodes...)
		checkBystanders()
		w.resume()
	}
}

// expectFailover checks that the cluster continues without the nodes, or reports that it has no quorum.
func (w *world) expectFailover(nodes ...int) {
	w.t.Helper()
	w.expectServiceIfQuorum()
	if w.hasQuorum() {
		for _, i := range nodes {
			w.awaitDown(i)
		}
	}
}

// expectDelay waits for d, and checks that one node gets no answer from another in that time.
func (w *world) expectDelay(from, to int, d time.Duration) {
	w.t.Helper()
	ctx := w.within(d)
	_, err := w.cluster.Node(from).Streams().Dial(ctx, nodeID(to), "unknown")
	w.expect(ctx.Err() != nil, "%s needs %v to reach %s: %v", nodeID(from), d, nodeID(to), err)
}

// inZones deploys the nodes with zones before an event, and without them afterwards.
func inZones(play func(*world)) func(*world) {
	return func(w *world) {
		for n, i := range w.cluster.Running() {
			w.zones[i] = fmt.Sprint("zone-", n%zoneCount)
		}
		w.restartInTurn(w.cluster.Running()...)
		w.settle()
		for i, zone := range w.zones {
			w.expect(w.topology().Node(nodeID(i)).Zone == zone, "%s is in %s", nodeID(i), zone)
		}
		play(w)
		clear(w.zones)
		// After a short hang, a node is ready before it knows of its failover, which its Shutdown would report.
		w.await("all nodes are up to date", settleLimit, func() error { return w.checkUpToDate(w.topology()) })
		w.restartInTurn(w.cluster.Running()...)
	}
}

// cutBetweenFollowers separates two nodes that both still reach the leader, so that neither is marked as down.
// On five nodes they may share no partition, so that no replica misses a write, and only the caller sees the cut.
func cutBetweenFollowers(w *world) {
	followers := w.followers()
	w.begin("cut the link between %v", followers[:2])
	w.cut(followers[0], followers[1])
	w.hung[followers[0]], w.hung[followers[1]] = true, true // A call through one of them may need the other.
	w.expectDelay(followers[0], followers[1], time.Second)
	w.pass(9 * time.Second)
	w.expectService()
	w.resume()
}

// twoShortOutages cuts off two replicas of a partition, one after the other. The first is still copying when the second
// fails, so the partition refuses writes. The second thus misses none, and its return must suffice.
func twoShortOutages(w *world) {
	w.copies.areSlow.Store(w.feature.padding == 0)
	for n, i := range twoReplicas(w) {
		w.hang(i)
		w.awaitDown(i)
		if n == 1 && w.feature.hasOwnStore() { // Tables catch up from the log, which is too fast.
			hasOneLeft := func(p *clusterkit.Partition) bool { return p.InSync() == 1 }
			w.expect(slices.ContainsFunc(w.topology().Partitions, hasOneLeft), "a partition lacks its minimum")
		}
		w.pass(time.Second)
		w.resume()
		w.expectService()
		w.await("all nodes are up to date", settleLimit, func() error { return w.checkUpToDate(w.topology()) })
	}
}

// lostQuorum kills the leader and enough followers. After some calls have failed, the followers return. They are
// enough for a quorum, and for the election of a partition whose replicas were all killed. On two nodes, only the
// leader is killed, so it returns.
func lostQuorum(w *world) {
	nodes := append(w.followers()[:(w.size-1)/2], w.leader())
	survives := func(r clusterkit.Replica) bool { return !slices.Contains(nodes, nodeNumber(r.Node)) }
	losesAllReplicas := func(p *clusterkit.Partition) bool { return !slices.ContainsFunc(p.Replicas, survives) }
	losesData := w.feature.isVolatile() && slices.ContainsFunc(w.topology().Partitions, losesAllReplicas)
	w.kill(nodes...)
	began := time.Now()
	survivors := w.cluster.Running()
	if len(w.voters()) > 2 && !w.hasQuorum() {
		w.expectWorkEnds(survivors...)
	}
	w.expectServiceIfQuorum()
	w.pass(5 * time.Second)
	returning := nodes[:max(1, len(nodes)-1)]
	w.start(returning...)
	startTheRest := func() { w.start(except(nodes, w.cluster.Running()...)...) }
	if losesData && slices.Contains(returning, w.leader()) {
		// This leader has not seen the crash. The last node may only be cut off, with the data in its memory.
		startTheRest()
	}
	w.expectService()
	w.expectReportedOutage(survivors, began)
	startTheRest()
}

func powerFailure(w *world) {
	if w.feature.hasMachines {
		w.trimLogs() // Each replica then depends on its own checkpoint, and not on the snapshot that it has copied.
	}
	all, before := w.cluster.Running(), w.topology()
	w.kill(all...)
	w.pass(10 * time.Second)
	w.start(all...)
	w.expectService()
	for i, p := range w.topology().Partitions {
		w.expect(p.Epoch > before.Partitions[i].Epoch, "%s has a new epoch", p.ID)
	}
}

// forgetfulDisk is a power failure after which one disk lacks writes that it had confirmed. That replica still
// counts as in sync. If the quorum allows, the former primary returns last, so the election has to choose.
func forgetfulDisk(w *world) { forgetAfterPowerFailure(w, w.feature.dataDirs...) }

// forgetfulLog leaves the states of the machines ahead of their logs.
func forgetfulLog(w *world) { forgetAfterPowerFailure(w, tablesDir) }

// forgetfulMachine leaves the states of the machines behind the start of their logs.
func forgetfulMachine(w *world) { forgetAfterPowerFailure(w, machinesDir) }

func forgetAfterPowerFailure(w *world, dirs ...string) {
	replicas := w.replicasOfAPartition()
	primary, forgetful := replicas[0], replicas[1]
	forget := w.snapshot(forgetful, dirs...)
	for range 3 {
		w.expectService()
	}
	w.pass(time.Second)
	all := w.cluster.Running()
	w.kill(all...)
	forget()
	w.log.take()
	if w.size > 2 {
		w.start(except(all, primary)...)
		w.expectService()
		w.start(primary)
	} else {
		w.start(all...)
	}
	w.settle()

	namesTheDisk := func(line string) bool {
		return strings.Contains(line, "acknowledged") && strings.Contains(line, "node="+nodeID(forgetful))
	}
	if w.feature.hasTables && !slices.ContainsFunc(w.log.take(), namesTheDisk) {
		w.fatalf("no warning says that %s has lost acknowledged entries", nodeID(forgetful))
	}
}

// restoredDisk replaces the data of a node with an older dump after a clean stop. The rest of its DataDir stays, and
// says that the data is complete.
func restoredDisk(w *world) {
	node := w.replicasOfAPartition()[0]
	restore := w.snapshot(node, w.feature.dataDirs...)
	w.expectService() // The dump lacks these writes.
	w.stop(node)
	restore()
	w.start(node)
}

var threeNodes = nodes(3, 3, "the stale replica is replaced, or no third one exists")

// olderThanLearner is a power failure after which a stale replica and an in-sync one with an even older disk return
// first. They have a quorum, but must wait for the third, which alone has the last writes.
func olderThanLearner(w *world) {
	replicas := w.replicasOfAPartition()
	complete, forgetful, stale := replicas[0], replicas[1], replicas[2]
	forget := w.snapshot(forgetful, w.feature.dataDirs...)
	for range 3 {
		w.expectService()
	}
	if w.feature.hasBackend {
		w.pass(time.Second) // A dump from the last half second passes for the database, as store.Bookmarker says.
	}
	w.kill(stale)
	w.expectService()
	w.kill(complete, forgetful)
	forget()
	w.start(stale, forgetful)
	w.pass(10 * time.Second)
	w.expect(w.primaryCounts()[""] > 0, "a partition waits for %s", nodeID(complete))
	w.start(complete)
}

var allOnAll = nodes(2, defaultReplicationFactor, "no two nodes have a replica of every partition")

// lastStateUnsynced is a power failure that only one node's machines survive, and those have been unable to sync for a
// while. The others have synced, but the logs must still have all that this node needs.
func lastStateUnsynced(w *world) {
	all, survivor := w.cluster.Running(), w.anyNode()
	w.load.interval.Store(int64(busyInterval))
	w.begin("the machines of %s cannot sync", nodeID(survivor))
	w.machines(survivor).isStalled.Store(true)
	w.pass(3 * time.Second) // After 5 s they would count as hanging, and leave the in-sync sets.
	w.load.interval.Store(int64(usualInterval))
	w.expect(w.machines(survivor).hasStalled.Load(), "a machine has tried to sync")
	w.kill(all...)
	for _, i := range except(all, survivor) {
		w.must("delete the states", os.RemoveAll(filepath.Join(w.cluster.DataDir(i), machinesDir)))
	}
	w.start(all...)
	w.expectService()
}

// busyInterval is the time between calls that keeps a slow follower behind in all partitions.
const busyInterval = 25 * time.Millisecond

// slowNode delays one follower for 6 % of the time, as long pauses of a garbage collector would.
func slowNode(w *world) {
	const pause, period = 120 * time.Millisecond, 2 * time.Second
	slow, leader := aFollower(w)[0], w.leader()
	w.load.interval.Store(int64(2 * busyInterval))
	w.begin("%s pauses for %v every %v", nodeID(slow), pause, period)
	for range 4 {
		w.delay(slow, pause)
		w.expectDelay(leader, slow, pause)
		w.cluster.Heal()
		w.states.heal()
		time.Sleep(period - pause)
	}
	w.load.interval.Store(int64(usualInterval))
	w.excuseInterruptedRequests(pause)
	w.expectNoFailedCall()
}

// distantNode puts one follower 80 ms away. The operator's work must still finish: a verification, a split,
// and the replacement of a near node.
func distantNode(w *world) {
	if w.feature.hasOwnStore() && w.size == defaultReplicationFactor {
		// By default the distant store would be out. No other node could replace it, so the drain would wait for it.
		w.deploySlowStoreThreshold(time.Second)
		defer w.deploySlowStoreThreshold(0)
	}
	distant := aFollower(w)[0]
	near := except(w.cluster.Running(), distant)[0]
	w.load.interval.Store(int64(busyInterval))
	w.begin("%s is 80 ms away", nodeID(distant))
	const delay = 80 * time.Millisecond
	w.delay(distant, delay)
	w.expectDelay(near, distant, delay)
	w.pass(4 * time.Second)
	w.excuseInterruptedRequests(delay) // The lease has grown since, so no later call may fail.
	if w.feature.hasTables || w.feature.hasMachines {
		verifyTables(w)
		// A recordStore would abort the split: its writes wait more than 150 ms for that node.
		w.splitAfterMoves()
	}
	w.add(1)
	w.drain(near)
	w.load.interval.Store(int64(usualInterval))
	w.resume()
	w.leave(near)
	w.expectNoFailedCall()
}

func (w *world) deploySlowStoreThreshold(threshold time.Duration) {
	w.t.Helper()
	w.slowStoreThreshold = threshold
	rollingRestart(w)
	w.settle()
}
