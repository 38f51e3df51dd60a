package replica

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// lab wraps a clustertest.Cluster in virtual time with the helpers of this package's tests. A is the application
// state of one node. Nodes are numbered from 1.
type lab[A any] struct {
	T   *testing.T
	Net *simnet.Network

	// cluster numbers the nodes from 0.
	cluster *clustertest.Cluster[A]
	started time.Time
	// crashed waits for the goroutines of crashed nodes.
	crashed sync.WaitGroup
	log     logBuffer

	mu    sync.Mutex
	nodes map[int]*labNode[A]
	// replicas is the replication factor in the options of the latest start.
	replicas int
}

// labNode is a running node.
type labNode[A any] struct {
	Kit *clusterkit.ClusterKit
	App A
}

// nodeIP returns the address of a node's host.
func nodeIP(i int) string { return fmt.Sprintf("10.0.0.%d", i) }

// Dir returns the DataDir of a node.
func (l *lab[A]) Dir(i int) string { return l.cluster.DataDir(i - 1) }

// Now returns the virtual time since the start of the test.
func (l *lab[A]) Now() time.Duration { return time.Since(l.started) }

// runLab runs a test on a healthy cluster of nodes 1 to n, which has 6 partitions with 3 replicas each.
// It calls setup before each start of a node.
func runLab[A any](t *testing.T, n int, volatile bool, setup func(*clusterkit.ClusterKit) A, test func(l *lab[A])) {
	runLabWith(t, n, volatile, nil, setup, test)
}

// runLabWith is like runLab. adjust, unless it is nil, changes the options before each start of a node.
func runLabWith[A any](
	t *testing.T, n int, volatile bool, adjust func(*clusterkit.Options), setup func(*clusterkit.ClusterKit) A,
	test func(l *lab[A]),
) {
	bubble.Test(t, func(t *testing.T) {
		l := &lab[A]{T: t, started: time.Now(), nodes: make(map[int]*labNode[A])}
		l.cluster = clustertest.NewCluster(t, 0, setup, func(index int, o *clusterkit.Options) {
			i := index + 1
			o.NodeID = fmt.Sprintf("node-%d", i)
			// The nodes start as in production: on a fixed cluster port, and node-1 bootstraps.
			o.RaftAddr = nodeIP(i) + ":9001"
			o.Bootstrap = i == 1
			o.JoinAddr = ""
			if i > 1 {
				o.JoinAddr = nodeIP(1) + ":8080"
			}
			o.Config.ClusterName = "lab"
			o.Config.ReplicationFactor = 3
			if volatile {
				o.Storage = clusterkit.StorageVolatile
			}
			o.Logger = slog.New(slog.NewTextHandler(&l.log, nil)).With("on", o.NodeID)
			o.Failover.Profile = clusterkit.ProfileLocal
			if adjust != nil {
				adjust(o)
			}
			l.mu.Lock()
			defer l.mu.Unlock()
			l.replicas = o.Config.ReplicationFactor
		})
		l.Net = simnet.Of(l.cluster)
		defer l.close()
		for i := range n {
			l.Start(i + 1)
		}
		l.Healthy()
		test(l)
	})
}

// close stops the nodes gracefully, so that every test also checks that.
func (l *lab[A]) close() {
	for i := range l.Running() {
		l.Stop(i)
	}
	l.crashed.Wait()
}

// Start starts a node, for the first time or again.
func (l *lab[A]) Start(i int) {
	l.T.Helper()
	if err := l.Try(i); err != nil {
		l.T.Fatal(err)
	}
}

// Try is like Start, but returns the error.
func (l *lab[A]) Try(i int) error {
	l.crashed.Wait()
	if err := l.cluster.Start(i - 1); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nodes[i] = &labNode[A]{Kit: l.cluster.Node(i - 1), App: l.cluster.App(i - 1)}
	return nil
}

// Stop stops a node gracefully.
func (l *lab[A]) Stop(i int) {
	l.T.Helper()
	if err := l.cluster.Stop(i - 1); err != nil && !errors.Is(err, clusterkit.ErrShutdownIncomplete) {
		l.T.Error(err)
	}
	l.forget(i)
}

