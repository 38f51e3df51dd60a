package matrix

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/replica"
)

const (
	// clusterAge is how long a cluster runs before its first event. A younger one is not typical: for example,
	// its leader has no loads yet, and allows more copies because the first ones were fast.
	clusterAge = 61 * time.Second
	// zoneCount spreads five nodes over zones of two, two and one.
	zoneCount = 3
)

// world is a cluster that runs one feature. Events use it from the test's goroutine.
type world struct {
	t       *testing.T
	feature feature
	cluster *clustertest.Cluster[app]
	// size is the number of nodes that run before and after each event.
	size    int
	random  *rand.Rand
	started time.Time
	ledger  *ledger
	load    *load
	copies  copies
	log     logBuffer
	// logStall is nil unless the logs of all nodes are stalled.
	logStall atomic.Pointer[logStall]

	// minLease is the Failover.MinLease of all nodes.
	minLease time.Duration
	// withdraw is the Options.Withdraw of the nodes that start next.
	withdraw time.Duration
	// savesInJobs is their process.savesInJobs.
	savesInJobs bool
	// slowStoreThreshold is their Options.SlowStoreThreshold.
	slowStoreThreshold time.Duration
	// releases has the program for the next start of each node, and zones has its Options.Zone.
	releases map[int]release
	zones    map[int]string
	// build is the code of the state machines on the nodes that start next.
	build machineBuild
	// webPods has the nodes with Options.ForwardOnly and Options.NonVoter.
	webPods map[int]bool
	// hung has the nodes that exchange no messages.
	hung map[int]bool
	// unsound has the nodes that the current event has killed.
	unsound map[int]bool
	// killed has the process.isKilled of each node.
	killed sync.Map
	// httpAddrs has the Options.HTTPAddr of each node.
	httpAddrs sync.Map
	// apps has the app of each node. Unlike Cluster.App, it is valid while the node starts.
	apps sync.Map
	// addresses has a unique name for the *ClusterKit of each process, including those that have ended.
	addresses sync.Map
	// beforeStart, if set, gets each node that is about to start.
	beforeStart func(*clusterkit.ClusterKit)
	// startingCopy is set while the node that starts is a copy.
	startingCopy *diskCopy
	// monitor is nil unless the test is about alerts.
	monitor *monitor
	// database is the source of the cache.
	database  database
	lateSaves lateSaves
	steps     *stepLog
	states    *stateLog
	// isPlanned is that of the current event.
	isPlanned bool
	// archiver is that of the current event. It is nil unless the feature has one.
	archiver *archiver
	// isHistoryBroken means that the current event has had a split, a drop or a restore, which no log describes.
	isHistoryBroken bool
	// holders has the jobs and the locks.
	holders *holders
}

// newWorld returns a settled cluster that is older than clusterAge, and has keys in all partitions. All options
// have their defaults, except for minLease, and that clustertest uses 6 partitions.
func newWorld(t *testing.T, f feature, size int, seed uint64, minLease time.Duration) *world {
	w := &world{
		t: t, feature: f, size: size, random: rand.New(rand.NewPCG(seed, 1)), started: time.Now(), ledger: newLedger(),
		releases: make(map[int]release), zones: make(map[int]string), hung: make(map[int]bool),
		webPods: make(map[int]bool), minLease: minLease, build: machineBuild{version: 1, checksumVersion: 1},
	}
	w.load = &load{world: w}
	w.steps, w.states = newStepLog(), newStateLog(w.ledger)
	w.holders = &holders{t: t, latest: make(map[string]*tenure)}
	w.cluster = clustertest.NewCluster(t, 0, w.declare, w.configure)
	w.start(0)
	w.start(w.newNodes(size - 1)...)
	time.Sleep(clusterAge)
	w.settle()
	w.expectService()
	return w
}

