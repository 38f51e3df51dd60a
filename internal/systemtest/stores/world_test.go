package stores

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/store"
)

var withLogs = flag.Bool("logs", false, "add the nodes' logs and the calls of their databases to a story")

const (
	maxNodes = 5
	// maxFailures limits the report of one history, because one lost write fails many checks.
	maxFailures = 5
	// repairDelay is how long after the end of a fault a follower that differs may begin its repair.
	repairDelay = 10 * time.Second
)

var initialMembers = []string{"node-0=10.0.0.1:8080", "node-1=10.0.0.2:8080", "node-2=10.0.0.3:8080"}

// settings describes a cluster and its databases.
type settings struct {
	nodes, partitions int
	isNew             bool          // A cluster takes shortcuts in its first minute.
	inDataDir         bool          // The database has no bookmark, and shares the fate of DataDir.
	applyTime         time.Duration // the average
	slowCopyTime      time.Duration // of each copy after the cluster has formed
	historyBytes      int
	paddingBytes      int // makes values larger, so that the history of a store overflows
}

// world is a cluster with its databases, and the record of what has happened to them.
type world struct {
	*clustertest.Cluster[*process]
	settings
	t         *testing.T
	began     time.Time
	isFormed  atomic.Bool
	databases [maxNodes]database
	ledger    ledger
	// mayBootstrap gives the nodes InitialMembers, so that they would form a new cluster. Otherwise they only join.
	mayBootstrap atomic.Bool
	promotions   atomic.Int64 // by an operator

	mu       sync.Mutex
	newest   *topology.Topology
	applied  [maxNodes]uint64 // the newest version of the topology that each node has had
	story    []string
	failures int
}

// run calls test with a healthy cluster in virtual time, and prints the story if it fails.
func run(t *testing.T, s settings, test func(*world)) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		w := &world{settings: s, t: t, began: time.Now(), newest: &topology.Topology{}}
		w.Cluster = clustertest.NewCluster(t, s.nodes, w.open, func(i int, o *clusterkit.Options) {
			o.Config.PartitionCount = s.partitions
			if w.mayBootstrap.Load() {
				o.JoinAddr, o.InitialMembers = "", initialMembers
			}
			if *withLogs {
				o.Logger = slog.New(slog.NewTextHandler(logWriter{w, i}, nil))
			}
		})
		defer w.end()
		if !s.isNew {
			time.Sleep(time.Minute + time.Second)
		}
		w.isFormed.Store(true)
		w.takeCopies()
		test(w)
	})
}

func (w *world) open(node *clusterkit.ClusterKit) *process {
	p := &process{database: &w.databases[indexOf(node.GetMyNodeID())], world: w, node: node}
	var backend store.Backend = p
	if w.inDataDir {
		backend = struct {
			store.Backend
			store.Splitter
		}{p, p}
	}
	options := store.Options{HistoryBytes: w.historyBytes, InDataDir: w.inDataDir}
	var err error
	if p.store, err = store.New(node, backend, options); err != nil {
		w.t.Error(err)
	}
	return p
}

func (w *world) end() {
	w.kill(w.Running()...)
	if w.t.Failed() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.t.Logf("the story, with %+v:\n%s", w.settings, strings.Join(w.story, "\n"))
	}
}

func (w *world) copyTime() time.Duration {
	if !w.isFormed.Load() {
		return 0
	}
	return w.slowCopyTime
}

// takeCopies returns how many copies have begun to load since its last call.
func (w *world) takeCopies() (count int) {
	for i := range w.databases {
		count += len(w.databases[i].takeLoaded())
	}
	return count
}

func nodeID(i int) string       { return fmt.Sprint("node-", i) }
func indexOf(nodeID string) int { return int(nodeID[len(nodeID)-1] - '0') }

func (w *world) elapsed() time.Duration { return time.Since(w.began) }

// notef adds a line to the story.
func (w *world) notef(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.noteLocked(fmt.Sprintf(format, args...))
}

// logf adds a line to the story if the flag -logs is set.
func (w *world) logf(format string, args ...any) {
	if *withLogs {
		w.notef(format, args...)
	}
}

func (w *world) noteLocked(text string) {
	w.story = append(w.story, fmt.Sprintf("%8.3f %s", w.elapsed().Seconds(), text))
}

