package clustertest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// event is something that happens to the cluster while clients use it.
type event struct {
	name string
	kind eventKind
	// tests is the rule that the event is made to test, if there is a single one.
	tests rule
}

type eventKind uint8

const (
	// calm changes nothing.
	calm eventKind = iota
	// planned is a change that every store must survive.
	planned
	// targeted looks for one fault with requests of its own, and has no clients or audit. Every store must survive it.
	targeted
	// failure affects one node or its links.
	failure
	// outage kills all nodes.
	outage
)

const (
	// firstKeys is how many keys exist before the first change, so that a copy takes longer than a write.
	firstKeys = 120
	// briefly is long enough for some clients to run.
	briefly = 200 * time.Millisecond
	// failureDuration outlasts a failover, the demotion of the former primary, and the timeout of Replicate.
	failureDuration = 6 * time.Second
	// maxSlowDuration ends slow links, so that a store which cannot copy over them still becomes healthy.
	maxSlowDuration = 10 * time.Second
	// shutdownTimeout is the time that Kubernetes gives a process by default.
	shutdownTimeout = 30 * time.Second
	// topologyLag is how late a node hears of changes. It is too short to cost the node a default lease.
	topologyLag = 100 * time.Millisecond
	// loopConnections is more connections in each direction than one request opens, unless it travels in a circle.
	loopConnections = 10
)

// scheduledEvent is an event, and the function that causes it.
type scheduledEvent struct {
	event
	cause func()
}

// schedule puts the mildest events first, so that a fault shows in the simplest story that can show it.
func (c *checker[A]) schedule() []scheduledEvent {
	events := []scheduledEvent{
		{event{"empty partitions move", targeted, ruleDropEmpty}, c.dropEmptyPartitions},
		{event{"clients use a healthy cluster", calm, ""}, c.fill},
		{event{"clients repeat their changes", targeted, ruleRepeat}, c.repeatChanges},
		{event{"the primary roles move", planned, ruleOwnKey}, c.moveRoles},
		{event{"partition 1 moves, and partition 10 stays", targeted, rulePrefix}, c.movePrefix},
		{event{"a replica with old rows loads a copy", targeted, ruleCopyDeletes}, c.loadOverOldRows},
		{event{"a node joins", planned, ""}, c.join},
		{event{"a node leaves", planned, ""}, c.leave},
		{event{"a rolling restart", planned, ""}, c.restartInTurn},
		{event{"writes reach no follower", targeted, ruleAcknowledge}, c.reachNoFollower},
		{event{"writes reach one follower, unconfirmed", targeted, ruleAcknowledge}, c.loseConfirmations},
		{event{"the database gets a request late", targeted, backendLate}, c.delayDatabaseRequests},
		{event{"replicas move, and their primaries hear of it late", failure, ruleMergeCopy}, c.moveUnnoticed},
		{event{"a firewall rejects connections", failure, ruleAcknowledge}, c.rejectLinks},
		{event{"a firewall rejects copies", failure, ruleFinishCopy}, c.rejectCopies},
		{event{"links are cut", failure, ruleAcknowledge}, c.cutLinks},
		{event{"a node crashes", failure, ruleAcknowledge}, c.crash},
		{event{"a node loses its network", failure, ruleAcknowledge}, c.isolate},
		{event{"the Raft leader crashes, and loses its disk", failure, ruleAcknowledge}, c.loseDisk},
		{event{"a node crashes during a join", failure, ruleAcknowledge}, c.crashDuringJoin},
	}
	isVolatile := func(n *clusterkit.Node) bool { return n.Storage == clusterkit.StorageVolatile }
	if !slices.ContainsFunc(c.latest().Nodes, isVolatile) {
		events = append(events, scheduledEvent{event{"all nodes crash", outage, ruleStorage}, c.crashAll})
	}
	return append(events,
		scheduledEvent{event{"clients read all keys again", targeted, ""}, c.readAuditedKeys},
		scheduledEvent{event{"a node hears late that it is the primary", targeted, ruleForwardOnce}, c.checkForwarding},
		// This event is the last, because the large partition would slow the others.
		scheduledEvent{event{"a large partition moves", targeted, ruleCopyAll}, c.moveLargePartition},
	)
}

