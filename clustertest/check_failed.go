package clustertest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// The events of this file test what a failed write leaves behind. No client repeats those writes.

// repairTime is the 10 s within which a repair must begin, and time for one that the cluster cannot see.
const repairTime = 12 * time.Second

// reachNoFollower makes writes fail that the primary may have stored.
func (c *checker[A]) reachNoFollower() { c.failWrites(c.rejectPrimary) }

// loseConfirmations makes writes fail that one follower may have stored too. If the primary stores last, or undoes a
// failed write, only that follower has them.
func (c *checker[A]) loseConfirmations() {
	c.failWrites(func(primary int, followers []int) {
		c.step("the link from %s to %s is cut", nodeID(followers[0]), nodeID(primary))
		c.cluster.Cut(followers[0], primary)
		c.rejectPrimary(primary, followers[1:])
	})
}

func (c *checker[A]) rejectPrimary(primary int, followers []int) {
	for _, follower := range followers {
		c.step("%s rejects the connections of %s", nodeID(follower), nodeID(primary))
		c.cluster.network.SetLink(nodeIP(primary), nodeIP(follower), simnet.Link{Rejects: true})
	}
}

// failWrites creates, overwrites and deletes a key while links are broken, and later compares the replicas. The fault
// ends with those requests, because a longer one would cause a failover, whose copies could hide the difference.
func (c *checker[A]) failWrites(breakLinks func(primary int, followers []int)) {
	if c.store.Promise == SurvivesPlannedChanges { // The fault may cost that store any key.
		return
	}
	p := c.moveOffLeader(pick(c.used))
	defer c.unpin(p)
	primary := c.nodeOrAny(p.Primary)
	followers := slices.DeleteFunc(without(c.nodes(), primary), func(i int) bool { return !holds(p, nodeID(i)) })
	if len(followers) == 0 {
		return
	}
	created, overwritten, deleted := c.newKey(p.Index), c.newKey(p.Index), c.newKey(p.Index)
	// These writes are concurrent, so that they leave connections open. None can be opened over a cut link.
	c.requestAll([]string{overwritten, deleted}, c.writeOf)

	breakLinks(primary, followers)
	requests := []operation{c.writeOf(created), c.writeOf(overwritten), {key: deleted, value: absent}}
	writes := make([]*operation, len(requests))
	var clients sync.WaitGroup
	for n, request := range requests {
		request.node = primary
		clients.Go(func() { writes[n] = c.do(request) })
	}
	clients.Wait()
	c.repairAfter(0)

	c.awaitRepairs(p.Index)
	c.step("the cluster has been healthy for %v; each replica becomes the primary in turn, to be read", repairTime)
	c.compareReplicas(p.Index, writes)
}

// moveOffLeader takes a partition from the Raft leader, so that broken links between its replicas cost no lease.
func (c *checker[A]) moveOffLeader(partition int) *clusterkit.Partition {
	p, leader := c.latest().Partitions[partition], nodeID(c.leader())
	if targets := c.nodesWithout(p); holds(p, leader) && len(targets) > 0 {
		c.move(partition, leader, nodeID(targets[0]))
		c.settle()
	}
	return c.latest().Partitions[partition]
}

// awaitRepairs waits until a partition has been complete and unchanged for repairTime. The time starts again after each
// copy, because a partition can spare only one follower at a time.
func (c *checker[A]) awaitRepairs(partition int) {
	version, since := c.latest().Partitions[partition].Version, c.now()
	c.await(func(context.Context) error {
		if p := c.latest().Partitions[partition]; p.Version != version || !isComplete(p) {
			version, since = p.Version, c.now()
		}
		if c.now()-since < repairTime {
			return errors.New("the repair of a failed write does not end")
		}
		return nil
	})
	c.settle()
}

// compareReplicas reads the keys of writes on each replica, and fails the check if a write appears and then vanishes.
// It ends on the replica on which it began, so any lasting difference shows as that. A write that only appears late is
// no fault, because a store with quorums may repair a key when it reads it.
func (c *checker[A]) compareReplicas(partition int, writes []*operation) {
	firstSeen := make(map[*operation]*operation)
	compare := func() {
		for _, write := range writes {
			read := c.insist(readOf(write.key))
			switch seen := firstSeen[write]; {
			case read == nil:
			case seen == nil && read.value == write.value:
				firstSeen[write] = read
			case seen != nil && read.value != write.value:
				c.failForDifference(write, seen, read)
			}
		}
	}
	c.rotatePrimary(partition, compare)
	compare()
}

func (c *checker[A]) failForDifference(write, seen, missed *operation) {
	broken := ruleRepair
	if c.hasBackend {
		broken = backendRepair
	}
	c.fail(fmt.Sprintf("the replicas still differ %v after a failed %s of %q: "+
		"a read returned %s with %s as the primary, and then %s with %s", repairTime, write.verb(), write.key,
		quote(seen.value), seen.after.Primary, quote(missed.value), missed.after.Primary), missed, advise(broken))
}
