package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	// failoverTimeout limits the time from a crash until no topology names the node as a primary.
	failoverTimeout = 5 * time.Second
	// recoveryTimeout limits the time from the end of any fault until all replicas are in sync.
	recoveryTimeout = 10 * time.Second
	// readyTimeout limits the start of a node.
	readyTimeout = 30 * time.Second
	// minOperations is the number of responses below which a check proves nothing.
	minOperations = 50
)

// trial is one run of a scenario. Like testing.T, its helpers end the scenario when they fail, so
// only the scenario's own goroutine may call them.
type trial struct {
	*cluster.Cluster
	scenario
	ctx        context.Context
	deployment cluster.Deployment
	rng        *rand.Rand
	ledger     *check.Ledger
	clients    *clients
	metrics    *report.Report

	start    time.Time // of the fault
	active   fault.Active
	departed []*cluster.Node  // healing does not start these
	failures map[string]error // by check
}

// execute runs the scenario under load, heals the cluster, and applies the common checks.
func (t *trial) execute(keyPrefix string) {
	observing, stopObserving := context.WithCancel(t.ctx)
	var observer sync.WaitGroup
	ask := check.GetOwnership
	if t.staleClaims {
		ask = withStaleClaims(ask)
	}
	observer.Go(func() { t.ledger.Observe(observing, t.Cluster, ask) })
	defer observer.Wait()
	defer stopObserving()
	t.clients = startClients(t.ctx, t.Cluster, keyPrefix, t.rng.Uint64(), t.falseAcks)

	_ = cluster.Sleep(t.ctx, time.Second) // the caller handles cancellation
	t.check("traffic", t.poll(10*time.Second, "traffic before the fault", func() error {
		return enoughOperations(t.clients.Result())
	}))
	_, epochsBefore := t.ledger.Counts()
	t.start = time.Now()
	var script sync.WaitGroup
	script.Go(func() { t.run(t) })
	script.Wait()
	if !t.outage {
		t.check("traffic", enoughOperations(t.clients.since(t.start)))
	}

	faultEnd := time.Now()
	if !t.skipHealing {
		t.check("scenario", t.heal())
	}
	t.check("agree", t.agree(recoveryTimeout))
	t.addDuration("recovery", time.Since(faultEnd))
	_ = cluster.Sleep(t.ctx, 500*time.Millisecond) // the history also covers the recovered cluster
	t.clients.Stop()
	t.Spec.Network.Heal() // the final reads need a quorum, even with skipHealing
	t.checkSafety(epochsBefore)
}

// withStaleClaims imitates nodes that keep serving without a lease: a node that claims no partition repeats its
// last claim instead.
func withStaleClaims(ask check.OwnershipFunc) check.OwnershipFunc {
	var mu sync.Mutex
	lastClaims := make(map[*cluster.Node]map[string]uint64)
	return func(ctx context.Context, n *cluster.Node) (check.Ownership, error) {
		ownership, err := ask(ctx, n)
		mu.Lock()
		defer mu.Unlock()
		if len(ownership.Primaries) > 0 {
			lastClaims[n] = ownership.Primaries
		}
		ownership.Primaries = lastClaims[n]
		return ownership, err
	}
}

func (t *trial) checkSafety(epochsBefore uint64) {
	t.check("history", t.within(20*time.Second, t.clients.readAll))
	t.check("history", t.clients.history.Check(time.Minute))
	t.check("replicas", t.within(recoveryTimeout, func(ctx context.Context) error {
		return check.ReplicasAgree(ctx, t.Cluster)
	}))
	t.check("primaries", t.ledger.Err())
	claims, epochs := t.ledger.Counts()
	if claims < minOperations {
		t.check("traffic", fmt.Errorf("the nodes reported their primaries only %d times", claims))
	}
	epochs -= epochsBefore
	if epochs > t.maxEpochs {
		t.check("epochs", fmt.Errorf("the epochs grew by %d, want at most %d", epochs, t.maxEpochs))
	}
	succeeded, failed := t.clients.history.Counts()
	t.addCount("epochs", int(epochs)) //#nosec G115 -- a small count
	t.addCount("successful operations", succeeded)
	t.addCount("failed operations", failed)
}

func enoughOperations(r workload.Result) error {
	if count := r.Succeeded().Count(); count < minOperations {
		return fmt.Errorf("only %d operations succeeded, want at least %d", count, minOperations)
	}
	return nil
}

// check records a failure of the named check, unless err is nil.
func (t *trial) check(name string, err error) {
	if err != nil {
		t.failures[name] = errors.Join(t.failures[name], err)
	}
}

// must ends the scenario unless err is nil.
func (t *trial) must(err error) {
	if err != nil {
		t.check("scenario", fmt.Errorf("%w%s", err, t.describeNodes()))
		runtime.Goexit()
	}
}