func (c *checker[A]) fill() {
	c.eachPartition(func(partition int) {
		for n := 0; n <= firstKeys/len(c.used) && c.ctx.Err() == nil; n++ {
			key := c.newKey(partition)
			c.insist(operation{key: key, value: c.newValue()})
			c.insist(operation{key: key, isRead: true})
			c.finishKey(partition, key, true)
		}
	})
	c.slowLinks()
	c.eachPartition(func(partition int) {
		for range 3 {
			key := c.newKey(partition)
			c.race(c.primaryOf(key), key)
			c.finishKey(partition, key, false)
		}
	})
}

// repeatChanges insists on each kind of change, in each state of a key. The other events excuse failed requests, so a
// change that can never succeed would hide among those.
func (c *checker[A]) repeatChanges() {
	key, first, second := c.newKey(pick(c.used)), c.newValue(), c.newValue()
	for _, value := range []string{absent, first, first, second, absent, absent, first} {
		c.insist(operation{key: key, value: value})
		c.insist(readOf(key))
	}
}

func (c *checker[A]) moveRoles() {
	const tenure = 20 * time.Millisecond
	rotate := func(partition int) { c.rotatePrimary(partition, func() { c.sleep(tenure) }) }
	c.step("each replica becomes the primary in turn")
	c.eachPartition(rotate)
	c.slowLinks()
	c.eachPartition(rotate)
}

func (c *checker[A]) join() {
	c.slowLinks()
	c.start(c.cluster.Len())
	c.awaitOverSlowLinks(c.checkHealth)
}

func (c *checker[A]) leave() {
	node := pick(c.followers())
	c.slowLinks()
	c.step("%s begins to leave", nodeID(node))
	c.awaitOverSlowLinks(func(ctx context.Context) error {
		if errors.Is(c.cluster.Node(node).Err(), clusterkit.ErrLeft) {
			return nil
		}
		return c.cluster.Node(node).Leave(ctx)
	})
	c.kill(node)
}

// restartInTurn waits only for each node's readiness, as an orchestrator does.
func (c *checker[A]) restartInTurn() {
	for _, node := range c.nodes() {
		if c.ctx.Err() != nil {
			return
		}
		c.step("%s stops gracefully", nodeID(node))
		ctx, cancel := context.WithTimeout(c.ctx, shutdownTimeout)
		if err := c.cluster.Node(node).Shutdown(ctx); err != nil {
			c.step("%s reports: %v", nodeID(node), err)
		}
		cancel()
		c.kill(node)
		c.sleep(briefly)
		c.slowLinks()
		c.start(node)
		c.awaitOverSlowLinks(c.cluster.Node(node).WaitReady)
	}
}

// moveUnnoticed lets learners ask for their copies before the sources know that they must send them the writes.
// The moves pin their targets until the audit.
func (c *checker[A]) moveUnnoticed() {
	leader := c.leader()
	for _, late := range without(c.nodes(), leader) {
		c.step("%s hears of changes %v late", nodeID(late), topologyLag)
		c.cluster.network.SetLink(nodeIP(leader), nodeIP(late), simnet.Link{Delay: topologyLag})
		for _, p := range c.usedPartitions() {
			targets := c.nodesWithout(p)
			sources := slices.DeleteFunc(without(c.nodes(), late), func(i int) bool { return !holds(p, nodeID(i)) })
			if p.Primary == nodeID(late) && len(targets) > 0 && len(sources) > 0 {
				// The cluster refuses if the partition is already moving, which serves as well.
				_ = c.cluster.Node(leader).Admin().MovePartition(c.ctx, p.ID, nodeID(sources[0]), nodeID(targets[0]))
			}
		}
		c.repairAfter(2 * topologyLag)
	}
}

// rejectLinks makes sends fail immediately. The leader still reaches the node, so only the store can notice.
func (c *checker[A]) rejectLinks() {
	node := pick(c.followers())
	others := without(c.followers(), node)
	c.step("%s rejects the connections of %s", nodeID(node), nodeIDs(others))
	for _, other := range others {
		c.cluster.network.SetLink(nodeIP(other), nodeIP(node), simnet.Link{Rejects: true})
	}
	c.repairAfter(time.Second)
}

