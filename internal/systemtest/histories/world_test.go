package histories

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// settings describes a cluster. The zero value has 12 partitions with 3 replicas, and the default lease.
type settings struct {
	partitions, replicas int
	minLease             time.Duration
	// option, if set, changes the options of a node further.
	option clustertest.Option
	// instantHooks makes the transition hooks return immediately, as they do without data.
	instantHooks bool
	// flakyHooks makes the transition hooks fail one call in four.
	flakyHooks bool
	// skipChecks, if set, selects the nodes whose topologies are not checked.
	skipChecks func(node int) bool
}

// world is a cluster whose nodes run a store, with the state of the checks. Start and stop nodes through the
// world, so that the checks know which processes should run.
type world struct {
	settings
	t       *testing.T
	cluster *clustertest.Cluster[*store]
	network *simnet.Network
	disks   map[int]*disk
	trace   *log.Logger

	background     sync.WaitGroup // clients and invariant checkers
	stopClients    context.CancelFunc
	unknownOutcome bool         // an admin operation returned ErrUnknown and may still commit
	dataLosses     atomic.Int64 // number of events that report a loss of data

	mu            sync.Mutex               // guards the fields below
	incarnations  map[int]uint64           // of the nodes that have started, until the test ends them
	owners        map[partitionEpoch]owner // the primary seen for each partition and epoch
	violations    []error
	writeSeq      uint64            // sequence number of the last write
	acked         map[string]record // newest acknowledged write, by key
	tracedVersion uint64            // highest topology version in the trace
}

// run plays a history in virtual time, in parallel with other tests. The world starts without nodes.
func run(t *testing.T, s settings, history func(*world)) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		var events strings.Builder
		w := &world{
			settings: s, t: t, trace: log.New(&events, "", log.Lmicroseconds|log.LUTC), stopClients: func() {},
			disks: make(map[int]*disk), incarnations: make(map[int]uint64),
			owners: make(map[partitionEpoch]owner), acked: make(map[string]record),
		}
		t.Cleanup(func() { // It runs after the cluster has stopped.
			w.background.Wait()
			if err := w.takeViolations(); err != nil {
				t.Error(err)
			}
			if t.Failed() || *onlySeed != 0 {
				t.Logf("events in virtual time:\n%s", &events)
			}
		})
		w.cluster = clustertest.NewCluster(t, 0, w.setUp, w.configure)
		w.network = simnet.Of(w.cluster)
		defer func() {
			w.stopClients()
			w.kill(w.cluster.Running()...)
		}()
		history(w)
	})
}

func (w *world) configure(i int, o *clusterkit.Options) {
	o.Config = &clusterkit.Config{PartitionCount: cmp.Or(w.partitions, 12), ReplicationFactor: cmp.Or(w.replicas, 3)}
	o.Failover.MinLease = w.minLease
	if *onlySeed != 0 {
		o.Logger = slog.New(slog.NewTextHandler(os.Stderr, nil)).With("node", o.NodeID)
	}
	if w.option != nil {
		w.option(i, o)
	}
	if volatile := o.Storage == clusterkit.StorageVolatile; volatile || w.disks[i] == nil {
		ip, _, _ := strings.Cut(o.HTTPAddr, ":")
		w.disks[i] = &disk{host: ip, volatile: volatile, replicas: make(map[int]*replica)}
	}
}

func (w *world) setUp(kit *clusterkit.ClusterKit) *store {
	i := nodeNumber(kit.GetMyNodeID())
	s := newStore(w, i, kit)
	kit.OnTransition(s.transition)
	kit.OnSplit(s.split)
	if !s.disk.volatile {
		kit.OnPosition(s.disk.position)
	}
	kit.OnEvent(func(e public.Event) {
		if e.Kind == public.EventDataLoss {
			w.tracef("%s reports data loss in %v", nodeID(i), e.Partitions)
			w.dataLosses.Add(1)
		}
	})
	return s
}

// driftingClock runs faster or slower than another clock.
type driftingClock struct {
	exact clusterkit.Clock
	// rate is the speed in thousandths. At 1000, the clock does not drift.
	rate int
}

func (c driftingClock) Now() time.Duration { return c.exact.Now() * time.Duration(c.rate) / 1000 }

func nodeID(i int) string { return "node-" + strconv.Itoa(i) }

// nodeNumber is the inverse of nodeID. It returns -1 for an empty ID.
func nodeNumber(id string) int {
	i, err := strconv.Atoi(strings.TrimPrefix(id, "node-"))
	if err != nil {
		return -1
	}
	return i
}

// nodeRange returns the numbers from first to end-1.
func nodeRange(first, end int) (nodes []int) {
	for i := first; i < end; i++ {
		nodes = append(nodes, i)
	}
	return nodes
}

