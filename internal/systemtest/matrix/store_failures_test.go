package matrix

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/topology"
)

// storeFailures are events in which the store fails, but its node does not.
var storeFailures = []event{
	{name: "store-down", shortSize: 3, needs: []requirement{ownStore}, play: storeDown},
	{name: "store-down-unreported", shortSize: 3, needs: []requirement{ownStore, allOnAll}, play: storeDownUnreported},
	{name: "replica-stores-down", shortSize: 3, needs: []requirement{ownStore, severalNodes}, play: replicaStoresDown},
	{name: "store-cannot-dial", shortSize: 3, needs: []requirement{ownStore, severalNodes}, play: storeCannotDial},
	{name: "all-stores-down", shortSize: 3, needs: []requirement{ownStore, severalNodes}, play: allStoresDown},
	{name: "store-restarts-empty", shortSize: 3, needs: []requirement{ownStore}, play: storeRestartsEmpty},
	{name: "store-stays-down", shortSize: 5, needs: []requirement{ownStore, spareNode}, play: storeStaysDown},
	{name: "next-store-down", shortSize: 3, needs: []requirement{ownStore, onlyThree}, play: nextStoreDown},
	{name: "stores-pause-in-turn", shortSize: 3, needs: []requirement{ownStore, spareVote}, play: storesPauseInTurn},
	{
		name: "store-blocked", shortSize: 3, needs: []requirement{ownStore, severalNodes, shortWaits},
		play: storeLate(time.Hour),
	},
	{name: "store-slow", shortSize: 3, needs: []requirement{ownStore, thirdStore}, play: storeLate(slowStore)},
	{name: "sole-accuser", shortSize: 3, needs: []requirement{ownStore, thirdStore}, play: soleAccuser},
	{name: "late-write", shortSize: 3, needs: []requirement{ownStore, spareVote}, play: lateWrite},
	{name: "one-write-missed", shortSize: 3, needs: []requirement{ownStore, severalNodes}, play: oneWriteMissed},
}

var (
	spareNode  = nodes(defaultReplicationFactor+1, 5, "no other node can take a replica")
	onlyThree  = nodes(3, 3, "the roles do not gather on exactly two nodes")
	thirdStore = nodes(3, 5, "no third replica shows which of two stores is at fault")
)

func ownStore(f feature, _ int) string {
	if !f.hasOwnStore() {
		return "the feature has no store apart from its node"
	}
	return ""
}

func shortWaits(f feature, size int) string {
	if size == 2 && f.replicaLimit() >= callLimit {
		return "no other follower shows that this one is late, so each write waits for it as long as a call may last"
	}
	return ""
}

// probeInterval is how long a program takes to notice that its store has stopped or returned.
const probeInterval = time.Second

// setStores stops or starts stores, which their programs then report, as docs/own-protocol.md says. Package store does
// that itself.
func (w *world) setStores(state clusterkit.Impairment, nodes ...int) {
	w.t.Helper()
	w.begin("the stores of %v have the impairment %q", nodes, state)
	for _, i := range nodes {
		w.recordStore(i).isDown.Store(state == clusterkit.ImpairmentStoreDown)
	}
	time.Sleep(probeInterval)
	for _, i := range nodes {
		if w.feature.hasHooks {
			w.must("ReportImpairment", w.cluster.Node(i).ReportImpairment(w.within(operationLimit), state))
		} else {
			reported := w.topology().Node(nodeID(i)).Impairment
			w.expect(reported == state, "%s reports the state of its store: it says %q", nodeID(i), reported)
		}
	}
}

// storeDown lasts longer than HealAfter. The store then returns with its data.
func storeDown(w *world) {
	node := w.replicasOfAPartition()[0]
	w.setStores(clusterkit.ImpairmentStoreDown, node)
	if w.size > 1 {
		w.expectService()
	}
	w.pass(90 * time.Second)
	w.setStores(clusterkit.ImpairmentNone, node)
	w.expectService()
}

// storeDownUnreported has a program without a probe, or one that the store fools. The other primaries notice that the
// node misses their writes.
func storeDownUnreported(w *world) {
	w.awaitPrimariesEverywhere()
	stopStoreUnreported(w)
}

