package clustertest

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// The events of this file test whether a store selects the rows of a partition correctly: no more, and no fewer.

const (
	// A store that puts the number of a partition before each key, without a separator, takes the rows of
	// prefixedPartition for those of prefixPartition.
	prefixPartition, prefixedPartition = 1, 10
	// overwritePause lets several clients overwrite a key while a copy is on its way, which takes topologyLag.
	overwritePause = topologyLag / 4

	largePartition = 0
	// largeKeys is more than the usual pages of 100, 1,000 and 1,024 rows.
	largeKeys = 1100
	// bulkClients share the requests for those keys, so that a store can sync several writes together.
	bulkClients = 32
)

// dropEmptyPartitions checks the moves by which the cluster has formed, when no partition had a key. The cluster has
// waited for their copies, but it is healthy even if a source keeps failing to drop its replica.
func (c *checker[A]) dropEmptyPartitions() {
	c.sleep(briefly) // A source drops its replica after the move.
	for _, node := range c.nodes() {
		if err := poll(c.ctx, refusalTimeout, c.cluster.process(node).checkHooks); err != nil {
			broken := ruleDropEmpty
			if c.hasBackend {
				broken = backendDropEmpty
			}
			c.fail(fmt.Sprintf("after %v, %v", refusalTimeout, err), nil, advise(broken))
		}
	}
}

// movePrefix makes the primary of partition 10 drop partition 1 and copy it, from a node that has both partitions.
// It reads partition 10 after each move, because the second could repair the damage of the first.
func (c *checker[A]) movePrefix() {
	if len(c.keys) <= prefixedPartition {
		return
	}
	partitions := c.latest().Partitions
	moving, staying := partitions[prefixPartition], partitions[prefixedPartition]
	node := c.nodeOrAny(staying.Primary)
	defer c.unpin(moving)
	defer c.cluster.Heal()
	for _, source := range without(c.nodes(), node) {
		id := nodeID(source)
		if holds(moving, id) && holds(staying, id) && (moving.Primary == id || c.movePrimary(moving.Index, id)) {
			c.cluster.network.SetLink(nodeIP(source), nodeIP(node), simnet.Link{Delay: topologyLag})
			break
		}
	}
	for range 2 {
		from, to, ok := c.choosePrefixMove(node)
		if !ok {
			return
		}
		keys := c.overwriteDuring(staying.Index, func() {
			c.step("%s moves from %s to %s", moving.ID, nodeID(from), nodeID(to))
			c.move(moving.Index, nodeID(from), nodeID(to))
			c.sleep(briefly) // The source drops its rows after the move.
		})
		c.requestAll(slices.Concat(c.keys[staying.Index].audited, keys), readOf)
	}
}

// choosePrefixMove returns a move that takes partition 1 from a node if the node has it, and otherwise brings it there.
func (c *checker[A]) choosePrefixMove(node int) (from, to int, ok bool) {
	p := c.latest().Partitions[prefixPartition]
	var holders, others []int
	for _, i := range c.nodes() {
		if holds(p, nodeID(i)) {
			holders = append(holders, i)
		} else {
			others = append(others, i)
		}
	}
	if slices.Contains(holders, node) {
		return node, pick(others), len(others) > 0
	}
	if len(holders) > 1 { // Leave the primary role where it is.
		holders = without(holders, c.nodeOrAny(p.Primary))
	}
	return pick(holders), node, len(holders) > 0
}

// overwriteDuring creates keys during a call of f, writes each a second time, and returns them. A copy that includes
// them by mistake brings some first values back.
func (c *checker[A]) overwriteDuring(partition int, f func()) (keys []string) {
	ctx, stop := context.WithTimeout(c.ctx, maxSlowDuration)
	var clients sync.WaitGroup
	clients.Go(func() {
		for wakeup.Sleep(ctx, overwritePause) {
			key := c.newKey(partition)
			keys = append(keys, key)
			clients.Go(func() {
				c.write(c.primaryOf(key), key, c.newValue())
				c.sleep(topologyLag)
				c.write(c.primaryOf(key), key, c.newValue())
			})
		}
	})
	c.sleep(3 * topologyLag) // The first clients have then reached their second write.
	f()
	stop()
	clients.Wait()
	return keys
}

// loadOverOldRows makes a replica miss a delete, and then load a whole copy. In the other events, package store would
// send a running node only the missed changes, so the Load of a volatile backend would rarely meet old rows.
func (c *checker[A]) loadOverOldRows() {
	if !c.hasBackend {
		return
	}
	followers := c.followers()
	for _, p := range c.usedPartitions() {
		primary := c.nodeOrAny(p.Primary)
		replicas := slices.DeleteFunc(without(followers, primary), func(i int) bool { return !holds(p, nodeID(i)) })
		if slices.Contains(followers, primary) && len(replicas) > 0 {
			c.missDelete(p, primary, replicas[0])
			return
		}
	}
}

func (c *checker[A]) missDelete(p *clusterkit.Partition, primary, replica int) {
	key := c.newKey(p.Index)
	c.insist(operation{key: key, value: c.newValue()})
	c.step("%s rejects the connections of %s", nodeID(replica), nodeID(primary))
	c.cluster.network.SetLink(nodeIP(primary), nodeIP(replica), simnet.Link{Rejects: true})
	c.write(primary, key, absent)
	c.step("%s reports a data loss, but keeps its rows", nodeID(replica))
	c.await(c.cluster.Node(replica).ReportDataLoss)
	c.repairAfter(0)
	c.settle()
	c.rotatePrimary(p.Index, func() { c.insist(readOf(key)) })
}

// moveLargePartition fills a partition, moves its primary to a node that must copy it, and reads every key there.
func (c *checker[A]) moveLargePartition() {
	keys := make([]string, largeKeys)
	for n := range keys {
		keys[n] = c.newKey(largePartition)
	}
	c.step("clients write %d keys of one partition", len(keys))
	c.requestAll(keys, c.writeOf)

	for _, target := range c.nodes() {
		if p := c.latest().Partitions[largePartition]; !holds(p, nodeID(target)) {
			c.step("%s moves from %s to %s", p.ID, p.Primary, nodeID(target))
			if c.movePrimary(largePartition, nodeID(target)) {
				break
			}
		}
	}
	c.requestAll(keys, readOf)
}

func readOf(key string) operation { return operation{key: key, isRead: true} }

func (c *checker[A]) writeOf(key string) operation { return operation{key: key, value: c.newValue()} }

// requestAll insists on one request for each key. It asks the primaries, which saves the time of forwarding.
func (c *checker[A]) requestAll(keys []string, request func(key string) operation) {
	var clients sync.WaitGroup
	for share := range slices.Chunk(keys, len(keys)/bulkClients+1) {
		clients.Go(func() {
			for _, key := range share {
				c.insistAt(c.primaryOf(key), request(key))
			}
		})
	}
	clients.Wait()
}