// rejectCopies restarts a node that cannot connect to the sources of its copies, although they keep running.
func (c *checker[A]) rejectCopies() {
	node := pick(c.followers())
	others := without(c.followers(), node)
	c.crashUnderLoad(node)
	c.sleep(briefly)
	c.step("%s reject the connections of %s", nodeIDs(others), nodeID(node))
	for _, other := range others {
		c.cluster.network.SetLink(nodeIP(node), nodeIP(other), simnet.Link{Rejects: true})
	}
	c.start(node)
	c.repairAfter(time.Second)
}

// cutLinks makes sends hang, and arrive after their timeouts.
func (c *checker[A]) cutLinks() {
	node := pick(c.followers())
	others := without(c.followers(), node)
	c.step("the links from %s to %s are cut", nodeIDs(others), nodeID(node))
	for _, other := range others {
		c.cluster.Cut(other, node)
	}
	c.repairAfter(failureDuration)
}

func (c *checker[A]) crash() {
	node := pick(c.followers())
	c.slowLinks()
	c.crashUnderLoad(node)
	c.repairAfter(failureDuration)
	c.start(node)
}

func (c *checker[A]) isolate() {
	p := pick(c.usedPartitions())
	node := c.nodeOrAny(p.Primary)
	c.step("%s is cut off from all other nodes", nodeID(node))
	c.cluster.Partition(node)
	// The lease ends so soon that the clients often miss the time in which the node still accepts a write.
	key := c.newKey(p.Index)
	var write sync.WaitGroup
	write.Go(func() { c.do(operation{key: key, value: c.newValue(), node: node}) })
	c.repairAfter(failureDuration)
	write.Wait()
	c.finishKey(p.Index, key, false)
}

func (c *checker[A]) loseDisk() {
	node := c.leader()
	c.crashUnderLoad(node)
	c.sleep(briefly)
	if c.latest().Config.ReplicationFactor > 1 { // Otherwise its partitions would wait for an operator.
		c.step("%s loses its files", nodeID(node))
		if err := os.RemoveAll(c.cluster.DataDir(node)); err != nil {
			c.fail(err.Error(), nil, "Close the store's files in Store.Close.")
		}
	}
	c.start(node)
}

// crashDuringJoin kills the source of a copy, if it finds one in progress.
func (c *checker[A]) crashDuringJoin() {
	node := pick(c.followers())
	c.slowLinks()
	c.start(c.cluster.Len())
	_ = poll(c.ctx, maxSlowDuration, func(context.Context) error {
		partitions := c.usedPartitions()
		copying := slices.IndexFunc(partitions, hasLearner)
		if copying < 0 {
			return errors.New("no copy is in progress")
		}
		node = c.nodeOrAny(partitions[copying].Primary)
		return nil
	})
	c.crashUnderLoad(node)
	c.repairAfter(time.Second)
	c.start(node)
}

func (c *checker[A]) crashAll() {
	nodes := c.nodes()
	c.crashUnderLoad(nodes...)
	c.sleep(briefly)
	c.start(nodes...)
}

func (c *checker[A]) readAuditedKeys() {
	c.eachPartition(func(partition int) { c.readAll(c.keys[partition].audited) })
}

// checkForwarding moves a primary role to a node that hears of it late, so that two nodes each take the other for the
// primary. A request that they pass back and forth loses no data, but holds one more connection with each hop.
func (c *checker[A]) checkForwarding() {
	for _, p := range c.usedPartitions() {
		from := c.nodeOrAny(p.Primary)
		to := slices.DeleteFunc(without(c.followers(), from), func(i int) bool { return !holds(p, nodeID(i)) })
		if from != c.leader() && len(to) > 0 {
			c.probeForwarding(p, from, to[0])
		}
	}
}