// awaitPrimariesEverywhere outlasts a suspension from an earlier event of a sequence. A node that leads nothing cannot
// confirm that a store misses writes.
func (w *world) awaitPrimariesEverywhere() {
	w.t.Helper()
	w.await("every node leads a partition", settleLimit, func() error {
		primaries := make(map[string]bool)
		for _, p := range w.topology().Partitions {
			primaries[p.Primary] = true
		}
		if len(primaries) < w.size {
			return errors.New("a node leads nothing")
		}
		return nil
	})
}

func stopStoreUnreported(w *world) {
	// After an earlier suspension, one node may still lead everything. No other primary could then notice its store.
	w.await("the primary roles are spread", settleLimit, func() error {
		partitions := w.topology().Partitions
		for _, p := range partitions {
			if p.Primary != partitions[0].Primary {
				return w.checkSettled()
			}
		}
		return errors.New("one node leads all partitions")
	})
	node := w.replicasOfAPartition()[0]
	w.begin("the store of %s stops", nodeID(node))
	w.recordStore(node).foolsProbe.Store(true)
	defer w.recordStore(node).foolsProbe.Store(false)
	w.recordStore(node).isDown.Store(true)
	w.expectService()
	w.pass(30 * time.Second)
	w.expectService()
	w.setStores(clusterkit.ImpairmentNone, node)
}

// nextStoreDown stops a store while another node still lacks its roles. The word of the only other primary is not
// enough for a suspension, so the roles must spread first.
func nextStoreDown(w *world) {
	w.awaitPrimariesEverywhere()
	storeDown(w)
	stopStoreUnreported(w)
}

// storeStaysDown has no writes to miss, so only the report tells the cluster that the replicas are useless.
func storeStaysDown(w *world) {
	node := w.replicasOfAPartition()[0]
	w.load.interval.Store(int64(aMinute))
	w.setStores(clusterkit.ImpairmentStoreDown, node)
	w.pass(aMinute / 2)
	w.expect(w.replicaCount(node) > 0, "%s keeps its replicas until HealAfter", nodeID(node))
	w.load.interval.Store(int64(usualInterval))
	w.await("other nodes have replaced the store", aMinute/2+recoveryLimit, func() error {
		return w.checkInSyncWithout(defaultReplicationFactor, node)
	})
	w.expectService()
	w.kill(node)
	w.wipe(node)
	w.start(node)
}

// checkInSyncWithout returns nil if each partition has at least want in-sync replicas, apart from the given nodes.
func (w *world) checkInSyncWithout(want int, omitted ...int) error {
	for _, p := range w.topology().Partitions {
		var inSync []int
		for _, r := range p.Replicas {
			if r.State == clusterkit.ReplicaInSync {
				inSync = append(inSync, nodeNumber(r.Node))
			}
		}
		if len(except(inSync, omitted...)) < want {
			return fmt.Errorf("%s is in sync only on the nodes %v", p.ID, inSync)
		}
	}
	return nil
}

// passWithSuccessors lets time pass, and checks that each primary always has an in-sync follower.
func (w *world) passWithSuccessors(d time.Duration) {
	w.t.Helper()
	for range d / pollInterval {
		time.Sleep(pollInterval)
		w.must("each primary keeps a successor", w.checkInSyncWithout(2))
	}
}

// replicaStoresDown leaves a partition with only the store of its primary. On two nodes, that store continues alone.
// On five, the partition heals immediately. On three, it serves only reads, and keeps its successor.
func replicaStoresDown(w *world) {
	nodes := w.replicasOfAPartition()
	w.setStores(clusterkit.ImpairmentStoreDown, nodes[1:]...)
	if w.size == defaultReplicationFactor {
		w.passWithSuccessors(recoveryLimit)
		s, key := w.recordStore(nodes[0]), w.load.newKey()
		_, err := s.handle(w.within(callLimit), request{Op: "write", Key: key})
		w.expect(errors.Is(err, clusterkit.ErrUnavailable), "Write refuses: %v", err)
		found, err := s.has(w.within(callLimit), key)
		w.expect(err == nil && !found, "a read shows that the refused write had no effect: %v", err)
	} else {
		w.expectService()
	}
	w.setStores(clusterkit.ImpairmentNone, nodes[1:]...)
	w.expectService()
}

