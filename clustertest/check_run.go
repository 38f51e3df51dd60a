package clustertest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/ring"
)

const (
	// checkedNodes is one more than the replicas of a partition, so that requests also reach a node without the key.
	checkedNodes = 4
	// checkedPartitions is the lowest count at which the number of one partition begins with that of another.
	checkedPartitions = 11
	// settleTimeout leaves time for slow copies after the 90 s for which a node that keeps failing delays moves.
	settleTimeout = 5 * time.Minute
	// moveTimeout is longer than the default Failover.RoleChangeTimeout.
	moveTimeout = 40 * time.Second
	// sampledKeys is how many keys of earlier events an audit reads in each partition.
	sampledKeys = 8
)

// checker is one run of CheckStore. For each event, it runs the clients, waits until the cluster is healthy, and then
// audits the replicas. It judges each read when that returns.
type checker[A any] struct {
	store   Store[A]
	cluster *Cluster[A]
	locator ring.Locator
	// hasBackend says that the store uses package store.
	hasBackend bool
	// used has the partitions that get keys, in ascending order.
	used []int
	// ctx ends with the first failure, which is its cause. All waits then return immediately.
	ctx    context.Context
	cancel context.CancelCauseFunc
	// names numbers the keys and the values, so that each is unique.
	names atomic.Int64
	// hasWrongRead selects the first wrong read for the report.
	hasWrongRead atomic.Bool

	mu sync.Mutex
	// serving holds the nodes that the clients call.
	serving map[int]*process[A]
	// topology is the latest that any node has had.
	topology *clusterkit.Topology
	event    event
	steps    []note
	// mayLoseData is set from a failure that the store's promise does not cover, until the cluster is healthy again.
	mayLoseData bool
	// clock is the source of operation.began and operation.ended.
	clock     int
	histories map[string]history
	// keys is indexed by partition.
	keys []partitionKeys
}

// partitionKeys is the keys of one partition.
type partitionKeys struct {
	// audited has the keys of earlier events, and changed those that clients have written since the last audit.
	audited, changed []string
	// reusable has the keys that a client may change again, oldest first. Most keys change only once, because each
	// further write could repair the damage before a read finds it.
	reusable []string
}

func newChecker[A any](t *testing.T, store Store[A], options []Option) *checker[A] {
	defaults := func(_ int, o *clusterkit.Options) { o.MinCopyTime, o.Config.PartitionCount = -1, checkedPartitions }
	c := &checker[A]{
		store:     store,
		cluster:   NewCluster(t, checkedNodes, store.Setup, append([]Option{defaults}, options...)...),
		serving:   make(map[int]*process[A]),
		histories: make(map[string]history),
	}
	c.ctx, c.cancel = context.WithCancelCause(t.Context())
	c.topology = c.cluster.Node(0).Snapshot()
	hash, err := ring.ParseHash(c.topology.Hash)
	if err == nil {
		c.locator, err = ring.NewLocator(hash, len(c.topology.Partitions))
	}
	if err != nil {
		t.Fatalf("clustertest: locate keys: %v", err)
	}
	c.keys = make([]partitionKeys, len(c.topology.Partitions))
	c.used = partitionsToUse(len(c.topology.Partitions))
	for i := range checkedNodes {
		c.serving[i] = c.cluster.process(i)
	}
	c.hasBackend = c.cluster.process(0).hasBackend(c.ctx)
	if store.Connect != nil {
		store.Connect(t, c.cluster)
	}
	return c
}

// partitionsToUse leaves some of the check's own partitions empty, because the audits take most of a run's time.
// It uses all partitions if the test has chosen another count.
func partitionsToUse(count int) (used []int) {
	if count == checkedPartitions {
		return []int{0, prefixPartition, 2, 3, 9, prefixedPartition}
	}
	for partition := range count {
		used = append(used, partition)
	}
	return used
}

func (c *checker[A]) run(events []scheduledEvent) error {
	defer func() { c.kill(c.nodes()...) }()
	for _, scheduled := range events {
		c.begin(scheduled.event)
		if scheduled.kind == targeted {
			scheduled.cause()
		} else {
			c.runAndAudit(scheduled.cause)
		}
		c.settle()
		if c.ctx.Err() != nil {
			break
		}
	}
	return context.Cause(c.ctx)
}

func (c *checker[A]) runAndAudit(cause func()) {
	c.withClients(func() {
		cause()
		c.cluster.Heal()
		c.settle()
	})
	c.forgetLostKeys()
	c.step("the cluster is healthy; each replica becomes the primary in turn, to be read")
	c.eachPartition(c.audit)
}

func (c *checker[A]) begin(e event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.event, c.steps = e, nil
	c.mayLoseData = (e.kind == failure || e.kind == outage) && c.store.Promise == SurvivesPlannedChanges
}

// forgetLostKeys makes the clients start again with new keys, if the store was allowed to lose the old ones.
func (c *checker[A]) forgetLostKeys() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mayLoseData {
		clear(c.keys)
		c.mayLoseData = false
	}
}

func (c *checker[A]) settle() { c.await(c.checkHealth) }

func (c *checker[A]) await(hasSettled func(context.Context) error) {
	if err := poll(c.ctx, settleTimeout, hasSettled); err != nil {
		c.fail(fmt.Sprintf("the cluster has not settled after %v: %v", settleTimeout, err), nil,
			"A hook probably hangs or keeps failing. Set Options.Logger to see more."+c.cluster.describeProblems())
	}
}

