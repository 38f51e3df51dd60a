package matrix

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// callLimit is how long a call may retry. It is longer than a failover, so a call that fails has seen an outage.
	callLimit = 5 * time.Second
	// usualInterval is the time between two background calls. A burst before each action adds the calls that
	// matter most, so this can be long, which keeps the minutes of an absence cheap.
	usualInterval = time.Second
	// burstSize is the number of calls that are in flight when an action begins.
	burstSize = 8
	// burstLead is a little more than one network delay, so that the action finds those calls half done.
	burstLead = 500 * time.Microsecond
)

// load makes calls through all nodes in turn. Each call has its own goroutine, so a stuck one delays no other.
type load struct {
	world *world
	calls sync.WaitGroup
	// interval is the time between two background calls.
	interval atomic.Int64
	// mayFail is true during world.outage.
	mayFail atomic.Bool
	// lastKey numbers the keys, and lastTurn the choices of a node.
	lastKey, lastTurn atomic.Int64

	mu sync.Mutex
	// entries are the nodes that a load balancer would use: they have started, and were not told to stop.
	entries []entry
	// failures describes the calls that have failed since the event began.
	failures []string
}

// entry is a process that takes calls.
type entry struct {
	number int
	node   *clusterkit.ClusterKit
	app    app
	// ctx ends when the process stops taking calls. That cancels its calls, which then do not count as failures.
	ctx    context.Context
	cancel context.CancelFunc
}

// start begins the background calls. The result ends them, and waits for all calls.
func (l *load) start() (stop func()) {
	l.interval.Store(int64(usualInterval))
	l.forgetFailedCalls()
	ctx, cancel := context.WithCancel(context.Background())
	l.calls.Go(func() {
		for wakeup.Sleep(ctx, time.Duration(l.interval.Load())) {
			l.launch()
		}
	})
	l.calls.Go(func() {
		for l.world.monitor != nil && wakeup.Sleep(ctx, probePeriod) {
			if l.interval.Load() <= int64(usualInterval) { // Otherwise the event needs an idle cluster.
				l.probe()
			}
		}
	})
	return func() {
		cancel()
		l.calls.Wait()
	}
}

// probe starts a call for each partition through each node, so that the monitor overlooks no outage.
func (l *load) probe() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.entries) == 0 {
		l.world.monitor.recordFailure(time.Now())
	}
	for _, e := range l.entries {
		l.calls.Go(func() {
			_ = l.world.inEachPartition(e, func(key string) error { return l.call(e, key) }) // call records failures.
		})
	}
}

// burst returns while several new calls are in flight.
func (l *load) burst() {
	for range burstSize {
		l.launch()
	}
	time.Sleep(burstLead)
}

// launch starts a call through the next node. A store then also reads an earlier key.
func (l *load) launch() {
	e, ok := l.nextEntry()
	if !ok {
		return
	}
	l.calls.Go(func() { _ = l.askAll(e) }) // It records its own failure.
	l.calls.Go(func() {
		if l.call(e, l.newKey()) != nil {
			return
		}
		if keys := l.world.ledger.keys(); len(keys) > 0 {
			_ = l.read(e, keys[rand.N(len(keys))]) // The audit reads all keys again.
		}
	})
}

func (l *load) newKey() string { return fmt.Sprintf("key-%05d", l.lastKey.Add(1)) }

func (l *load) nextEntry() (entry, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.entries) == 0 {
		return entry{}, false
	}
	return l.entries[int(l.lastTurn.Add(1))%len(l.entries)], true
}

// oldestEntry returns the process that has taken calls for longest. Unlike nextEntry, it uses up no turn.
func (l *load) oldestEntry() (entry, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.entries) == 0 {
		return entry{}, false
	}
	return l.entries[0], true
}

// call makes one call and records its outcome. It fails the test if the node reports "healthy" during the last
// second of a call that fails.
func (l *load) call(e entry, key string) error {
	ctx, cancel := context.WithTimeout(e.ctx, callLimit)
	defer cancel()
	isHealthy := func() bool { return e.node.Health().Status == clusterkit.Healthy }
	var wasHealthy atomic.Bool
	defer time.AfterFunc(callLimit-time.Second, func() { wasHealthy.Store(isHealthy()) }).Stop()

	_, isStore := e.app.(store)
	if isStore {
		l.world.ledger.begin(key, l.world.reportedLosses(e.node, key))
	}
	mayFail, began := l.mayFail.Load(), time.Now()
	err := checked(l.world.t, e.app.call(ctx, key))
	if isStore {
		l.world.ledger.end(key, err)
	}
	if err == nil || e.ctx.Err() != nil {
		return err
	}
	l.world.monitor.recordFailure(began)
	failure := fmt.Sprintf("at %v, the call of %s through %s failed: %v", l.world.now(), key, nodeID(e.number), err)
	if wasHealthy.Load() && isHealthy() {
		l.world.t.Errorf("the node reports a healthy cluster, but %s", failure)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !mayFail && !l.mayFail.Load() {
		l.failures = append(l.failures, failure)
	}
	return err
}

// read tells the ledger if an acknowledged key is missing.
func (l *load) read(e entry, key string) error {
	ctx, cancel := context.WithTimeout(e.ctx, callLimit)
	defer cancel()
	found, err := e.app.(store).has(ctx, key)
	if err == nil && !found {
		l.world.ledger.miss(key)
	}
	return err
}

// losses returns the Partition.Losses of a key, or 0 if the node has no topology yet.
func losses(node *clusterkit.ClusterKit, key string) uint64 {
	p, err := node.GetPartition(key)
	if err != nil {
		return 0
	}
	return p.Losses
}

// reportedLosses returns how often the feature has been told of the loss of a key's partition.
func (w *world) reportedLosses(node *clusterkit.ClusterKit, key string) uint64 {
	if p, err := node.GetPartition(key); err == nil && w.feature.hasStates {
		return w.states.lossesOf(p.Index)
	}
	return losses(node, key)
}

// admit sends calls to the current process of a node.
func (l *load) admit(number int) {
	ctx, cancel := context.WithCancel(context.Background())
	cluster := l.world.cluster
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries = append(l.entries, entry{number, cluster.Node(number), cluster.App(number), ctx, cancel})
}

// withdraw cancels the calls that were made through a node, and makes no more. Other nodes still send it theirs.
func (l *load) withdraw(number int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var remaining []entry
	for _, e := range l.entries {
		if e.number == number {
			e.cancel()
		} else {
			remaining = append(remaining, e)
		}
	}
	l.entries = remaining
}

// entryOf returns the entry of a node that was admitted.
func (l *load) entryOf(number int) entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.entries {
		if e.number == number {
			return e
		}
	}
	panic(nodeID(number) + " takes no calls")
}

func (l *load) failedCalls() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failures
}

func (l *load) forgetFailedCalls() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failures = nil
}