func (w *world) declare(node *clusterkit.ClusterKit) app {
	i := nodeNumber(node.GetMyNodeID())
	if w.startingCopy != nil {
		i = w.startingCopy.host
	}
	isKilled := new(atomic.Bool)
	w.killed.Store(i, isKilled)
	httpAddr, _ := w.httpAddrs.Load(i)
	defer w.addresses.Store(node, fmt.Sprintf("%s@%v", nodeID(i), w.now()))
	a := w.feature.declare(process{
		t: w.t, node: node, dataDir: w.cluster.DataDir(i), release: w.releases[i], database: &w.database,
		lateSaves: &w.lateSaves, savesInJobs: w.savesInJobs, client: w.clientOf(httpAddr.(string)),
		holders: w.holders, copies: &w.copies, isKilled: isKilled, build: w.build, padding: w.feature.padding,
		steps: w.steps, states: w.states,
	})
	w.apps.Store(i, a)
	if w.beforeStart != nil {
		w.beforeStart(node)
	}
	return a
}

func (w *world) configure(i int, options *clusterkit.Options) {
	if w.startingCopy != nil {
		options.NodeID = nodeID(w.startingCopy.original)
	}
	w.httpAddrs.Store(i, options.HTTPAddr)
	options.Storage = w.feature.storage
	options.StoreUsesWrite = w.feature.hasHooks
	options.Failover.MinLease = w.minLease
	options.Withdraw = w.withdraw
	options.SlowStoreThreshold = w.slowStoreThreshold
	options.Network = slowNetwork{Network: options.Network, copies: &w.copies}
	if w.feature.hasBackend {
		options.Network = backendNetwork{Network: options.Network, world: w, node: i}
	}
	options.Zone = w.zones[i]
	options.ForwardOnly, options.NonVoter = w.webPods[i], w.webPods[i]
	handler := slog.NewTextHandler(&w.log, &slog.HandlerOptions{Level: slog.LevelWarn})
	if *logsFlag {
		handler = slog.NewTextHandler(io.MultiWriter(&w.log, w.t.Output()), nil)
	}
	options.Logger = slog.New(stallingHandler{handler, &w.logStall}).With("on", options.NodeID)
}

// play runs an event under load, and then all checks.
func (w *world) play(e event) {
	w.logf("event %s on the nodes %v", e.name, w.cluster.Running())
	if e.isPlanned {
		w.trimLogs()
	}
	w.archiver = w.startArchiver()
	w.log.take()
	w.isPlanned = e.isPlanned
	w.unsound = make(map[int]bool)
	w.copies.areSlow.Store(e.isPlanned && w.feature.padding == 0) // A pause in each write would add up to hours.
	w.copies.wasSlow.Store(false)
	stopLoad := w.load.start()
	defer stopLoad()
	w.writeSteadily()
	e.play(w)
	w.settle()
	w.expectService()
	stopLoad()
	w.audit()
	if e.isPlanned {
		w.expectNoFailedCall()
		w.expectNoSuspension()
	}
	w.archiver.stopAndCheck()
	w.feature.check(w)
	w.expectOneTopology()
	if running := w.cluster.Running(); len(running) != w.size {
		w.fatalf("the nodes %v run after the event, want %d nodes", running, w.size)
	}
	if w.t.Failed() {
		w.t.FailNow()
	}
}

func nodeID(i int) string { return fmt.Sprint("node-", i) }

func nodeNumber(id string) int {
	i, err := strconv.Atoi(strings.TrimPrefix(id, "node-"))
	panicOn(err)
	return i
}

// newNodes returns the numbers of n nodes that have never run.
func (w *world) newNodes(n int) (numbers []int) {
	for i := range n {
		numbers = append(numbers, w.cluster.Len()+i)
	}
	return numbers
}

// reachable returns the nodes that run and do not hang.
func (w *world) reachable() []int {
	return slices.DeleteFunc(w.cluster.Running(), func(i int) bool { return w.hung[i] })
}

func (w *world) anyNode() int {
	nodes := w.reachable()
	if len(nodes) == 0 {
		w.fatalf("no node runs")
	}
	return nodes[w.random.IntN(len(nodes))]
}

func (w *world) admin() clusterkit.Admin { return w.cluster.Node(w.anyNode()).Admin() }

func (w *world) tableAdmin() replica.Admin { return replica.AdminOf(w.cluster.Node(w.anyNode())) }

// leader returns the Raft leader.
func (w *world) leader() int {
	var leader struct {
		ID string `json:"leader_id"`
	}
	w.await("a leader is known", recoveryLimit, func() error {
		return w.request(w.anyNode(), http.MethodGet, "/consensus/leader", nil, &leader)
	})
	return nodeNumber(leader.ID)
}

