package lease

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// testCluster runs the lease protocol on an in-memory network in virtual time (testing/synctest). The
// test controls the Raft state and the topology.
type testCluster struct {
	t     *testing.T
	net   *simnet.Network
	nodes []*testNode

	mu     sync.Mutex
	active []Node
	voters []string
}

// testNode is one node. It implements Consensus, Topology, Streams and Clock.
type testNode struct {
	*Leases
	cluster  *testCluster
	id       Incarnation
	host     *simnet.Host
	listener net.Listener
	wake     chan struct{}
	changes  atomic.Int64 // calls of Changed
	changed  func()       // optional hook that Changed calls

	term             atomic.Uint64
	isLeader         atomic.Bool
	registration     atomic.Uint64
	clockRatePercent atomic.Int64 // clock speed, in percent of real time
	unhealthy        atomic.Bool
	suspended        atomic.Int64 // nanoseconds added to the clock to simulate a suspend
	dials            atomic.Int64
	wakeups          atomic.Int64            // wakeups of runLeader, counted by calls of Leading
	wrap             func(net.Conn) net.Conn // optional wrapper for dialed streams
}

const testDuration = DefaultDuration

// newRegistration is a registration index that no node has at the start of a test.
const newRegistration = 77

// newTestCluster creates n registered nodes. voters is the number of nodes that vote, starting from the
// first. The nodes have the UUIDs a, b, c and so on, and node i has the address 10.0.0.(i+1).
func newTestCluster(t *testing.T, n, voters int) *testCluster {
	return newTestClusterWithLease(t, n, voters, testDuration)
}

// newTestClusterWithLease is newTestCluster with the given Config.BaseDuration.
func newTestClusterWithLease(t *testing.T, n, voters int, base time.Duration) *testCluster {
	cluster := &testCluster{t: t, net: simnet.New(1)}
	cluster.net.SetDelay(100*time.Microsecond, 0)
	for i := range n {
		ip := fmt.Sprintf("10.0.0.%d", i+1)
		node := &testNode{
			cluster: cluster, id: Incarnation{UUID: string(rune('a' + i)), Number: 1}, host: cluster.net.Host(ip),
			wake: make(chan struct{}, 1),
		}
		listener, err := node.host.Listen(ip + ":9000")
		if err != nil {
			t.Fatal(err)
		}
		node.listener = listener
		node.clockRatePercent.Store(100)
		node.term.Store(1)
		node.registration.Store(uint64(i + 1))
		cluster.nodes = append(cluster.nodes, node)
		cluster.active = append(cluster.active,
			Node{Incarnation: node.id, Registration: uint64(i + 1), Addr: ip + ":9000"})
		if i < voters {
			cluster.voters = append(cluster.voters, node.id.UUID)
		}
	}
	for _, node := range cluster.nodes {
		node.Leases = New(Config{
			Self: node.id, Streams: node, Consensus: node, Topology: node, Clock: node, BaseDuration: base,
			CanServe: func() bool { return !node.unhealthy.Load() },
			Wake:     node.wake, Changed: node.noteChange, OnLeaderSilent: func() {},
			AuthorizePeer: func(net.Conn, ...string) error { return nil },
			Observer:      noObserver{}, Logger: slog.New(slog.DiscardHandler),
		})
	}
	return cluster
}

// run starts all nodes. They stop when the test ends.
func (cluster *testCluster) run() {
	for _, node := range cluster.nodes {
		cluster.start(node)
	}
}

func (cluster *testCluster) start(node *testNode) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := node.Run(ctx); err != nil {
			cluster.t.Errorf("%s: Run: %v", node.id.UUID, err)
		}
	}()
	cluster.t.Cleanup(func() {
		cancel()
		_ = node.listener.Close()
		<-done
	})
}

// elect moves all nodes to term and makes node i the leader.
func (cluster *testCluster) elect(i int, term uint64) {
	for k, node := range cluster.nodes {
		node.isLeader.Store(k == i)
		node.term.Store(term)
	}
	cluster.wakeAll()
}