func (w *world) tracef(format string, args ...any) { w.trace.Printf(format, args...) }

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// form starts nodes one at a time, and waits until the cluster has settled. Node 0 is the Raft leader.
func (w *world) form(nodes int) {
	w.t.Helper()
	for i := range nodes {
		w.start(i)
	}
	w.awaitSettled(30 * time.Second)
}

// start starts nodes together, for the first time or again.
func (w *world) start(nodes ...int) {
	w.t.Helper()
	w.tracef("start %v", nodes)
	w.cluster.Restart(nodes...)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, i := range nodes {
		kit := w.cluster.Node(i)
		incarnation := attach.Of(kit).Incarnation()
		w.incarnations[i] = incarnation
		w.background.Go(func() {
			if w.skipChecks == nil || !w.skipChecks(i) {
				w.checkTopologies(kit)
			}
			<-kit.Done()
			if w.shouldRun(i, incarnation) {
				w.recordViolation(fmt.Errorf("%s has stopped by itself: %w", nodeID(i), kit.Err()))
			}
		})
	}
}

// shouldRun reports whether the test has started this process of node i, and has not ended it.
func (w *world) shouldRun(i int, incarnation uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.incarnations[i] == incarnation
}

// expectExit records that the cluster may report the nodes as crashed from now on.
func (w *world) expectExit(nodes ...int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, i := range nodes {
		delete(w.incarnations, i)
	}
}

func (w *world) kill(nodes ...int) {
	w.tracef("kill %v", nodes)
	w.expectExit(nodes...)
	w.cluster.Kill(nodes...)
}

// stop shuts a node down gracefully. Faults can block its handover, and the store does not depend on that.
func (w *world) stop(i int) {
	w.t.Helper()
	w.tracef("stop %s", nodeID(i))
	w.expectExit(i)
	err := w.cluster.Stop(i)
	w.tracef("stopped %s: %v", nodeID(i), err)
	if !errors.Is(err, clusterkit.ErrShutdownIncomplete) {
		w.must(err)
	}
}

// wipe erases the application data, identity and Raft log of a node that does not run.
func (w *world) wipe(i int) {
	w.tracef("wipe %s", nodeID(i))
	delete(w.disks, i)
	w.must(os.RemoveAll(w.cluster.DataDir(i)))
}

// isolate cuts all links of a node. Unlike Cluster.Partition, it adds to the earlier faults.
func (w *world) isolate(i int) {
	w.tracef("isolate %s", nodeID(i))
	w.network.Isolate(w.cluster.App(i).ip)
}

func (w *world) heal() {
	w.tracef("heal the network")
	w.cluster.Heal()
}

// runningNode returns the store and the ClusterKit of node i. Both are nil if it is not running.
func (w *world) runningNode(i int) (*store, *clusterkit.ClusterKit) {
	if !slices.Contains(w.cluster.Running(), i) {
		return nil, nil
	}
	s := w.cluster.App(i)
	return s, s.kit
}

// anyNode returns the number of a running node.
func (w *world) anyNode() int { return w.cluster.Running()[0] }

// topology returns the latest topology that node i has applied.
func (w *world) topology(i int) *topology.Topology { return attach.Of(w.cluster.Node(i)).Topology() }

// await polls until cond holds for the topology of every running node. It fails the test after the timeout.
func (w *world) await(timeout time.Duration, description string, cond func(*topology.Topology) bool) {
	w.t.Helper()
	if !w.reaches(timeout, cond) {
		w.t.Fatalf("not %s after %v\n%s", description, timeout, w.describe())
	}
}

