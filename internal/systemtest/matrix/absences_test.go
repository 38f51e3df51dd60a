package matrix

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

const (
	// aMinute is a little longer than HealAfter.
	aMinute = 65 * time.Second
	// twoDays is longer than the cluster keeps the record of a node without replicas.
	twoDays = 48 * time.Hour
)

// absences are events in which a node returns after the cluster has stopped waiting for it.
var absences = []event{
	{name: "minute-own-disk", shortSize: 3, needs: []requirement{severalNodes}, play: absent(aMinute, ownDisk)},
	{name: "minute-empty-disk", shortSize: 3, needs: []requirement{spareVote}, play: absent(aMinute, emptyDisk)},
	{name: "minute-older-disk", shortSize: 3, needs: []requirement{severalNodes}, play: absent(aMinute, olderDisk)},
	{name: "days-own-disk", shortSize: 5, needs: []requirement{severalNodes}, play: absent(twoDays, ownDisk)},
	{name: "days-empty-disk", shortSize: 3, needs: []requirement{spareVote}, play: absent(twoDays, emptyDisk)},
	{name: "days-older-disk", shortSize: 3, needs: []requirement{severalNodes}, play: absent(twoDays, olderDisk)},
	{name: "minute-another-fails", shortSize: 3, needs: []requirement{spareVote}, play: anotherFails(aMinute)},
	{name: "days-another-fails", shortSize: 3, needs: []requirement{spareVote}, play: anotherFails(twoDays)},
	{name: "copied-disk", shortSize: 3, play: copiedDisk},
	{name: "two-machines", shortSize: 2, needs: []requirement{twoNodes}, play: twoMachines},
}

var twoNodes = nodes(2, 2, "the cluster needs no node that only votes")

// disk is called while a node still runs. Its result prepares the disk with which that node returns.
type disk func(w *world, node int) (prepare func())

func ownDisk(*world, int) func() { return func() {} }

func emptyDisk(w *world, node int) func() { return func() { w.wipe(node) } }

func olderDisk(w *world, node int) func() {
	rollBack := w.snapshot(node, "")
	w.expectService() // The snapshot lacks these writes.
	return rollBack
}

func absent(duration time.Duration, returnsWith disk) func(*world) {
	return func(w *world) {
		node := w.anyNode()
		prepareDisk := returnsWith(w, node)
		w.kill(node)
		w.pass(duration)
		w.expectFailover(node)
		if w.size > defaultReplicationFactor {
			w.expect(w.replicaCount(node) == 0, "other nodes have taken the replicas of %s", nodeID(node))
		}
		prepareDisk()
		w.start(node)
	}
}

// anotherFails kills a second replica during the absence of the first. The first node returns with old data while
// the second is still down.
func anotherFails(duration time.Duration) func(*world) {
	return func(w *world) {
		nodes := twoReplicas(w)
		w.kill(nodes[0])
		w.pass(duration)
		w.expectService()
		w.kill(nodes[1])
		w.expectFailover(nodes...)
		w.start(nodes[0])
		w.expectServiceIfQuorum()
		w.start(nodes[1])
	}
}

// copiedDisk starts a copy of a running node's disk on another host, and again while the original is down.
func copiedDisk(w *world) {
	original, host := w.anyNode(), w.newNodes(1)[0]
	w.begin("copy the disk of %s", nodeID(original))
	synctest.Wait() // No goroutine writes a file until virtual time advances.
	w.must("copy the files", copySparse(w.cluster.DataDir(host), w.cluster.DataDir(original)))
	expectRefusal := func() {
		w.begin("start the copy")
		w.startingCopy = &diskCopy{original: original, host: host}
		err := w.cluster.Start(host)
		w.startingCopy = nil
		w.cluster.Kill(host)
		w.expect(errors.Is(err, clusterkit.ErrRefused) && strings.Contains(err.Error(), "is a copy"),
			"the copy is refused; Start has returned %v", err)
	}
	expectRefusal()
	w.expectService()
	w.kill(original)
	expectRefusal()
	w.start(original)
	w.must("delete the copy", os.RemoveAll(w.cluster.DataDir(host)))
}

// diskCopy is a host that has the DataDir and the NodeID of another node.
type diskCopy struct{ original, host int }

// twoMachines follows the recipe of that name in docs/operations.md. One data node is down for a minute, and then the
// other loses its disk. The first one returns with the only copy of the older writes.
func twoMachines(w *world) {
	data := w.cluster.Running()
	voter := w.newNodes(1)[0]
	w.setReplicationFactor(2)
	resume := w.pauseRebalancing()
	w.start(voter)
	w.operate("cordon", func() error { return w.admin().Cordon(w.within(operationLimit), nodeID(voter)) })
	resume()
	w.settle()
	w.pass(15 * time.Second) // The new node gets its vote.
	w.expect(w.replicaCount(voter) == 0 && slices.Contains(w.voters(), nodeID(voter)), "the third node only votes")

	w.kill(data[0])
	w.pass(aMinute)
	w.expectService()
	w.kill(data[1])
	w.wipe(data[1])
	w.start(data[0])
	w.awaitDown(data[1])
	w.pass(3 * time.Second)
	w.removeByForce(data[1])
	w.expectService()

	w.start(data[1])
	w.settle()
	w.leave(voter)
	w.setReplicationFactor(defaultReplicationFactor)
}