// storesPauseInTurn lets each store miss writes, and then crashes the node on which most roles have gathered.
func storesPauseInTurn(w *world) {
	pause := w.feature.replicaLimit() + 2*time.Second
	w.load.interval.Store(int64(2 * busyInterval))
	w.pass(usualInterval)
	w.copies.areSlow.Store(true) // No replica is back in sync before the next store pauses.
	for _, i := range w.replicasOfAPartition() {
		w.begin("the store of %s pauses for %v", nodeID(i), pause)
		w.recordStore(i).latency.Store(int64(pause))
		w.pass(pause)
		w.recordStore(i).latency.Store(0)
	}
	w.load.interval.Store(int64(usualInterval))
	w.expect(w.checkInSyncWithout(defaultReplicationFactor) != nil, "a replica has missed a write")
	roles := w.primaryCounts()
	busiest := slices.MaxFunc(w.cluster.Running(), func(a, b int) int { return roles[nodeID(a)] - roles[nodeID(b)] })
	w.kill(busiest)
	w.awaitDown(busiest)
	w.must("no partition is offline", w.checkInSyncWithout(1, busiest))
	w.copies.areSlow.Store(false)
	w.expectService()
	w.start(busiest)
}

// slowStore is a delay that fails no write, because it is below replicaLimit.
const slowStore = 600 * time.Millisecond

// storeLate delays the requests of other stores to one whose own probe passes, and whose copies succeed.
func storeLate(delay time.Duration) func(*world) {
	return func(w *world) {
		node := w.replicasOfAPartition()[1]
		w.begin("the store of %s responds after %v", nodeID(node), delay)
		w.recordStore(node).latency.Store(int64(delay))
		waited, _ := w.countWaitingWrites(10 * time.Second)
		w.expect(waited > 0, "the first writes wait")
		waited, total := w.countWaitingWrites(50 * time.Second)
		percent := int64(1)
		if w.size == 2 { // No other follower shows that this one is late, so each probe takes the whole replicaLimit.
			percent = 2
		}
		w.expect(100*waited < percent*total, "under %d %% of the writes wait: %d of %d do", percent, waited, total)
		w.expectNoFailedCall()
		w.begin("the store of %s recovers", nodeID(node))
		w.recordStore(node).latency.Store(0)
		w.await("all replicas are back in sync", aMinute, func() error {
			return w.checkInSyncWithout(min(w.size, defaultReplicationFactor))
		})
		if w.size >= defaultReplicationFactor { // A smaller cluster is never healthy.
			w.awaitRecovery(node)
		}
	}
}

// countWaitingWrites makes 20 writes a second, and counts those that fail or last until the next one begins.
func (w *world) countWaitingWrites(d time.Duration) (waited, total int64) {
	w.t.Helper()
	const interval = 50 * time.Millisecond
	var late atomic.Int64
	var writes sync.WaitGroup
	total = int64(d / interval)
	for range total {
		e, began := w.load.entryOf(w.anyNode()), time.Now()
		writes.Go(func() {
			if w.load.call(e, w.load.newKey()) != nil || time.Since(began) >= interval {
				late.Add(1)
			}
		})
		time.Sleep(interval)
	}
	writes.Wait()
	w.logf("%d of %d writes have waited", late.Load(), total)
	return late.Load(), total
}

// firewallPrimary keeps the store of a primary from sending writes, although its followers can still fetch copies.
// Service must return: on two nodes the primary continues alone, and otherwise its followers take over.
func (w *world) firewallPrimary() (node int) {
	w.t.Helper()
	node = w.replicasOfAPartition()[0]
	w.begin("the store of %s accepts connections, but cannot open any", nodeID(node))
	w.recordStore(node).cannotDial.Store(true)
	w.expectService()
	return node
}

// storeCannotDial lasts long enough for a trial of the suspended node.
func storeCannotDial(w *world) {
	node := w.firewallPrimary()
	w.pass(90 * time.Second) // The load checks the health after each failed call.
	w.expectService()
	w.recordStore(node).cannotDial.Store(false)
	w.expectService()
}

