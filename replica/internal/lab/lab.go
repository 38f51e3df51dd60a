// Package lab runs real nodes for the tests of package replica, in virtual time and on an in-memory network.
// Unlike package replicatest, it starts nodes as in production, adds nodes at any time and exposes all
// network faults.
package lab

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
)

// Lab is a cluster. A is the application state of one node. Nodes are numbered from 1.
type Lab[A any] struct {
	T   *testing.T
	Net *simnet.Network
	// Volatile is the value of Options.Volatile for later starts.
	Volatile bool

	adjust  func(*clusterkit.Options)
	setup   func(*clusterkit.ClusterKit) A
	started time.Time
	dir     string
	// crashed waits for the goroutines of crashed nodes.
	crashed sync.WaitGroup
	log     logBuffer
	clients []*client.Client

	mu    sync.Mutex
	nodes map[int]*Node[A]
	// replicas is the replication factor in the options of the latest start.
	replicas int
}

// Node is a running node.
type Node[A any] struct {
	Kit *clusterkit.ClusterKit
	App A
	net *simnet.Host
}

// IP returns the address of a node's host.
func IP(i int) string { return fmt.Sprintf("10.0.0.%d", i) }

// Dir returns the DataDir of a node.
func (l *Lab[A]) Dir(i int) string { return filepath.Join(l.dir, IP(i)) }

// Now returns the virtual time since the start of the test. It implements clusterkit.Clock.
func (l *Lab[A]) Now() time.Duration { return time.Since(l.started) }

// Run runs a test on a healthy cluster of nodes 1 to n, which has 6 partitions with 3 replicas each.
// It calls setup before each start of a node.
func Run[A any](t *testing.T, n int, volatile bool, setup func(*clusterkit.ClusterKit) A, test func(l *Lab[A])) {
	RunWith(t, n, volatile, nil, setup, test)
}

// RunWith is like Run. adjust, unless it is nil, changes the options before each start of a node.
func RunWith[A any](
	t *testing.T, n int, volatile bool, adjust func(*clusterkit.Options), setup func(*clusterkit.ClusterKit) A,
	test func(l *Lab[A]),
) {
	dir := t.TempDir()
	bubble.Test(t, func(t *testing.T) {
		l := &Lab[A]{
			T: t, Net: simnet.New(1), Volatile: volatile, setup: setup, started: time.Now(), dir: dir,
			adjust: adjust, nodes: make(map[int]*Node[A]),
		}
		defer l.close()
		for i := range n {
			l.Start(i + 1)
		}
		l.Healthy()
		test(l)
	})
}

// close stops all clients and nodes.
func (l *Lab[A]) close() {
	for _, c := range l.clients {
		if err := c.Close(); err != nil {
			l.T.Errorf("close a client: %v", err)
		}
	}
	for i := range l.Running() {
		l.Stop(i)
	}
	l.crashed.Wait()
	time.Sleep(time.Minute) // The goroutines of memberlist and Raft exit when their timers fire.
}

// Start starts a node, for the first time or again.
func (l *Lab[A]) Start(i int) {
	l.T.Helper()
	if err := l.Try(i); err != nil {
		l.T.Fatal(err)
	}
}

// Try is like Start, but returns the error.
func (l *Lab[A]) Try(i int) error {
	l.crashed.Wait() // A crashed node still holds the lock on its DataDir.
	ip := IP(i)
	o := clusterkit.Options{
		NodeID: fmt.Sprintf("node-%d", i), HTTPAddr: ip + ":8080", RaftAddr: ip + ":9001", GossipAddr: ip + ":10001",
		DataDir: l.Dir(i),
		Config:  &clusterkit.Config{ClusterName: "lab", PartitionCount: 6, ReplicationFactor: 3},
		Network: l.Net.Host(ip), Clock: l, Volatile: l.Volatile,
		Logger:   slog.New(slog.NewTextHandler(&l.log, nil)).With("on", fmt.Sprintf("node-%d", i)),
		Security: clusterkit.Security{Insecure: true},
		Failover: clusterkit.Failover{Profile: clusterkit.ProfileLocal},
	}
	if i > 1 {
		o.JoinAddr = "10.0.0.1:8080"
	}
	if l.adjust != nil {
		l.adjust(&o)
	}
	kit, err := clusterkit.NewClusterKit(o)
	if err != nil {
		return err
	}
	app := l.setup(kit)
	if tables := service.Of(tablehost.Of(kit)); tables != nil {
		tables.AdjustServer(server.AdjustForTests)
	}
	if err := kit.Start(); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.replicas = o.Config.ReplicationFactor
	l.nodes[i] = &Node[A]{kit, app, l.Net.Host(ip)}
	return nil
}

// Stop stops a node gracefully.
func (l *Lab[A]) Stop(i int) {
	l.T.Helper()
	n := l.Running()[i]
	if err := n.Kit.Stop(); err != nil && !errors.Is(err, clusterkit.ErrShutdownIncomplete) {
		l.T.Errorf("stop node-%d: %v", i, err)
	}
	l.mu.Lock()
	delete(l.nodes, i)
	l.mu.Unlock()
}

// Crash stops a node like kill -9.
func (l *Lab[A]) Crash(i int) {
	l.mu.Lock()
	n := l.nodes[i]
	delete(l.nodes, i)
	l.mu.Unlock()
	n.net.Crash()
	l.crashed.Go(func() { _ = n.Kit.Stop() }) // Stop reports the closed sockets.
}

// Running returns the running nodes by number. The caller owns the map.
func (l *Lab[A]) Running() map[int]*Node[A] {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := make(map[int]*Node[A])
	maps.Copy(all, l.nodes)
	return all
}

// Healthy waits until every partition has all its replicas.
func (l *Lab[A]) Healthy() {
	l.T.Helper()
	l.mu.Lock()
	replicas := l.replicas
	l.mu.Unlock()
	l.Copies(replicas)
}

// Split splits the partitions to the given count. The cluster refuses a split during a move, so Split retries then.
func (l *Lab[A]) Split(count int) {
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
// nodes. It allows one minute, plus the flap damping period while a node is marked as flapping: a primary cannot
// drop its surplus replica until another node may take its role.
func (l *Lab[A]) Copies(want int) {
	l.T.Helper()
	const pollInterval = 100 * time.Millisecond
	timeLeft := time.Minute
	dampingLeft := 90 * time.Second
	for timeLeft > 0 {
		healthy := true
		flapping := false
		nodes := l.Running()
		for _, n := range nodes {
			t := n.Kit.Snapshot()
			healthy = healthy && t.Bootstrapped() && len(t.Nodes) >= len(nodes)
			for _, member := range t.Nodes {
				flapping = flapping || member.Flapping
			}
			for _, p := range t.Partitions {
				healthy = healthy && p.Primary != "" && p.Move == nil && p.InSync() == min(want, len(nodes))
			}
		}
		if healthy {
			return
		}
		time.Sleep(pollInterval)
		if flapping && dampingLeft > 0 {
			dampingLeft -= pollInterval
		} else {
			timeLeft -= pollInterval
		}
	}
	for _, n := range l.Running() {
		for _, p := range n.Kit.Snapshot().Partitions {
			l.T.Logf("%s: %+v", n.Kit.GetMyNodeID(), *p)
		}
	}
	l.T.Fatal("timed out waiting for the wanted number of in-sync replicas")
}

// Primary returns a partition's primary according to one of the running nodes, or nil if it has none.
func (l *Lab[A]) Primary(partition int) *Node[A] {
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