// failf fails the test, which continues. Any goroutine may call it.
func (w *world) failf(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.failures++; w.failures <= maxFailures {
		text := fmt.Sprintf(format, args...)
		w.t.Errorf("at %.3f s, %s", w.elapsed().Seconds(), text)
		summary, _, _ := strings.Cut(text, "\n")
		w.noteLocked("FAILURE: " + summary)
	}
}

// logWriter adds the log of a node to the story.
type logWriter struct {
	world *world
	node  int
}

func (l logWriter) Write(line []byte) (int, error) {
	_, text, _ := strings.Cut(strings.TrimSpace(string(line)), " ") // The story has its own time.
	l.world.notef("%s logs %s", nodeID(l.node), text)
	return len(line), nil
}

// topology returns the newest topology that any node has had, and notes how its partitions have changed. It has the
// library's own records, which explain why a replica may or may not return without a copy.
func (w *world) topology() *topology.Topology {
	var known []*topology.Topology
	for i := range w.Len() {
		known = append(known, attach.Of(w.Node(i)).Topology())
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for node, t := range known {
		if w.newest.ClusterID != "" && t.ClusterID != w.newest.ClusterID {
			continue
		}
		if w.applied[node] = max(w.applied[node], t.Version); t.Version <= w.newest.Version {
			continue
		}
		for i, p := range t.Partitions {
			if i >= len(w.newest.Partitions) || describe(p) != describe(w.newest.Partitions[i]) {
				w.noteLocked("    " + describe(p))
			}
		}
		w.newest = t
	}
	return w.newest
}

// haveOthersApplied reports whether all members except one have had a version of the topology.
func (w *world) haveOthersApplied(version uint64, except int) bool {
	members := w.topology().Nodes
	w.mu.Lock()
	defer w.mu.Unlock()
	return !slices.ContainsFunc(members, func(n *topology.Node) bool {
		return indexOf(n.ID) != except && w.applied[indexOf(n.ID)] < version
	})
}

func describe(p *topology.Partition) string {
	text := fmt.Sprintf("%s has the primary %q in epoch …%03d", p.ID, p.Primary, p.Epoch%1000)
	for _, r := range p.Replicas {
		text += fmt.Sprintf(", %s %v", r.Node, r.State)
		if r.Missed {
			text += " (missed a write)"
		}
		if r.UpToDate {
			text += " (up to date)"
		}
		if r.Unverified {
			text += " (unverified)"
		}
	}
	return text
}

func (w *world) isRunning(i int) bool { return slices.Contains(w.Running(), i) }

func (w *world) kill(nodes ...int) {
	for _, i := range nodes {
		w.App(i).isDead.Store(true)
	}
	w.Kill(nodes...)
}

// stop ends nodes gracefully, as far as the other faults allow.
func (w *world) stop(nodes ...int) {
	if err := w.Stop(nodes...); err != nil {
		w.notef("%.200v", err)
	}
	w.kill(nodes...)
}

// problems returns the health of a running node as text.
func (w *world) problems() (text string) {
	if running := w.Running(); len(running) > 0 {
		for _, p := range w.Node(running[0]).Health().Problems {
			text += "\n" + p.String()
		}
	}
	return text
}

// isInSync reports whether all nodes are ready, and each partition has three replicas in sync and no move.
// Unlike Cluster.WaitHealthy, it does not help the planner, as an operator would.
func (w *world) isInSync() bool {
	t := w.topology()
	for _, p := range t.Partitions {
		isDown := func(r topology.Replica) bool { return !t.Active(r.Node) }
		if p.Primary == "" || p.Move != nil || len(p.Replicas) != 3 || p.InSync() != 3 ||
			slices.ContainsFunc(p.Replicas, isDown) {
			return false
		}
	}
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	running := w.Running()
	return len(running) == w.Len() &&
		!slices.ContainsFunc(running, func(i int) bool { return w.Node(i).WaitReady(ended) != nil })
}

// awaitCalm waits until the cluster has been in sync for a period, in which no partition has changed. It returns when
// that period began, or false after the timeout.
func (w *world) awaitCalm(period, timeout time.Duration) (since time.Time, ok bool) {
	isSame := func(a, b *topology.Partition) bool { return a.Version == b.Version }
	var last []*topology.Partition
	for deadline := time.Now().Add(timeout); time.Now().Before(deadline); time.Sleep(250 * time.Millisecond) {
		switch partitions := w.topology().Partitions; {
		case !w.isInSync():
			last = nil
		case !slices.EqualFunc(last, partitions, isSame):
			last, since = partitions, time.Now()
		case time.Since(since) >= period:
			return since, true
		}
	}
	return since, false
}

// checkConvergence waits for the repairs, and checks all databases. It returns since when the cluster has been in sync.
// The faults and the clients must have ended.
func (w *world) checkConvergence() (inSyncSince time.Time) {
	const timeout = 20 * time.Minute
	inSyncSince, ok := w.awaitCalm(repairDelay+time.Second, timeout)
	if !ok {
		w.failf("the replicas have not stayed in sync within %v:%s", timeout, w.problems())
		return inSyncSince
	}
	w.audit(w.ledger.keys())
	for _, p := range w.topology().Partitions {
		primary := w.databases[indexOf(p.Primary)].Dump().Rows[p.Index]
		for key := range primary {
			if index, _ := w.partitionOf(key); index != p.Index {
				w.failf("%s has %s in %s, to which it does not belong", p.Primary, key, p.ID)
			}
		}
		for i := range w.Len() {
			rows := w.databases[i].Dump().Rows[p.Index]
			if p.Replica(nodeID(i)) != nil {
				w.compare(p, i, rows, primary)
			} else if len(rows) > 0 && (p.Losses == 0 || w.promotions.Load() == 0) {
				// After a promotion, a node keeps its leftovers, because they may be the only copy.
				w.failf("%s keeps %d rows of %s, which it no longer holds", nodeID(i), len(rows), p.ID)
			}
		}
	}
	return inSyncSince
}

// compare fails the test if the rows of a replica differ from those of its primary.
func (w *world) compare(p *topology.Partition, node int, rows, primary map[string]string) {
	for _, key := range slices.AppendSeq(slices.Collect(maps.Keys(rows)), maps.Keys(primary)) {
		if rows[key] != primary[key] {
			w.failf("the replicas of %s differ: %s is %q on %s, and %q on the primary %s%s", p.ID, key,
				unpadded(rows[key]), nodeID(node), unpadded(primary[key]), p.Primary, w.ledger.describe(key))
			return
		}
	}
}

// partitionOf returns false if no node knows the partitions of the newest topology.
func (w *world) partitionOf(key string) (index int, ok bool) {
	count := len(w.topology().Partitions)
	for _, i := range w.Running() {
		if p, err := w.Node(i).GetPartition(key); err == nil && len(w.Node(i).Snapshot().Partitions) == count {
			return p.Index, true
		}
	}
	return 0, false
}

// audit checks keys in the databases of all in-sync replicas, each of which could become the primary.
// No split may be in progress.
func (w *world) audit(keys []string) {
	for _, key := range keys {
		before, t := w.ledger.now(), w.topology()
		index, ok := w.partitionOf(key)
		if !ok {
			return
		}
		for _, r := range t.Partitions[index].Replicas {
			d := &w.databases[indexOf(r.Node)]
			value := d.Get(index, key)
			if r.State == topology.ReplicaInSync && !d.isReplaced.Load() && w.topology() == t {
				w.check(fmt.Sprintf("the in-sync replica of partition-%d on %s", index, r.Node), key, value, before)
			}
		}
	}
}

// isComplete reports whether a node's database has all that was acknowledged or read in a partition.
func (w *world) isComplete(node, partition int) bool {
	return !slices.ContainsFunc(w.ledger.keys(), func(key string) bool {
		index, ok := w.partitionOf(key)
		value := w.databases[node].Get(partition, key)
		return ok && index == partition && w.ledger.check(key, unpadded(value), w.ledger.now()) != nil
	})
}

// check fails the test if a replica has a wrong value for a query that began at a tick of the ledger.
func (w *world) check(replica, key, value string, began tick) {
	w.report(replica, key, value, w.ledger.check(key, unpadded(value), began))
}

// checkRead is like check for a value that a client has got, which must then last.
func (w *world) checkRead(reader, key, value string, began tick) {
	w.logf("%s returns %q for %s", reader, unpadded(value), key)
	w.report(reader, key, value, w.ledger.checkRead(key, unpadded(value), began))
}

func (w *world) report(reader, key, value string, err error) {
	if err != nil {
		w.failf("%s has found %q in %s: %v%s", reader, unpadded(value), key, err, w.ledger.describe(key))
	}
}
