package matrix

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
	"github.com/skshohagmiah/clusterkit/topology"
)

const defaultReplicationFactor = 3

// operations are the commands of operators, and the steps that errors and the manual recommend.
var operations = []event{
	{name: "drain", shortSize: 5, play: drain},
	{name: "remove", shortSize: 3, needs: []requirement{spareVote}, play: remove},
	{
		name: "remove-last-in-sync", shortSize: 3, needs: []requirement{threeReplicas, dataOnDisk},
		play: removeLastInSync,
	},
	{name: "accept-loss", shortSize: 3, needs: []requirement{spareVote}, play: loseOnlyReplica},
	{name: "promote", shortSize: 3, needs: []requirement{spareVote, dataOnDisk}, play: promoteStaleReplica},
	{name: "pin", shortSize: 2, needs: []requirement{severalNodes}, play: pinThroughRestarts},
	{name: "split", shortSize: 3, play: split},
	{name: "replication-factor", shortSize: 3, play: changeReplicationFactor},
	{name: "alter", shortSize: 2, needs: []requirement{tables}, play: alter},
	{name: "drop", shortSize: 3, needs: []requirement{tablesOrMachines}, play: drop},
	{name: "restore", shortSize: 3, needs: []requirement{tables}, play: restore},
	{name: "restore-machine", shortSize: 3, needs: []requirement{machines}, play: restoreMachine},
	// cmd/clusterkit/restore_store_test.go adds faults to this one.
	{name: "restore-store", shortSize: 3, needs: []requirement{packageStore}, play: restoreStore},
}

var threeReplicas = nodes(3, 3, "there are no three replicas, or Shutdown copies them to the other nodes")

func (w *world) drain(node int) {
	w.t.Helper()
	w.operate("drain "+nodeID(node), func() error {
		return w.admin().Drain(w.within(settleLimit), nodeID(node), nil)
	})
	w.expect(w.replicaCount(node) == 0, "%s has no replicas", nodeID(node))
}

func (w *world) awaitDown(node int) {
	w.t.Helper()
	w.await(nodeID(node)+" is marked as down", recoveryLimit, func() error {
		if w.topology().Active(nodeID(node)) {
			return errors.New("it is active")
		}
		return nil
	})
}

func (w *world) awaitRemoval(node int) {
	w.t.Helper()
	w.await(nodeID(node)+" is removed", recoveryLimit, func() error {
		if w.topology().Node(nodeID(node)) != nil {
			return errors.New("it has a record")
		}
		return nil
	})
}

// removeByForce removes a node whose disk is lost. Its record may have expired already.
func (w *world) removeByForce(node int) {
	w.t.Helper()
	w.awaitDown(node)
	w.operate("remove --force "+nodeID(node), func() error {
		err := w.admin().RemoveNode(w.within(operationLimit), nodeID(node), true)
		if errors.Is(err, clusterkit.ErrNotFound) {
			return nil
		}
		return err
	})
	w.awaitRemoval(node)
}

func (w *world) promote(node int) {
	w.t.Helper()
	w.operate("promote "+nodeID(node), func() error {
		return w.admin().PromoteReplica(w.within(operationLimit), nodeID(node))
	})
}

// acceptLoss runs the command that the health of the cluster recommends for offline partitions.
func (w *world) acceptLoss(offline topology.Problem) {
	w.t.Helper()
	w.logf("health: %v", offline)
	firstNodeIn := regexp.MustCompile(`node-\d+`).FindString
	switch {
	case strings.Contains(offline.Advice, "clusterkit remove"):
		w.removeByForce(nodeNumber(firstNodeIn(offline.Message)))
	case firstNodeIn(offline.Advice) != "":
		w.promote(nodeNumber(firstNodeIn(offline.Advice)))
	default:
		w.promote(w.anyNode())
	}
}

func (w *world) pauseRebalancing() (resume func()) {
	w.t.Helper()
	w.operate("pause", func() error { return w.admin().PauseRebalancing(w.within(operationLimit), 0, "") })
	return func() {
		w.operate("resume", func() error { return w.admin().ResumeRebalancing(w.within(operationLimit)) })
	}
}

