package raftstore

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// memNet is an in-memory network for the stores of one test. It works inside a synctest bubble. A partitioned
// address can neither dial nor accept connections.
type memNet struct {
	mu          sync.Mutex
	listeners   map[string]*memStreams
	partitioned map[string]bool
	conns       map[string][]net.Conn
}

func newMemNet() *memNet {
	return &memNet{
		listeners: make(map[string]*memStreams), partitioned: make(map[string]bool), conns: make(map[string][]net.Conn),
	}
}

// memStreams implements Streams for one address on a memNet.
type memStreams struct {
	net    *memNet
	addr   string
	accept chan net.Conn
	once   sync.Once
	closed chan struct{}
}

// memAddr implements net.Addr for a memNet address.
type memAddr string

func (memAddr) Network() string  { return "tcp" }
func (a memAddr) String() string { return string(a) }

func (n *memNet) listen(addr string) *memStreams {
	s := &memStreams{net: n, addr: addr, accept: make(chan net.Conn), closed: make(chan struct{})}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.listeners[addr] = s
	return s
}

// setPartitioned isolates an address and closes its connections, or heals the network partition.
func (n *memNet) setPartitioned(addr string, partitioned bool) {
	n.mu.Lock()
	n.partitioned[addr] = partitioned
	var open []net.Conn
	if partitioned {
		open, n.conns[addr] = n.conns[addr], nil
	}
	n.mu.Unlock()
	for _, c := range open {
		_ = c.Close()
	}
}

func (s *memStreams) Accept() (net.Conn, error) {
	select {
	case c := <-s.accept:
		return c, nil
	case <-s.closed:
		return nil, net.ErrClosed
	}
}

func (s *memStreams) Close() error {
	s.once.Do(func() { close(s.closed) })
	return nil
}

func (s *memStreams) Addr() net.Addr { return memAddr(s.addr) }