// checkHealth also fails the check if a node has stopped by itself, which the cluster would tolerate.
func (c *checker[A]) checkHealth(ctx context.Context) error {
	for _, i := range c.nodes() {
		if err := c.cluster.Node(i).Err(); err != nil {
			c.fail(fmt.Sprintf("%s has failed: %v", nodeID(i), err), nil, "")
		}
	}
	return c.cluster.checkHealth(ctx)
}

// audit checks that a partition accepts requests, and that each of its replicas has the keys. Reads usually go to the
// primary, so a follower with a gap would otherwise stay unnoticed, and its next copy would repair it.
func (c *checker[A]) audit(partition int) {
	probe := c.newKey(partition)
	c.insist(operation{key: probe, value: c.newValue()})
	c.insist(operation{key: probe, isRead: true})
	c.insist(operation{key: probe, value: absent})

	keys := &c.keys[partition] // No client runs.
	var sample []string
	for range min(sampledKeys, len(keys.audited)) {
		sample = append(sample, pick(keys.audited))
	}
	changed := append(keys.changed, probe)
	keys.audited, keys.changed = append(keys.audited, changed...), nil
	c.rotatePrimary(partition, func() {
		c.readAll(sample)
		c.readAll(changed)
	})
}

func (c *checker[A]) readAll(keys []string) {
	for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
		c.insist(operation{key: key, isRead: true})
	}
}

// rotatePrimary calls visit once with each replica as the primary, and then gives the role back.
func (c *checker[A]) rotatePrimary(partition int, visit func()) {
	p := c.latest().Partitions[partition]
	visit()
	for _, r := range p.Replicas {
		if r.Node != p.Primary && c.movePrimary(partition, r.Node) {
			visit()
		}
	}
	c.movePrimary(partition, p.Primary)
	c.unpin(p)
}

// movePrimary reports whether it has made a replica the primary. The cluster may refuse, as for a suspended node.
func (c *checker[A]) movePrimary(partition int, to string) bool {
	p := c.move(partition, "", to)
	return p.Move == nil && p.Primary == to
}

// move asks for a move, as Admin.MovePartition does, waits for its end, and returns the partition's new state.
func (c *checker[A]) move(partition int, from, to string) *clusterkit.Partition {
	node := c.cluster.Node(c.nodeOrAny(c.latest().Partitions[partition].Primary))
	current := func() *clusterkit.Partition { return node.Snapshot().Partitions[partition] }
	if node.Admin().MovePartition(c.ctx, current().ID, from, to) != nil {
		return current()
	}
	_ = poll(c.ctx, moveTimeout, func(context.Context) error { // settle reports a move that never ends.
		if current().Move != nil {
			return errors.New("the partition is moving")
		}
		return nil
	})
	return current()
}

func (c *checker[A]) unpin(p *clusterkit.Partition) {
	// This fails only if a move never ends or no leader exists, and settle reports those.
	_ = poll(c.ctx, moveTimeout, func(ctx context.Context) error {
		return c.cluster.Node(pick(c.nodes())).Admin().UnpinPartition(ctx, p.ID)
	})
}

func (c *checker[A]) eachPartition(f func(partition int)) {
	var calls sync.WaitGroup
	for _, partition := range c.used {
		calls.Go(func() { f(partition) })
	}
	calls.Wait()
}

// fail ends the check, unless it has failed before. It tells the story of the culprit's key, if there is a culprit.
func (c *checker[A]) fail(summary string, culprit *operation, advice string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var h history
	if culprit != nil {
		h = c.histories[culprit.key]
	}
	c.cancel(fmt.Errorf("%s\nThe event: %s.\n\n%s\n%s", summary, c.event.name, tell(c.steps, h, culprit), advice))
}

// step adds a line to the story of the current event.
func (c *checker[A]) step(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.steps = append(c.steps, note{c.now(), "* " + fmt.Sprintf(format, args...)})
}

// latest returns the latest topology that any node has had.
func (c *checker[A]) latest() *clusterkit.Topology {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.serving {
		if t := p.node.Snapshot(); t.Version > c.topology.Version {
			c.topology = t
		}
	}
	return c.topology
}

// usedPartitions returns the latest state of the partitions that get keys.
func (c *checker[A]) usedPartitions() (used []*clusterkit.Partition) {
	all := c.latest().Partitions
	for _, partition := range c.used {
		used = append(used, all[partition])
	}
	return used
}

// nodes returns the nodes that the clients call, in ascending order.
func (c *checker[A]) nodes() []int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(maps.Keys(c.serving))
}

func (c *checker[A]) now() time.Duration { return time.Since(c.cluster.started) }

func (c *checker[A]) sleep(d time.Duration) { wakeup.Sleep(c.ctx, d) }

// random returns a number below n. There is no seed, because the order of goroutines differs between runs anyway.
func random(n int) int { return rand.IntN(n) } //#nosec G404 -- this is a test's choice, and no secret

// pick returns a random element, or the zero value if there is none.
func pick[T any](choices []T) (choice T) {
	if len(choices) == 0 {
		return choice
	}
	return choices[random(len(choices))]
}
