package sim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/testutil/topologytest"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// World is a simulated cluster. Call its methods from one goroutine inside a synctest bubble, unless a
// method documents otherwise. Nodes are identified by numbers that start at 1.
type World struct {
	Net       *simnet.Network
	dir       string
	config    clusterkit.Config
	start     time.Time
	clockRate func(node int) int    // returns the Clock.Rate of a node; nil means no drift
	zone      func(node int) string // returns the zone of a node; nil means no zones
	minLease  time.Duration         // Failover.MinLease of all nodes
	// skipChecks selects the nodes whose topologies are not checked. If it is nil, all are checked.
	skipChecks func(node int) bool
	nodes      map[int]*Node
	logger     *slog.Logger

	background sync.WaitGroup // clients and invariant checkers
	crashed    sync.WaitGroup // crashed nodes that have not released their files yet

	instantHooks   bool               // transition hooks return immediately, as they do without data
	flakyHooks     bool               // transition hooks fail at random
	unknownOutcome bool               // an admin operation returned ErrUnknown and may still commit
	stopClients    context.CancelFunc // nil until StartClients is called
	disks          map[int]*disk
	volatile       bool        // applications lose their data on restart
	trace          *eventTrace // nil disables tracing

	mu            sync.Mutex               // guards the fields below, Node.Kit and Node.store
	owners        map[partitionEpoch]owner // the primary seen for each partition and epoch
	violations    []error
	writeSeq      uint64            // sequence number of the last write
	dataLosses    int               // number of partitions reported to OnEvent hooks
	acks          int               // number of acknowledged writes
	acked         map[string]record // newest acknowledged write, by key
	tracedVersion uint64            // highest topology version in the trace
}

// Node is one simulated node, which may be running or stopped.
type Node struct {
	Host       *simnet.Host
	Kit        *clusterkit.ClusterKit // nil while the node is not running
	stopChecks context.CancelFunc

	store   *store    // the application on this node
	process processID // the running process; zero once it starts to exit
}

// processID identifies one run of a node. It is decoded from the node's identity.json.
type processID struct {
	UUID        string `json:"uuid"`
	Incarnation uint64 `json:"incarnation"`
}

// nominalClockRate is the Rate of a Clock that does not drift.
const nominalClockRate = 1000

// Clock is a clusterkit.Clock that runs faster or slower than virtual time, to simulate drift.
type Clock struct {
	start time.Time
	// Rate is the clock's speed in thousandths. A clock with Rate 1000 does not drift.
	Rate int
}

// Now returns the time that has elapsed on this clock since the world was created.
func (c Clock) Now() time.Duration {
	return time.Since(c.start) * time.Duration(c.Rate) / nominalClockRate
}

// maxViolations is the number of invariant violations that a World keeps.
const maxViolations = 10

// shutdownGrace is how long Close waits for background goroutines. It exceeds every probe and dial timeout.
const shutdownGrace = 30 * time.Second

// partitionEpoch identifies one epoch of one partition.
type partitionEpoch struct {
	partition int
	epoch     uint64
}

// owner identifies the process that is the primary during an epoch.
type owner struct {
	node        string
	incarnation uint64
}

// New returns a world without nodes. dir holds the nodes' data.
func New(dir string, seed uint64, partitions, replicas int, logger *slog.Logger) *World {
	return &World{
		Net:    simnet.New(seed),
		start:  time.Now(),
		dir:    dir,
		nodes:  make(map[int]*Node),
		owners: make(map[partitionEpoch]owner),
		logger: logger,
		disks:  make(map[int]*disk),
		acked:  make(map[string]record),
		config: clusterkit.Config{ClusterName: "sim", PartitionCount: partitions, ReplicationFactor: replicas},
	}
}

// NodeID returns the ID of node i.
func NodeID(i int) string { return "node-" + strconv.Itoa(i) }

// nodeNumber is the inverse of NodeID. It returns 0, which is no node's number, for an empty ID.
func nodeNumber(id string) int {
	i, _ := strconv.Atoi(strings.TrimPrefix(id, "node-"))
	return i
}

func nodeIP(i int) string { return fmt.Sprintf("10.0.%d.%d", i>>8, i&255) }

// options returns the options of node i.
func (w *World) options(i int, host *simnet.Host) clusterkit.Options {
	config := w.config
	clock := Clock{start: w.start, Rate: nominalClockRate}
	if w.clockRate != nil {
		clock.Rate = w.clockRate(i)
	}
	zone := ""
	if w.zone != nil {
		zone = w.zone(i)
	}
	o := clusterkit.Options{
		NodeID:   NodeID(i),
		HTTPAddr: nodeIP(i) + ":8080", RaftAddr: nodeIP(i) + ":9001", GossipAddr: nodeIP(i) + ":10001",
		DataDir: filepath.Join(w.dir, NodeID(i)), Config: &config, Zone: zone, Network: host, Clock: clock,
		Logger: w.logger.With("node", NodeID(i)),
		// only the nodes can access the simulated network,
		Failover: clusterkit.Failover{MinLease: w.minLease},
		Security: clusterkit.Security{Insecure: true},
	}
	if w.volatile {
		o.Storage = clusterkit.StorageVolatile
	}
	if i > 1 {
		o.JoinAddr = nodeIP(1) + ":8080"
	}
	return o
}