func (s *memStreams) Dial(ctx context.Context, addr string) (net.Conn, error) {
	n := s.net
	n.mu.Lock()
	to, ok := n.listeners[addr]
	reachable := ok && !n.partitioned[s.addr] && !n.partitioned[addr]
	n.mu.Unlock()
	if !reachable {
		return nil, errors.New("memnet: refused")
	}
	local, remote := net.Pipe()
	select {
	case to.accept <- remote:
	case <-to.closed:
		return nil, errors.New("memnet: refused")
	case <-ctx.Done():
		return nil, errors.New("memnet: timeout")
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conns[s.addr] = append(n.conns[s.addr], local)
	n.conns[addr] = append(n.conns[addr], local)
	return local, nil
}

// member is one node of a test cluster.
type member struct {
	t    *testing.T
	name string
	addr string
	dir  string
	net  *memNet
	tune tuning

	authorize func(net.Conn, ...string) error // authenticates peers; nil accepts all

	id     *Identity
	store  *Store
	stop   context.CancelFunc
	runErr chan error
}

func newMember(t *testing.T, n *memNet, name string) *member {
	return &member{t: t, name: name, addr: name + ":9001", dir: filepath.Join(t.TempDir(), name), net: n}
}

// start opens the member's DataDir and runs its Store.
func (m *member) start() {
	m.t.Helper()
	id, err := beginRun(m.dir, m.name)
	if err != nil {
		m.t.Fatal(err)
	}
	s, err := Open(Config{
		Identity: id, Streams: m.net.listen(m.addr), Address: m.addr, AuthorizePeer: m.authorize, tune: m.tune,
	})
	if err != nil {
		m.t.Fatal(err)
	}
	m.id = id
	m.store = s
	ctx, cancel := context.WithCancel(context.Background())
	m.stop = cancel
	m.runErr = make(chan error, 1)
	go func() { m.runErr <- s.Run(ctx) }()
}

// crash closes the member's Store without transferring leadership. It does nothing if the member is down.
func (m *member) crash() {
	m.t.Helper()
	if m.store == nil {
		return
	}
	m.stop()
	if err := m.store.Close(); err != nil {
		m.t.Errorf("close %s: %v", m.name, err)
	}
	<-m.runErr
	if err := m.id.Close(); err != nil {
		m.t.Error(err)
	}
	m.store = nil
}

func (m *member) node() topology.Node {
	return topology.Node{
		ID: m.name, UUID: m.id.UUID(), Incarnation: m.id.Incarnation(), RaftAddr: m.addr, Weight: 1,
	}
}

// cluster is a test cluster. A member whose store is nil is down.
type cluster struct {
	t       *testing.T
	net     *memNet
	members []*member
}

var bootstrapCommand = fsm.Bootstrap{
	ClusterID: "c-1", Hash: "xxhash64",
	Config: topology.Config{ClusterName: "test", PartitionCount: 16, ReplicationFactor: 3},
}

// newCluster starts size members, bootstraps a cluster on the first, and waits until up to five are voters.
func newCluster(t *testing.T, size int, tune tuning) *cluster {
	t.Helper()
	c := &cluster{t: t, net: newMemNet()}
	for i := range size {
		c.add(fmt.Sprintf("node-%d", i+1), tune)
	}
	t.Cleanup(c.close)
	if err := c.members[0].store.Bootstrap(t.Context(), bootstrapCommand); err != nil {
		t.Fatal(err)
	}
	for _, m := range c.members {
		c.register(m)
	}
	c.waitUntil("every member votes", func() bool {
		return len(c.members[0].store.Voters()) == min(size, 5) && c.converged()
	})
	return c
}

func (c *cluster) add(name string, tune tuning) *member {
	m := newMember(c.t, c.net, name)
	m.tune = tune
	m.start()
	c.members = append(c.members, m)
	return m
}

func (c *cluster) close() {
	for _, m := range c.members {
		m.crash()
	}
}

// register commits the member's node record to the topology.
func (c *cluster) register(m *member) {
	c.t.Helper()
	c.waitUntil("a leader", func() bool { return c.leader() != nil })
	if _, err := c.leader().store.Commit(c.t.Context(),
		fsm.Entry{Commands: []fsm.Command{fsm.RegisterNode{Node: m.node()}}}); err != nil {
		c.t.Fatal(err)
	}
}

// leader returns the current leader, or nil.
func (c *cluster) leader() *member {
	for _, m := range c.members {
		if m.store != nil && m.store.IsLeader() {
			return m
		}
	}
	return nil
}

// follower returns a member that is not the given leader.
func (c *cluster) follower(leader *member) *member {
	for _, m := range c.members[1:] {
		if m != leader {
			return m
		}
	}
	c.t.Fatal("there is no follower")
	return nil
}

func (c *cluster) live(uuid string) bool {
	for _, m := range c.members {
		if m.store != nil && m.id.UUID() == uuid {
			return true
		}
	}
	return false
}

// converged reports whether all running members have the same topology version.
func (c *cluster) converged() bool {
	versions := make(map[uint64]bool)
	for _, m := range c.members {
		if m.store != nil {
			versions[m.store.Topology().Version] = true
		}
	}
	return len(versions) == 1
}

// waitUntil polls a condition for up to two minutes of simulated time. It reconciles the voters between
// polls.
func (c *cluster) waitUntil(what string, ok func() bool) {
	c.t.Helper()
	deadline := time.Now().Add(2 * time.Minute)
	for !ok() {
		if time.Now().After(deadline) {
			for _, m := range c.members {
				if m.store != nil {
					c.t.Logf("%s: %+v err=%v", m.name, m.store.Consensus(), m.store.Err())
				}
			}
			c.t.Fatalf("timed out waiting for: %s", what)
		}
		if l := c.leader(); l != nil {
			if err := l.store.ReconcileVoters(c.t.Context(), c.live); err != nil {
				c.t.Logf("reconcile: %v", err)
			}
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// commitName commits, through m, an entry that sets the Name of node-1. Tests use it as a generic write.
func (c *cluster) commitName(m *member, value string) (fsm.Result, error) {
	n := *m.store.Topology().Node("node-1")
	n.Name = value
	return m.store.Commit(c.t.Context(), fsm.Entry{Commands: []fsm.Command{fsm.RegisterNode{Node: n}}})
}

// appliedName returns the Name of node-1 in the member's topology. See commitName.
func appliedName(m *member) string {
	if n := m.store.Topology().Node("node-1"); n != nil {
		return n.Name
	}
	return ""
}

// inBubble runs f as a parallel test in a synctest bubble, where time is simulated.
func inBubble(t *testing.T, f func(*testing.T)) {
	t.Helper()
	t.Parallel()
	bubble.Test(t, f)
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	b, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(to, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// beginRun reads an identity and increments its incarnation, as a starting node does.
func beginRun(dir, nodeID string) (*Identity, error) {
	id, err := ReadIdentity(dir, nodeID)
	if err != nil {
		return nil, err
	}
	if err := id.BeginRun(); err != nil {
		return nil, errors.Join(err, id.Close())
	}
	return id, nil
}

// loadAndClose loads or creates an identity, and releases the DataDir again.
func loadAndClose(t *testing.T, dir, node string) (*Identity, error) {
	t.Helper()
	id, err := beginRun(dir, node)
	if err == nil {
		err = id.Close()
	}
	return id, err
}

// wantError checks that err is not nil and contains all the given substrings.
func wantError(t *testing.T, err error, parts ...string) {
	t.Helper()
	if err == nil {
		t.Fatalf("got no error, want one that contains %q", parts)
	}
	for _, p := range parts {
		if !strings.Contains(err.Error(), p) {
			t.Errorf("error %q does not contain %q", err, p)
		}
	}
}