func (w *world) setReplicationFactor(factor int) {
	w.t.Helper()
	w.operate(fmt.Sprint("settings --replication-factor ", factor), func() error {
		return w.admin().Configure(w.within(operationLimit), clusterkit.Settings{ReplicationFactor: factor})
	})
	w.expect(w.topology().Config.ReplicationFactor == factor, "the replication factor is %d", factor)
	w.settle()
}

// drain replaces a machine: a new node starts, the old one is drained, and then it leaves.
func drain(w *world) {
	old, added := w.anyNode(), w.newNodes(1)
	w.start(added...)
	w.drain(old)
	w.leave(old)
	w.expectSlowCopy()
}

// pinThroughRestarts moves a primary role by hand. The role must be on the same node after a rolling restart.
func pinThroughRestarts(w *world) {
	partition := w.random.IntN(len(w.topology().Partitions))
	p := w.topology().Partitions[partition]
	others := except(w.cluster.Running(), nodeNumber(p.Primary))
	target := nodeID(others[w.random.IntN(len(others))])
	awaitPin := func() {
		w.await(p.ID+" is pinned on "+target, settleLimit, func() error {
			now := w.topology().Partitions[partition]
			if now.Primary != target || now.Replica(target).Pin != clusterkit.PinPrimary {
				return fmt.Errorf("its primary is %q, and its replicas are %+v", now.Primary, now.Replicas)
			}
			return nil
		})
		w.settle()
	}
	w.operate("move "+p.ID+" "+target, func() error {
		return w.admin().MovePartition(w.within(operationLimit), p.ID, "", target)
	})
	awaitPin()
	rollingRestart(w)
	awaitPin()
	w.operate("unpin "+p.ID, func() error { return w.admin().UnpinPartition(w.within(operationLimit), p.ID) })
	w.expect(w.topology().Partitions[partition].Replica(target).Pin != clusterkit.PinPrimary, "the pin is gone")
}

// remove replaces a machine that is permanently lost.
func remove(w *world) {
	lost := w.anyNode()
	endOutage := w.outage("a crash interrupts requests")
	w.kill(lost)
	endOutage()
	w.wipe(lost)
	w.removeByForce(lost)
	w.expectService()
	w.start(w.newNodes(1)...)
}

// removeLastInSync stops the replicas of a partition in turn, and the last one loses its disk. The operator starts
// the others and removes it, as docs/problems.md#offline says. One of them has many more writes than the other.
func removeLastInSync(w *world) {
	replicas := w.replicasOfAPartition()
	// A tie between replicas goes to the lowest ID, so that node gets the oldest data.
	slices.Sort(replicas)
	stale, newer, last := replicas[0], replicas[1], replicas[2]
	w.stop(stale)
	for range 3 {
		w.expectService()
	}
	endOutage := w.outage("a partition loses its in-sync replicas")
	w.stop(newer)
	w.stop(last)
	w.wipe(last)
	w.start(stale, newer)
	w.awaitDown(last)
	w.pass(3 * time.Second)
	if w.feature.hasBackend { // It reports no positions, so an election needs no second replica.
		w.expect(w.primaryCounts()[nodeID(newer)] == len(w.topology().Partitions),
			"%s, which has missed no write, leads all partitions", nodeID(newer))
	} else {
		w.expect(w.primaryCounts()[""] > 0, "a partition waits for %s", nodeID(last))
	}
	w.removeByForce(last)
	endOutage()
	w.start(last)
}