func (cluster *testCluster) wakeAll() {
	for _, node := range cluster.nodes {
		select {
		case node.wake <- struct{}{}:
		default:
		}
	}
}

// register gives node i a new registration, which every node applies immediately.
func (cluster *testCluster) register(i int, index uint64) {
	cluster.mu.Lock()
	cluster.active = slices.Clone(cluster.active)
	cluster.active[i].Registration = index
	cluster.mu.Unlock()
	cluster.nodes[i].registration.Store(index)
	cluster.wakeAll()
}

// member returns the entry of node i in the topology.
func (cluster *testCluster) member(i int) Node {
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	return cluster.active[i]
}

// hasLease reports whether the node holds a lease for its applied registration.
func (node *testNode) hasLease() bool { return node.Valid(node.registration.Load()) }

// eventually polls condition and returns how long it took to become true. It fails the test after d.
func (cluster *testCluster) eventually(d time.Duration, what string, condition func() bool) time.Duration {
	cluster.t.Helper()
	for began := time.Now(); ; time.Sleep(time.Millisecond) {
		took := time.Since(began)
		synctest.Wait()
		if condition() {
			return took
		}
		if took > d {
			cluster.t.Fatalf("timed out after %v waiting until %s", d, what)
		}
	}
}

// consistently fails the test unless condition stays true for d.
func (cluster *testCluster) consistently(d time.Duration, what string, condition func() bool) {
	cluster.t.Helper()
	for began := time.Now(); time.Since(began) < d; time.Sleep(5 * time.Millisecond) {
		synctest.Wait()
		if !condition() {
			cluster.t.Fatalf("condition became false after %v: %s", time.Since(began), what)
		}
	}
}

func (cluster *testCluster) allValid() bool {
	return !slices.ContainsFunc(cluster.nodes, func(node *testNode) bool { return !node.hasLease() })
}

func (node *testNode) Term() uint64 { return node.term.Load() }
func (node *testNode) Leading() (term uint64, ok bool) {
	node.wakeups.Add(1)
	return node.term.Load(), node.isLeader.Load()
}
func (node *testNode) Leader() (uuid, addr string) {
	for _, n := range node.cluster.nodes {
		if n.isLeader.Load() && n.term.Load() == node.term.Load() {
			return n.id.UUID, ""
		}
	}
	return "", ""
}

func (node *testNode) Registration() uint64      { return node.registration.Load() }
func (node *testNode) Accept() (net.Conn, error) { return node.listener.Accept() }

func (node *testNode) Voters() []string {
	node.cluster.mu.Lock()
	defer node.cluster.mu.Unlock()
	return node.cluster.voters
}

func (node *testNode) Nodes() []Node {
	node.cluster.mu.Lock()
	defer node.cluster.mu.Unlock()
	return node.cluster.active
}

// Now returns the virtual time, scaled by the node's clock rate, plus any simulated suspend.
func (node *testNode) Now() time.Duration {
	const wrapAround = 1000 * time.Hour // keeps the multiplication below from overflowing
	elapsed := time.Duration(time.Now().UnixNano() % int64(wrapAround))
	return elapsed*time.Duration(node.clockRatePercent.Load())/100 + time.Duration(node.suspended.Load())
}

func (node *testNode) Dial(ctx context.Context, addr string) (net.Conn, error) {
	node.dials.Add(1)
	conn, err := node.host.DialContext(ctx, addr)
	if err == nil && node.wrap != nil {
		conn = node.wrap(conn)
	}
	return conn, err
}

func (node *testNode) noteChange() {
	node.changes.Add(1)
	if node.changed != nil {
		node.changed()
	}
}

// noObserver is an Observer that ignores every call.
type noObserver struct{}

func (noObserver) PingReceived(string)   {}
func (noObserver) PingsStopped()         {}
func (noObserver) Elected()              {}
func (noObserver) LeaseRequested(string) {}
func (noObserver) LeaseEnded(string)     {}
func (noObserver) LeaseReleased()        {}

func (noObserver) LeaseRenewed(_, _ time.Duration) {}