// reaches reports whether cond holds for the topology of every running node within the timeout.
func (w *world) reaches(timeout time.Duration, cond func(*topology.Topology) bool) bool {
	lags := func(i int) bool { return !cond(w.topology(i)) }
	interval := max(time.Millisecond, timeout/10_000)
	for deadline := time.Now().Add(timeout); slices.ContainsFunc(w.cluster.Running(), lags); time.Sleep(interval) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

// awaitSettled waits for a steady state. Unlike Cluster.WaitHealthy, it does not ask the planner to hurry.
func (w *world) awaitSettled(timeout time.Duration) {
	w.t.Helper()
	w.await(timeout, "settled", w.settled)
}

// killAndAwaitFailover limits the time from a crash until every other node knows the new primaries.
func (w *world) killAndAwaitFailover(i int, timeout time.Duration) {
	w.t.Helper()
	killed := make(chan struct{})
	go func() { // The failover runs while Kill waits for the goroutines of the node.
		defer close(killed)
		w.kill(i)
	}()
	defer func() { <-killed }()
	w.await(timeout, "failed over from "+nodeID(i), failedOver(i))
}

// failedOver is the condition that node i is marked down and every partition has another primary.
func failedOver(i int) func(*topology.Topology) bool {
	return func(t *topology.Topology) bool {
		for _, p := range t.Partitions {
			if p.Primary == nodeID(i) || p.Primary == "" {
				return false
			}
		}
		n := t.Node(nodeID(i))
		return n != nil && n.State == topology.NodeDown
	}
}

// settled reports whether the cluster is in a steady state: every running node is active, every
// partition has a primary and all its replicas, no move is in progress, and the load is balanced.
func (w *world) settled(t *topology.Topology) bool {
	running := w.cluster.Running()
	for _, i := range running {
		if !t.Active(nodeID(i)) {
			return false
		}
	}
	primaries, replicas := make(map[string]int), make(map[string]int)
	for _, p := range t.Partitions {
		live := 0
		for _, r := range p.Replicas {
			if r.State == topology.ReplicaInSync && t.Active(r.Node) {
				live++
				replicas[r.Node]++
			}
		}
		if p.Primary == "" || p.Move != nil || live < min(t.Config.ReplicationFactor, len(running)) {
			return false
		}
		primaries[p.Primary]++
	}
	return t.Bootstrapped() && isBalanced(primaries, running) && isBalanced(replicas, running)
}

// allServed reports whether every partition has a running primary that considers itself the primary.
func (w *world) allServed(t *topology.Topology) bool {
	for _, p := range t.Partitions {
		if _, kit := w.runningNode(nodeNumber(p.Primary)); kit == nil || !attach.Of(kit).IsPrimary(p) {
			return false
		}
	}
	return t.Bootstrapped()
}

// isBalanced reports whether the counts of the given nodes differ by at most one.
func isBalanced(counts map[string]int, nodes []int) bool {
	least, most := 1<<30, 0
	for _, i := range nodes {
		c := counts[nodeID(i)]
		least, most = min(least, c), max(most, c)
	}
	return most-least <= 1
}

// describe formats each running node's view of the members and of the unhealthy partitions.
func (w *world) describe() string {
	out := ""
	for _, i := range w.cluster.Running() {
		t := w.topology(i)
		out += fmt.Sprintf("%s at version %d:", nodeID(i), t.Version)
		for _, n := range t.Nodes {
			out += fmt.Sprintf(" %s.%d %s", n.ID, n.Incarnation, n.State)
			if n.Intent != "" || n.Suspension.InForce() || n.RestartTTL != 0 || n.Weight != 1 {
				out += fmt.Sprintf("(intent %q, suspended %v, restart %v, weight %d)",
					n.Intent, n.Suspension.InForce(), n.RestartTTL, n.Weight)
			}
		}
		if t.Pause != nil {
			out += fmt.Sprintf(" paused: %+v", *t.Pause)
		}
		out += fmt.Sprintf(" loads: %v", t.Public().Loads())
		out += "\n"
		for _, p := range t.Partitions {
			if p.State(t.Config.ReplicationFactor) != topology.StateHealthy {
				out += fmt.Sprintf("  %s epoch %d primary %q replicas %v move %+v\n",
					p.ID, p.Epoch, p.Primary, p.Replicas, p.Move)
			}
		}
	}
	return out
}

// traceVersion records that a node applied a topology version. If the node is the first to reach that
// version, the event also lists what changed.
func (w *world) traceVersion(node string, before, after *topology.Topology) {
	w.mu.Lock()
	first := after.Version > w.tracedVersion
	w.tracedVersion = max(w.tracedVersion, after.Version)
	w.mu.Unlock()
	changes := ""
	if first {
		changes = describeChanges(before, after)
	}
	w.tracef("%s applied version %d%s", node, after.Version, changes)
}

// describeChanges formats the nodes and partitions that differ between two topologies.
func describeChanges(before, after *topology.Topology) string {
	var b strings.Builder
	for _, n := range after.Nodes {
		if old := before.Node(n.ID); old == nil || old.State != n.State || old.Incarnation != n.Incarnation {
			fmt.Fprintf(&b, "; %s.%d is %s", n.ID, n.Incarnation, n.State)
		}
	}
	for _, c := range topology.Diff(before, after) {
		p := c.After
		fmt.Fprintf(&b, "; %s has epoch %d, primary %q, replicas", p.ID, p.Epoch, p.Primary)
		for _, r := range p.Replicas {
			fmt.Fprintf(&b, " %s:%s", r.Node, r.State)
		}
		if p.Move != nil {
			fmt.Fprintf(&b, ", move %d at %s", p.Move.Session, p.Move.Stage)
		}
	}
	return b.String()
}