// require ends the scenario with the given message unless the condition holds.
func (t *trial) require(condition bool, format string, args ...any) {
	if !condition {
		t.must(fmt.Errorf(format, args...))
	}
}

func (t *trial) addDuration(metric string, d time.Duration) {
	t.metrics.AddDuration(t.name, report.Metric{Name: metric}, d)
}

func (t *trial) addCount(metric string, count int) {
	t.metrics.Add(t.name, report.Metric{Name: metric}, float64(count))
}

// addSlowestWrite reports the slowest write of the fault through the given nodes, or through all.
func (t *trial) addSlowestWrite(nodes ...*cluster.Node) {
	t.addDuration("slowest write", t.clients.since(t.start, nodes...).Writes().Percentile(100))
}

func (t *trial) sleep(d time.Duration) { t.must(cluster.Sleep(t.ctx, d)) }

func (t *trial) within(timeout time.Duration, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	return f(ctx)
}

func (t *trial) poll(timeout time.Duration, condition string, try func() error) error {
	return t.within(timeout, func(ctx context.Context) error { return cluster.Poll(ctx, condition, try) })
}

// post sends an operation to the cluster.
func (t *trial) post(path string, body any) error {
	return t.within(time.Minute, func(ctx context.Context) error { return t.Post(ctx, path, body) })
}

// inject starts a fault, which lasts until the cluster is healed or the returned function is called.
func (t *trial) inject(f fault.Fault, nodes ...*cluster.Node) fault.Heal {
	heal, err := f.Inject(t.ctx, t.deployment, nodes...)
	t.must(err)
	t.active = append(t.active, heal)
	return heal
}

// heal ends all faults, and starts every stopped node that has not departed.
func (t *trial) heal() error {
	t.Spec.Network.Heal()
	err := t.active.Heal(t.ctx)
	for _, n := range t.Nodes() {
		if !n.Running() && !slices.Contains(t.departed, n) {
			err = errors.Join(err, n.Start())
		}
	}
	return err
}

// agree waits until all running nodes have the same topology, in which every replica is in sync.
func (t *trial) agree(timeout time.Duration) error {
	err := t.within(timeout+t.backoff, func(ctx context.Context) error {
		return t.Wait(ctx, "a common healthy topology", func(v cluster.Views) bool { return v.Agree() && v.Healthy() })
	})
	if err != nil {
		return fmt.Errorf("%w%s", err, t.describeNodes())
	}
	return nil
}

// waitFailover waits until no other node names one of the victims as a primary, and reports the time.
func (t *trial) waitFailover(timeout time.Duration, victims ...*cluster.Node) {
	watcher := cluster.Watch(t.ctx, t.Running(victims...))
	defer watcher.Stop()
	t.must(t.within(timeout, func(ctx context.Context) error {
		return watcher.Wait(ctx, "the failover", func(v cluster.Views) bool { return v.Replaced(victims...) })
	}))
	t.addDuration("failover", time.Since(t.start))
}

func (t *trial) topology() *api.Document {
	doc, err := t.Topology(t.ctx)
	t.must(err)
	return doc
}

func (t *trial) leader() (leader *cluster.Node) {
	t.must(t.within(readyTimeout, func(ctx context.Context) (err error) {
		leader, err = t.Leader(ctx)
		return err
	}))
	return leader
}

// follower returns a random one of the Raft followers that have the most primaries.
func (t *trial) follower() *cluster.Node {
	followers := t.Running(t.leader())
	t.require(len(followers) > 0, "no follower is running")
	t.rng.Shuffle(len(followers), func(i, j int) { followers[i], followers[j] = followers[j], followers[i] })
	primaries, _ := cluster.Loads(t.topology())
	return slices.MaxFunc(followers, func(a, b *cluster.Node) int { return primaries[a.ID] - primaries[b.ID] })
}

func (t *trial) randomNode(nodes []*cluster.Node) *cluster.Node { return nodes[t.rng.IntN(len(nodes))] }

// describeNodes returns a line for each running node, for failure messages.
func (t *trial) describeNodes() (text string) {
	for _, n := range t.Running() {
		var doc api.Document
		if err := n.Get(t.ctx, "/cluster", &doc); err != nil {
			text += fmt.Sprintf("\n  %s: %v", n.ID, err)
			continue
		}
		states := make(map[string]int)
		for _, p := range doc.Cluster.PartitionMap.Partitions {
			states[p.State]++
		}
		primaries, _ := cluster.Loads(&doc)
		text += fmt.Sprintf("\n  %s: version %d, partitions %v, primaries %v",
			n.ID, doc.Cluster.Version, states, primaries)
	}
	return text
}