// loseOnlyReplica destroys the only replica of some partitions. They must stay offline until the operator accepts
// the loss, unless the feature keeps no data on disk. The other partitions must lose nothing.
func loseOnlyReplica(w *world) {
	w.setReplicationFactor(1)
	lost := w.replicasOfAPartition()[0]
	endOutage := w.outage("partitions lose their only replica")
	w.kill(lost)
	w.wipe(lost)
	w.awaitDown(lost)
	w.pass(callLimit)
	if len(w.feature.dataDirs) > 0 {
		waiting := w.cluster.Node(w.anyNode()).Health().Find(topology.ProblemOffline)
		if len(waiting) == 0 {
			w.fatalf("no partition waits for the disk of %s", nodeID(lost))
		}
		w.acceptLoss(waiting[0])
	}
	endOutage()
	w.start(lost)
	w.setReplicationFactor(defaultReplicationFactor)
}

// promoteStaleReplica destroys the only in-sync replica of a partition, while the other replica is out of date.
// The operator promotes that one, which must lose only the writes that it never had.
func promoteStaleReplica(w *world) {
	w.setReplicationFactor(2)
	replicas := w.replicasOfAPartition()
	lost, stale := replicas[0], replicas[1]
	resume := w.pauseRebalancing()
	endOutage := w.outage("both replicas of a partition crash")
	w.kill(stale)
	w.expectService()
	w.kill(lost)
	w.wipe(lost)
	w.start(stale)
	w.awaitDown(lost)
	w.pass(3 * time.Second)
	offline := w.primaryCounts()[""]
	w.promote(stale)
	w.expect(w.primaryCounts()[""] < offline, "the promotion has brought a partition back")
	w.removeByForce(lost)
	resume()
	endOutage()
	w.start(lost)
	w.setReplicationFactor(defaultReplicationFactor)
}

// splitAfterMoves is split for an event in which the planner may start a move at any time, for example to take the
// primary roles from a distant node. The operator then waits, as the refusal advises. Any other error is a failure.
func (w *world) splitAfterMoves() {
	w.t.Helper()
	count := 2 * len(w.topology().Partitions)
	w.isHistoryBroken = true
	w.operate(fmt.Sprint("split ", count), func() (err error) {
		w.await("the moves have finished", recoveryLimit, func() error {
			err = w.admin().SplitPartitions(w.within(operationLimit), count)
			if err != nil && strings.Contains(err.Error(), "wait for the move to finish") {
				return err
			}
			return nil
		})
		return err
	})
}

func split(w *world) {
	count := 2 * len(w.topology().Partitions)
	w.isHistoryBroken = true
	w.operate(fmt.Sprint("split ", count), func() error {
		return w.admin().SplitPartitions(w.within(operationLimit), count)
	})
	w.expect(len(w.topology().Partitions) == count, "there are %d partitions", count)
}

func changeReplicationFactor(w *world) {
	for _, factor := range []int{5, 1, defaultReplicationFactor} {
		w.setReplicationFactor(factor)
	}
}

// alter gives the table under load a TTL, and removes it again. The TTL is too long to end during a test.
func alter(w *world) {
	for _, ttl := range []time.Duration{24 * time.Hour, 0} {
		w.operate(fmt.Sprint("table alter entries --ttl ", ttl), func() error {
			return w.tableAdmin().AlterTable(w.within(operationLimit), "entries", replica.TableChange{TTL: &ttl})
		})
		for _, i := range w.cluster.Running() {
			key := w.load.newKey()
			w.must("write", w.load.call(w.load.entryOf(i), key))
			entry, err := w.tables(i).entries.GetEntry(w.within(callLimit), key)
			if err != nil || entry.TTL.Round(time.Hour) != ttl {
				w.fatalf("a write through %s has the TTL %v, %v; want %v", nodeID(i), entry.TTL, err, ttl)
			}
		}
	}
}

// drop removes the table or the machine of a release after its rollback. One of the same name must then start empty.
func drop(w *world) {
	nodes := []int{w.anyNode()}
	if w.feature.hasMachines {
		nodes = w.cluster.Running() // A machine works only if its primary declares it.
	}
	deploy := func(r release) store {
		for _, i := range nodes {
			w.deploy(i, r)
		}
		return w.cluster.App(nodes[0]).(extensible).extraStore()
	}
	var keys []string
	extra := deploy(largerRelease)
	for range 8 {
		key := w.load.newKey()
		keys = append(keys, key)
		w.must("write", extra.call(w.within(callLimit), key))
	}
	deploy(usualRelease)
	w.dropExtra()
	extra = deploy(largerRelease)
	for _, key := range keys {
		if found, err := extra.has(w.within(callLimit), key); found || err != nil {
			w.fatalf("the new table has the key %s of the dropped one: %t, %v", key, found, err)
		}
	}
	deploy(usualRelease)
	w.dropExtra()
}