func (c *checker[A]) probeForwarding(p *clusterkit.Partition, from, to int) {
	network := c.cluster.network
	c.step("%s moves from %s to %s, which hears of that %v late", p.ID, nodeID(from), nodeID(to), topologyLag)
	network.SetLink(nodeIP(c.leader()), nodeIP(to), simnet.Link{Delay: topologyLag})
	defer c.settle()
	defer network.Heal()
	if !c.movePrimary(p.Index, nodeID(to)) {
		return
	}
	forth, back := network.Streams(nodeIP(from), nodeIP(to)), network.Streams(nodeIP(to), nodeIP(from))
	var write *operation
	var request sync.WaitGroup
	request.Go(func() { write = c.do(operation{key: c.newKey(p.Index), value: c.newValue(), node: from}) })
	c.sleep(topologyLag * 8 / 10)
	forth, back = network.Streams(nodeIP(from), nodeIP(to))-forth, network.Streams(nodeIP(to), nodeIP(from))-back
	request.Wait()
	if min(forth, back) >= loopConnections {
		c.fail(fmt.Sprintf("%s and %s have forwarded a write of %q back and forth, over %d new connections",
			nodeID(from), nodeID(to), write.key, forth+back), write, advise(ruleForwardOnce))
	}
}

// slowLinks slows the links between all nodes but the Raft leader, including the next node to join. The cluster then
// changes as fast as ever while data travels slowly, as if the partitions were large. Writes overtake each other, and
// they overtake copies.
func (c *checker[A]) slowLinks() {
	slow := simnet.Link{Jitter: 10 * time.Millisecond, PerKiB: 40 * time.Millisecond}
	leader := c.leader()
	c.step("all links but those of %s become slow", nodeID(leader))
	nodes := append(without(c.cluster.nodes(), leader), c.cluster.Len())
	for _, from := range nodes {
		for _, to := range without(nodes, from) {
			c.cluster.network.SetLink(nodeIP(from), nodeIP(to), slow)
		}
	}
}

// awaitOverSlowLinks waits for the end of a change, and repairs the network then or after maxSlowDuration.
func (c *checker[A]) awaitOverSlowLinks(hasEnded func(context.Context) error) {
	defer c.cluster.Heal()
	defer time.AfterFunc(maxSlowDuration, c.cluster.Heal).Stop()
	c.await(hasEnded)
}

func (c *checker[A]) repairAfter(d time.Duration) {
	c.sleep(d)
	c.step("the network is repaired")
	c.cluster.Heal()
}

// crashUnderLoad kills nodes once the first writes of an event are in flight.
func (c *checker[A]) crashUnderLoad(nodes ...int) {
	c.sleep(time.Duration(10+random(20)) * minPause)
	c.step("kill -9 of %s", nodeIDs(nodes))
	c.kill(nodes...)
}

// kill ends the processes of nodes, which may have stopped before.
func (c *checker[A]) kill(nodes ...int) {
	c.mu.Lock()
	for _, i := range nodes {
		delete(c.serving, i)
	}
	c.mu.Unlock()
	c.cluster.Kill(nodes...)
	for _, i := range nodes {
		_ = c.store.close(c.cluster.App(i)) // A killed process reports nothing.
	}
}

func (s Store[A]) close(app A) error {
	if s.Close != nil {
		return s.Close(app)
	}
	if closer, ok := any(app).(io.Closer); ok {
		return closer.Close()
	}
	return nil
}

func (c *checker[A]) start(nodes ...int) {
	c.step("start of %s", nodeIDs(nodes))
	if err := c.cluster.Start(nodes...); err != nil {
		c.fail(err.Error(), nil, "If the previous process still holds a file, release it in Store.Close.")
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, i := range nodes {
		c.serving[i] = c.cluster.process(i)
	}
}

// leader returns the Raft leader, or any node during an election.
func (c *checker[A]) leader() int {
	return c.nodeOrAny(c.cluster.process(pick(c.nodes())).leader(c.ctx))
}

// followers returns the nodes other than the Raft leader.
func (c *checker[A]) followers() []int { return without(c.nodes(), c.leader()) }

// nodesWithout returns the nodes that do not hold a partition.
func (c *checker[A]) nodesWithout(p *clusterkit.Partition) []int {
	return slices.DeleteFunc(c.nodes(), func(i int) bool { return holds(p, nodeID(i)) })
}

func without(nodes []int, node int) []int {
	return slices.DeleteFunc(slices.Clone(nodes), func(i int) bool { return i == node })
}

func nodeIDs(nodes []int) string {
	ids := make([]string, len(nodes))
	for n, i := range nodes {
		ids[n] = nodeID(i)
	}
	return strings.Join(ids, ", ")
}
