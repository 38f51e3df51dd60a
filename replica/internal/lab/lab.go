// Package lab runs real nodes with an application on them, in virtual time and on a
// network in memory.
package lab

import (
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/internal/simnet"
)

// Lab is a cluster whose nodes carry an A.
type Lab[A any] struct {
	T   *testing.T
	Net *simnet.Network
	// Volatile is what nodes are that start from now on.
	Volatile bool

	open  func(*clusterkit.ClusterKit) A
	began time.Time
	dir   string
	dying sync.WaitGroup

	mu    sync.Mutex
	nodes map[int]*Node[A]
}

// Node is one that runs.
type Node[A any] struct {
	Kit *clusterkit.ClusterKit
	App A
	net *simnet.Host
}

// IP returns the address of a node's host.
func IP(i int) string { return fmt.Sprintf("10.0.0.%d", i) }

// Dir returns the DataDir of a node.
func (l *Lab[A]) Dir(i int) string { return filepath.Join(l.dir, IP(i)) }

// Now is the time of the bubble.
func (l *Lab[A]) Now() time.Duration { return time.Since(l.began) }

// Run runs a test on a cluster of nodes 1 to n, each with what open makes of it before
// it starts. They have 6 partitions, and 3 replicas of each.
func Run[A any](t *testing.T, n int, volatile bool, open func(*clusterkit.ClusterKit) A, test func(l *Lab[A])) {
	dir := t.TempDir()
	bubble.Test(t, func(t *testing.T) {
		l := &Lab[A]{
			T: t, Net: simnet.New(1), Volatile: volatile, open: open, began: time.Now(), dir: dir,
			nodes: make(map[int]*Node[A]),
		}
		for i := range n {
			l.Start(i + 1)
		}
		l.Healthy()
		test(l)
		for i := range l.Running() {
			l.Stop(i)
		}
		l.dying.Wait()
		time.Sleep(time.Minute) // timers of libraries have a last word
	})
}

// Start starts a node, for the first time or again.
func (l *Lab[A]) Start(i int) {
	l.T.Helper()
	if err := l.Try(i); err != nil {
		l.T.Fatal(err)
	}
}

// Try is Start for a node that may not get far.
func (l *Lab[A]) Try(i int) error {
	l.dying.Wait() // a crashed process releases its files when it has noticed
	ip := IP(i)
	o := clusterkit.Options{
		NodeID: fmt.Sprintf("node-%d", i), HTTPAddr: ip + ":8080", RaftAddr: ip + ":9001", GossipAddr: ip + ":10001",
		DataDir: l.Dir(i),
		Config:  &clusterkit.Config{ClusterName: "lab", PartitionCount: 6, ReplicationFactor: 3},
		Network: l.Net.Host(ip), Clock: l, Volatile: l.Volatile, Insecure: true, Profile: clusterkit.ProfileLocal,
		Logger: slog.New(slog.DiscardHandler),
	}
	if i > 1 {
		o.JoinAddr = "10.0.0.1:8080"
	}
	kit, err := clusterkit.NewClusterKit(o)
	if err != nil {
		return err
	}
	app := l.open(kit)
	if err := kit.Start(); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nodes[i] = &Node[A]{kit, app, l.Net.Host(ip)}
	return nil
}

// Stop ends a node as it should.
func (l *Lab[A]) Stop(i int) {
	l.T.Helper()
	n := l.Running()[i]
	if err := n.Kit.Stop(); err != nil {
		l.T.Errorf("stop node-%d: %v", i, err)
	}
	l.mu.Lock()
	delete(l.nodes, i)
	l.mu.Unlock()
}

// Crash is kill -9.
func (l *Lab[A]) Crash(i int) {
	l.mu.Lock()
	n := l.nodes[i]
	delete(l.nodes, i)
	l.mu.Unlock()
	n.net.Crash()
	l.dying.Go(func() { _ = n.Kit.Stop() }) // it cannot say farewell
}

// Running returns the nodes that run.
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
	l.Copies(3)
}

// Copies waits until every partition has so many replicas, or as many as there are nodes.
func (l *Lab[A]) Copies(want int) {
	l.T.Helper()
	for range 600 {
		whole := true
		nodes := l.Running()
		for _, n := range nodes {
			t := n.Kit.Snapshot()
			whole = whole && t.Founded() && len(t.Nodes) >= len(nodes)
			for _, p := range t.Partitions {
				whole = whole && p.Primary != "" && p.Move == nil && p.InSync() == min(want, len(nodes))
			}
		}
		if whole {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
	for _, n := range l.Running() {
		for _, p := range n.Kit.Snapshot().Partitions {
			l.T.Logf("%s: %+v", n.Kit.GetMyNodeID(), *p)
		}
	}
	l.T.Fatal("a minute has passed, and replicas are missing")
}

// Primary returns the node that leads a partition, as a running one has it; nil for
// none.
func (l *Lab[A]) Primary(partition int) *Node[A] {
	for _, n := range l.Running() {
		t := n.Kit.Snapshot()
		if !t.Founded() {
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