func (w *world) dropExtra() {
	w.t.Helper()
	w.isHistoryBroken = true
	w.operate("table drop extra", func() error { return w.tableAdmin().DropTable(w.within(operationLimit), "extra") })
}

// restore brings back a table that was emptied by mistake. The table under load and the locks must not notice.
func restore(w *world) {
	const count = 12
	nodes := w.cluster.Running()
	holder, rival := w.tables(nodes[0]), w.tables(nodes[len(nodes)-1])
	ctx := w.within(operationLimit)
	for i := range count {
		w.must("write", holder.archive.Set(ctx, fmt.Sprint("row-", i), "value"))
	}
	restore := w.restorePoint()
	deleted, err := holder.archive.DeletePrefix(ctx, "row-")
	w.must("empty the table", err)
	w.expect(deleted == count, "all rows are deleted")
	var held []*lock.Held
	for i := range count {
		h, err := holder.locks.TryLock(ctx, fmt.Sprint("lock-", i))
		w.must("take a lock", err)
		held = append(held, h)
	}

	w.operate("restore --table archive", func() error {
		return restore(backup.RestoreOptions{Tables: []string{"archive"}})
	})

	for i, h := range held {
		if _, err := rival.locks.TryLock(ctx, fmt.Sprint("lock-", i)); !errors.Is(err, lock.ErrLocked) {
			w.fatalf("after the restore of another table, a second caller of a held lock got the error %v", err)
		}
		w.must("unlock", h.Unlock(ctx))
		_, err := rival.archive.Get(ctx, fmt.Sprint("row-", i))
		w.must("read a restored key", err)
	}
}

// restoreMachine takes one of the two machines under load back to a backup. The other must not notice. A power failure
// follows, which must not bring the replaced state back.
func restoreMachine(w *world) {
	const count = 12
	archive := func() store { return w.machines(w.anyNode()).archive }
	write := func() (keys []string) {
		for range count {
			keys = append(keys, w.load.newKey())
			w.must("write", archive().call(w.within(callLimit), keys[len(keys)-1]))
		}
		return keys
	}
	earlier := write()
	restore := w.restorePoint()
	later := write()

	w.operate("restore --table archive --overwrite", func() error {
		return restore(backup.RestoreOptions{Tables: []string{"archive"}, Overwrite: true})
	})

	w.expectService()
	endOutage := w.outage("the power fails")
	powerFailure(w)
	endOutage()
	for _, key := range slices.Concat(earlier, later) {
		found, err := archive().has(w.within(callLimit), key)
		if want := slices.Contains(earlier, key); found != want || err != nil {
			w.fatalf("the restored machine has the key %s: %t, %v; want %t", key, found, err, want)
		}
	}
}

// restoreStore takes the store under load back to a backup. It must lose the later writes, and keep all others.
func restoreStore(w *world) {
	earlier := w.ledger.keys()
	restore := w.restorePoint()
	var later []string
	for range 12 {
		later = append(later, w.load.newKey())
		w.must("write", w.load.call(w.load.entryOf(w.anyNode()), later[len(later)-1]))
	}

	endOutage := w.outage("the store refuses all calls during its restore")
	w.operate("restore --overwrite", func() error { return restore(backup.RestoreOptions{Overwrite: true}) })
	w.ledger.revertTo(earlier)
	endOutage()

	for _, key := range later {
		for _, i := range w.cluster.Running() {
			value, found := w.recordStore(i).get(key)
			w.expect(!found, "the restore has removed %s from %s, which has %q", key, nodeID(i), value)
		}
	}
}