// soleAccuser restarts a sound node while a firewalled one reports that all its followers miss writes. With fewer
// primaries to contradict it, the accuser must still not gather the roles.
func soleAccuser(w *world) {
	accuser := w.firewallPrimary()
	w.restartInTurn(except(w.replicasOfAPartition(), accuser)[0])
	w.expectService()
	w.passWithSuccessors(20 * time.Second)
	w.await("the other nodes have taken over", recoveryLimit, func() error { return w.checkTakeover(accuser) })
	w.recordStore(accuser).cannotDial.Store(false)
	w.awaitRecovery(accuser)
}

// lateWrite keeps a write of a former primary in the network, until its successor has acknowledged a newer value.
func lateWrite(w *world) {
	key := w.load.newKey()
	p, err := w.cluster.Node(w.anyNode()).GetPartition(key)
	w.must("find a partition", err)
	former := nodeNumber(p.Primary)
	w.expectService() // It opens the connections to the followers.
	w.hang(former)
	s := w.recordStore(former)
	_, err = s.handle(w.within(callLimit), request{Op: "write", Key: key, Record: record{Value: "late"}})
	_, isStored := s.get(key)
	w.expect(err != nil && isStored, "the write has begun, and has failed: %v", err)
	w.expectFailover(former)
	w.must("write the key again", w.load.call(w.load.entryOf(w.anyNode()), key))
	w.resume()
}

// oneWriteMissed makes a follower fail one write of a partition, and store those that are in flight behind it.
func oneWriteMissed(w *world) {
	p := w.topology().Partitions[0]
	e := w.load.entryOf(nodeNumber(p.Primary))
	var keys []string
	for len(keys) < burstSize {
		key := w.load.newKey()
		if found, err := e.node.GetPartition(key); err == nil && found.Index == p.Index {
			keys = append(keys, key)
		}
	}
	isFollower := func(r clusterkit.Replica) bool { return r.Node != p.Primary }
	follower, missed := p.Replicas[slices.IndexFunc(p.Replicas, isFollower)].Node, keys[len(keys)/2]
	s := w.recordStore(nodeNumber(follower))
	w.begin("the store of %s refuses %s", follower, missed)
	s.refusedValue.Store(&missed)
	var calls sync.WaitGroup
	for _, key := range keys {
		calls.Go(func() { _ = w.load.call(e, key) }) // It records its own failure.
	}
	calls.Wait()
	value, _ := s.get(missed)
	w.expect(value != missed, "%s has missed the write", follower)
	s.refusedValue.Store(nil)
	w.expectNoFailedCall()
}

func allStoresDown(w *world) {
	w.setStores(clusterkit.ImpairmentStoreDown, w.cluster.Running()...)
	w.pass(30 * time.Second)
	w.setStores(clusterkit.ImpairmentNone, w.cluster.Running()...)
	w.expectService()
}

// storeRestartsEmpty ends with a rolling restart, in which an empty store that still counted as in sync would become
// the source of the others. The program does not use the store until it has reported the loss.
func storeRestartsEmpty(w *world) {
	node := w.replicasOfAPartition()[0]
	s := w.recordStore(node)
	w.begin("the store of %s restarts empty", nodeID(node))
	s.isDown.Store(true)
	for _, p := range w.topology().Partitions {
		s.removePartition(p.Index)
	}
	s.remove(bookmarkKey)
	if w.feature.hasHooks { // Package store misses its bookmark.
		w.must("ReportDataLoss", s.node.ReportDataLoss(w.within(operationLimit)))
	}
	if w.size == 1 {
		w.ledger.destroyAll()
	}
	w.ledger.release(node)
	s.isDown.Store(false)
	if w.size == 1 && !w.feature.isVolatile() {
		w.pass(callLimit)
		offline := s.node.Health().Find(topology.ProblemOffline)
		w.expect(len(offline) > 0, "the partitions wait until an operator accepts the loss")
		w.acceptLoss(offline[0])
	}
	w.expectService()
	rollingRestart(w)
}