// Start starts a node, for the first time or again. Different nodes may be started concurrently.
func (w *World) Start(i int) error {
	w.mu.Lock()
	n, ok := w.nodes[i]
	if !ok {
		n = &Node{Host: w.Net.Host(nodeIP(i))}
		w.nodes[i] = n
	}
	if w.disks[i] == nil || w.volatile {
		w.disks[i] = &disk{replicas: make(map[int]*replica)}
	}
	data := w.disks[i]
	seed := uint64(len(w.nodes))
	w.mu.Unlock()
	if n.Kit != nil {
		return fmt.Errorf("sim: %s is already running", NodeID(i))
	}
	o := w.options(i, n.Host)
	kit, err := clusterkit.NewClusterKit(o)
	if err != nil {
		return err
	}
	app := newStore(w, i, data, seed)
	app.flakyHooks = w.flakyHooks
	kit.OnTransition(app.transitionHook(kit))
	kit.OnSplit(app.split)
	if !w.volatile {
		kit.OnPosition(app.disk.position)
	}
	kit.OnEvent(func(e public.Event) {
		if e.Kind == public.EventDataLoss {
			w.tracef("%s reports data loss in %v", NodeID(i), e.Partitions)
			w.mu.Lock()
			defer w.mu.Unlock()
			w.dataLosses += len(e.Partitions)
		}
	})
	ctx, stop := context.WithCancel(context.Background())
	w.mu.Lock()
	n.Kit = kit
	n.stopChecks = stop
	n.store = app
	w.mu.Unlock()
	w.tracef("start %s", NodeID(i))
	if err := kit.Start(); err != nil {
		stop()
		w.markStopped(n)
		return err
	}
	if w.skipChecks == nil || !w.skipChecks(i) {
		w.background.Go(func() { w.checkTopologies(ctx, kit) })
	}
	var process processID
	b, err := os.ReadFile(filepath.Join(o.DataDir, "identity.json"))
	if err == nil {
		err = json.Unmarshal(b, &process)
	}
	w.mu.Lock()
	n.process = process
	w.mu.Unlock()
	return err
}

// Crash simulates kill -9. It closes the host's sockets first, so that peers do not see the node shut
// down.
func (w *World) Crash(i int) error {
	n, ok := w.nodes[i]
	if !ok || n.Kit == nil {
		return fmt.Errorf("sim: %s is not running", NodeID(i))
	}
	w.tracef("crash %s", NodeID(i))
	w.markExiting(n)
	n.Host.Crash()
	kit := n.Kit
	n.stopChecks()
	w.markStopped(n)
	// Stop the node in the background to release its files. Call WaitCrashed before restarting it.
	w.crashed.Go(func() { _ = kit.Stop() }) // its sockets are closed, so it sends no leave message
	return nil
}

// Stop shuts a node down gracefully.
func (w *World) Stop(i int) error {
	n, ok := w.nodes[i]
	if !ok || n.Kit == nil {
		return fmt.Errorf("sim: %s is not running", NodeID(i))
	}
	w.tracef("stop %s", NodeID(i))
	w.markExiting(n)
	n.stopChecks()
	err := n.Kit.Stop()
	w.markStopped(n)
	w.tracef("stopped %s: %v", NodeID(i), err)
	if errors.Is(err, clusterkit.ErrShutdownIncomplete) {
		return nil // Faults can block a handover, and the store does not depend on it.
	}
	return err
}

// markExiting records that the cluster may report the node as crashed from now on.
func (w *World) markExiting(n *Node) {
	w.mu.Lock()
	defer w.mu.Unlock()
	n.process = processID{}
}

// markStopped records that the node is no longer running.
func (w *World) markStopped(n *Node) {
	w.mu.Lock()
	defer w.mu.Unlock()
	n.Kit = nil
}

// Running returns the numbers of the running nodes in ascending order.
func (w *World) Running() []int {
	w.mu.Lock()
	defer w.mu.Unlock()
	var out []int
	for _, i := range slices.Sorted(maps.Keys(w.nodes)) {
		if w.nodes[i].Kit != nil {
			out = append(out, i)
		}
	}
	return out
}

// WaitCrashed waits until crashed nodes have released their files.
func (w *World) WaitCrashed() { w.crashed.Wait() }

// Topology returns the latest topology that node i has applied. The node must be running.
func (w *World) Topology(i int) *topology.Topology { return tablehost.Of(w.nodes[i].Kit).Topology() }

// Close stops the clients and all nodes. It returns the recorded invariant violations.
func (w *World) Close() error {
	if w.stopClients != nil {
		w.stopClients()
	}
	for _, i := range w.Running() {
		if err := w.Stop(i); err != nil {
			w.recordViolation(fmt.Errorf("stop %s: %w", NodeID(i), err))
		}
	}
	w.background.Wait()
	w.crashed.Wait()
	// memberlist does not wait for in-flight probes when it shuts down. Let them time out, so that no
	// goroutine outlives the bubble.
	time.Sleep(shutdownGrace)
	w.mu.Lock()
	defer w.mu.Unlock()
	return errors.Join(w.violations...)
}