// followers returns the reachable nodes except for the Raft leader, in a random order.
func (w *world) followers() []int {
	nodes := except(w.reachable(), w.leader())
	w.random.Shuffle(len(nodes), func(a, b int) { nodes[a], nodes[b] = nodes[b], nodes[a] })
	return nodes
}

func except(nodes []int, omitted ...int) []int {
	return slices.DeleteFunc(slices.Clone(nodes), func(i int) bool { return slices.Contains(omitted, i) })
}

// topology returns the newest topology of the running nodes, or nil if none runs.
func (w *world) topology() (newest *clusterkit.Topology) {
	for _, i := range w.cluster.Running() {
		if t := w.cluster.Node(i).Snapshot(); newest == nil || t.Version > newest.Version {
			newest = t
		}
	}
	return newest
}

// replicaCount returns the number of replicas that a node has.
func (w *world) replicaCount(node int) (count int) {
	for _, p := range w.topology().Partitions {
		if p.Replica(nodeID(node)) != nil {
			count++
		}
	}
	return count
}

// request calls the HTTP API of a node with a JSON body, and decodes the response into result.
func (w *world) request(node int, method, path string, body, result any) error {
	var encoded bytes.Buffer
	if body != nil {
		panicOn(json.NewEncoder(&encoded).Encode(body))
	}
	request := httptest.NewRequestWithContext(w.within(operationLimit), method, "http://localhost"+path, &encoded)
	request.Header.Set("Content-Type", "application/json")
	recorder := httptest.NewRecorder()
	w.cluster.Node(node).Handler().ServeHTTP(recorder, request)
	if recorder.Code != http.StatusOK {
		return fmt.Errorf("%s %s: status %d: %s", method, path, recorder.Code, recorder.Body)
	}
	return json.Unmarshal(recorder.Body.Bytes(), result)
}

// within returns a context with a timeout.
func (w *world) within(limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(w.t.Context(), limit)
	w.t.Cleanup(cancel)
	return ctx
}

func (w *world) now() time.Duration { return time.Since(w.started).Round(time.Millisecond) }

// logf adds a line to the history that a failed test prints.
func (w *world) logf(format string, args ...any) {
	w.t.Helper()
	w.t.Logf("%9v %s", w.now(), fmt.Sprintf(format, args...))
}

// fatalf ends the test, and prints the state of the cluster.
func (w *world) fatalf(format string, args ...any) {
	w.t.Helper()
	if t := w.topology(); t != nil {
		for _, n := range t.Nodes {
			w.t.Logf("%s is %v", n.ID, n.State)
		}
		for _, p := range t.Partitions {
			var replicas []string
			for _, r := range p.Replicas {
				replicas = append(replicas, fmt.Sprint(r.Node, ":", r.State))
			}
			w.t.Logf("%s has the primary %q, the replicas %v, %d losses and the move %+v",
				p.ID, p.Primary, replicas, p.Losses, p.Move)
		}
	}
	w.t.Fatalf("%9v FAILED: %s", w.now(), fmt.Sprintf(format, args...))
}

// expect ends the test unless a claim is true. Events use it to check that they have had their effect.
func (w *world) expect(isTrue bool, claim string, args ...any) {
	w.t.Helper()
	if !isTrue {
		w.fatalf("it is not true that "+claim, args...)
	}
}

func (w *world) must(what string, err error) {
	w.t.Helper()
	if err != nil {
		w.fatalf("%s: %v", what, err)
	}
}

// logBuffer collects the lines of a slog.TextHandler.
type logBuffer struct {
	mu    sync.Mutex
	lines []string
	fork  atomic.Pointer[string] // the first line that reports different topologies; take leaves it
}

func (b *logBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lines = append(b.lines, string(line))
	if bytes.Contains(line, []byte(" fork=")) {
		b.fork.CompareAndSwap(nil, new(string(line)))
	}
	return len(line), nil
}

// take returns the lines since the last call.
func (b *logBuffer) take() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	lines := b.lines
	b.lines = nil
	return lines
}