// Crash stops a node like kill -9. It does not wait for the node's goroutines, which a stuck disk may block.
func (l *lab[A]) Crash(i int) {
	l.forget(i)
	l.Net.Host(nodeIP(i)).Crash()
	l.crashed.Go(func() { l.cluster.Kill(i - 1) })
}

func (l *lab[A]) forget(i int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.nodes, i)
}

// Running returns the running nodes by number. The caller owns the map.
func (l *lab[A]) Running() map[int]*labNode[A] {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := make(map[int]*labNode[A])
	maps.Copy(all, l.nodes)
	return all
}

// Healthy waits until every partition has all its replicas.
func (l *lab[A]) Healthy() {
	l.T.Helper()
	l.mu.Lock()
	replicas := l.replicas
	l.mu.Unlock()
	l.Copies(replicas)
}

// Split splits the partitions to the given count. The cluster refuses a split during a move, so Split retries then.
func (l *lab[A]) Split(count int) {
	l.T.Helper()
	var err error
	l.Await(3*time.Minute, "no partition is being moved", func() bool {
		err = l.Running()[1].Kit.Admin().SplitPartitions(l.T.Context(), count)
		return err == nil || !strings.Contains(err.Error(), "is being moved")
	})
	if err != nil {
		l.T.Fatalf("split to %d partitions: %v", count, err)
	}
}

// Copies waits until every partition has exactly want in-sync replicas, or one on every node if there are fewer
// nodes. It allows one minute.
func (l *lab[A]) Copies(want int) {
	l.T.Helper()
	const pollInterval = 100 * time.Millisecond
	timeLeft := time.Minute
	for timeLeft > 0 {
		healthy := true
		nodes := l.Running()
		for _, n := range nodes {
			t := raftState(n.Kit)
			healthy = healthy && t.Bootstrapped() && len(t.Nodes) >= len(nodes)
			for _, p := range t.Partitions {
				healthy = healthy && p.Primary != "" && p.Move == nil && p.InSync() == min(want, len(nodes))
			}
		}
		if healthy {
			return
		}
		time.Sleep(pollInterval)
		timeLeft -= pollInterval
	}
	for _, n := range l.Running() {
		for _, p := range n.Kit.Snapshot().Partitions {
			l.T.Logf("%s: %+v", n.Kit.GetMyNodeID(), *p)
		}
	}
	l.T.Fatal("timed out waiting for the wanted number of in-sync replicas")
}

// Primary returns a partition's primary according to one of the running nodes, or nil if it has none.
func (l *lab[A]) Primary(partition int) *labNode[A] {
	for _, n := range l.Running() {
		t := n.Kit.Snapshot()
		if !t.Bootstrapped() {
			continue
		}
		for _, m := range l.Running() {
			if m.Kit.GetMyNodeID() == t.Partitions[partition].Primary {
				return m
			}
		}
		return nil
	}
	return nil
}

// clientIP is the address of the clients of NewClient.
const clientIP = "10.0.2.1"

// NewClient returns a client that has the cluster's routes. It is closed at the end of the test.
func (l *lab[A]) NewClient(options ...client.Option) *client.Client {
	l.T.Helper()
	return l.cluster.Client(options...)
}

// Await polls a condition, and fails the test if it does not hold within the limit.
func (l *lab[A]) Await(limit time.Duration, what string, condition func() bool) {
	l.T.Helper()
	deadline := time.Now().Add(limit)
	for !condition() {
		if time.Now().After(deadline) {
			l.T.Fatalf("timed out after %v waiting until %s", limit, what)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// Logged returns the lines that any node has logged and that contain all the given texts.
func (l *lab[A]) Logged(texts ...string) []string {
	l.log.mu.Lock()
	defer l.log.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.log.lines), func(line string) bool {
		return slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(line, text) })
	})
}

// logBuffer collects the lines of a slog.TextHandler.
type logBuffer struct {
	mu    sync.Mutex
	lines []string
}

func (b *logBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lines = append(b.lines, string(line))
	return len(line), nil
}

// inputSize chooses the input of a test that the race detector would slow down to minutes.
func inputSize[T any](usual, underRace T) T {
	if bubble.RaceEnabled {
		return underRace
	}
	return usual
}