// recordViolation records an invariant violation for Close to return. It keeps the first maxViolations.
func (w *World) recordViolation(err error) {
	w.tracef("invariant violated: %v", err)
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.violations) < maxViolations {
		w.violations = append(w.violations, err)
	}
}

// checkTopologies checks the invariants on each topology that a node publishes, until ctx is canceled.
func (w *World) checkTopologies(ctx context.Context, kit *clusterkit.ClusterKit) {
	last := &topology.Topology{}
	for kit.WaitVersion(ctx, last.Version+1) == nil {
		current := tablehost.Of(kit).Topology()
		w.traceVersion(kit.GetMyNodeID(), last, current)
		if err := fsm.Check(current); err != nil {
			w.recordViolation(fmt.Errorf("%s at version %d: %w", kit.GetMyNodeID(), current.Version, err))
		}
		if last.Bootstrapped() {
			if err := topologytest.CheckStep(last, current); err != nil {
				w.recordViolation(fmt.Errorf("%s from version %d to %d: %w",
					kit.GetMyNodeID(), last.Version, current.Version, err))
			}
		}
		for i, p := range current.Partitions {
			if p.Primary != "" {
				w.checkEpochOwner(partitionEpoch{i, p.Epoch}, owner{p.Primary, p.PrimaryIncarnation})
			}
		}
		for _, n := range current.Nodes {
			if n.State == topology.NodeDown && n.Reason == topology.DownCrash {
				// The upper 32 bits hold the incarnation from identity.json. See raftstore.Identity.RunID.
				w.checkCrashReport(n.ID, processID{n.UUID, n.Incarnation >> 32})
			}
		}
		last = current
		w.checkOwners()
	}
}

// checkEpochOwner checks that an epoch of a partition has the same primary on all nodes at all times.
func (w *World) checkEpochOwner(e partitionEpoch, o owner) {
	w.mu.Lock()
	before, known := w.owners[e]
	w.owners[e] = o
	w.mu.Unlock()
	if known && before != o {
		w.recordViolation(fmt.Errorf("partition %d, epoch %d: first %v, then %v", e.partition, e.epoch, before, o))
	}
}

// checkCrashReport checks that a process that the topology reports as crashed has really exited. A
// crash report revokes the lease immediately, so a false report would allow two primaries.
func (w *World) checkCrashReport(id string, process processID) {
	w.mu.Lock()
	n := w.nodes[nodeNumber(id)]
	running := n != nil && n.process == process
	w.mu.Unlock()
	if running {
		w.recordViolation(fmt.Errorf("%s (incarnation %d) is running but is reported as crashed",
			id, process.Incarnation))
	}
}

// Await polls until cond holds for the topology of every running node. The timeout is in virtual time.
// The description names the awaited state in the error.
func (w *World) Await(timeout time.Duration, description string, cond func(*topology.Topology) bool) error {
	deadline := time.Now().Add(timeout)
	for {
		laggingNode := ""
		for _, i := range w.Running() {
			if !cond(w.Topology(i)) {
				laggingNode = NodeID(i)
				break
			}
		}
		if laggingNode == "" {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("sim: %s after %v: not %s\n%s", laggingNode, timeout, description, w.Describe())
		}
		time.Sleep(time.Millisecond)
	}
}

// Settled reports whether the cluster is in a steady state: every running node is active, every
// partition has a primary and all its replicas, no move is in progress, and the load is balanced.
func (w *World) Settled(t *topology.Topology) bool {
	running := w.Running()
	for _, i := range running {
		if !t.Active(NodeID(i)) {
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

// AllServed reports whether every partition has a running primary that considers itself the primary.
func (w *World) AllServed(t *topology.Topology) bool {
	for _, p := range t.Partitions {
		if _, kit := w.runningNode(nodeNumber(p.Primary)); kit == nil || !tablehost.Of(kit).IsPrimary(p) {
			return false
		}
	}
	return t.Bootstrapped()
}

// isBalanced reports whether the counts of the given nodes differ by at most one.
func isBalanced(counts map[string]int, nodes []int) bool {
	least, most := 1<<30, 0
	for _, i := range nodes {
		c := counts[NodeID(i)]
		least, most = min(least, c), max(most, c)
	}
	return most-least <= 1
}

// Describe formats each running node's view of the members and of the unhealthy partitions.
func (w *World) Describe() string {
	out := ""
	for _, i := range w.Running() {
		t := w.Topology(i)
		out += fmt.Sprintf("%s at version %d:", NodeID(i), t.Version)
		for _, n := range t.Nodes {
			out += fmt.Sprintf(" %s.%d %s", n.ID, n.Incarnation, n.State)
			if n.Intent != "" || n.Flapping || n.RestartTTL != 0 || n.Weight != 1 {
				out += fmt.Sprintf("(intent %q, flapping %v, restart %v, weight %d)",
					n.Intent, n.Flapping, n.RestartTTL, n.Weight)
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
