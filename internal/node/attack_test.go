package node_test

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// attackerTLS holds the certificate that an attacker presents, if any. It does not verify the server.
type attackerTLS struct{ certificates []tls.Certificate }

func (a attackerTLS) ClientConfig() *tls.Config {
	return &tls.Config{Certificates: a.certificates, InsecureSkipVerify: true}
}
func (a attackerTLS) ServerConfig() *tls.Config { return &tls.Config{} }

// Watch returns the connection unchanged.
func (a attackerTLS) Watch(conn *tls.Conn, _ net.Conn) net.Conn { return conn }

// NodeIDs is never called, because no node dials an attacker.
func (a attackerTLS) NodeIDs(*x509.Certificate) []string { return nil }

func withCertificate(t *testing.T, p authority.Pair) *attackerTLS {
	t.Helper()
	certificate, err := tls.X509KeyPair(p.Cert, p.Key)
	if err != nil {
		t.Fatal(err)
	}
	return &attackerTLS{certificates: []tls.Certificate{certificate}}
}

// attacker knows the cluster's public information and can reach a node's cluster port.
type attacker struct {
	clusterID   string
	victim      topology.Node
	network     config.Network // the victim's network
	credentials *attackerTLS   // nil disables TLS
}

func newAttacker(node *Node, credentials *attackerTLS) attacker {
	return attacker{
		clusterID: node.Topology().ClusterID, victim: node.Record(),
		network: node.Ports().Network, credentials: credentials,
	}
}

var errAttacker = errors.New("attackers do not listen")

func (attacker) Accept() (net.Conn, error) { return nil, errAttacker }
func (attacker) Close() error              { return nil }
func (attacker) Addr() net.Addr            { return &net.TCPAddr{} }

// Dial opens a Raft stream as a node would.
func (a attacker) Dial(_ raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, err := a.dial(ctx, peer.Raft)
	if err != nil {
		return nil, err
	}
	hello := append([]byte{1, byte(len(a.victim.UUID))}, a.victim.UUID...)
	hello = append(append(hello, byte(len(a.clusterID))), a.clusterID...)
	if _, err := conn.Write(hello); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// port opens a cluster port on a free port of the victim's host.
func (a attacker) port() (*peer.Port, error) {
	host, _, err := net.SplitHostPort(a.victim.RaftAddr)
	if err != nil {
		return nil, err
	}
	return peer.Listen(peer.Config{
		Network: a.network, Addr: net.JoinHostPort(host, "0"), ClusterID: a.clusterID, Security: a.peerSecurity(),
		Logger: slog.New(slog.DiscardHandler),
	})
}

func (a attacker) dial(ctx context.Context, kind peer.Kind) (net.Conn, error) {
	port, err := a.port()
	if err != nil {
		return nil, err
	}
	defer port.Close()
	return port.Dial(ctx, kind, a.victim.RaftAddr)
}

func (a attacker) peerSecurity() peer.Security {
	if a.credentials == nil {
		return nil
	}
	return a.credentials
}

// raftResponds reports whether the victim responds to a harmless Raft vote request.
func (a attacker) raftResponds() bool {
	transport := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: a, MaxPool: 1, Timeout: 5 * time.Second, Logger: hclog.NewNullLogger(),
	})
	defer func() { _ = transport.Close() }()
	return transport.RequestVote(raft.ServerID(a.victim.UUID), raft.ServerAddress(a.victim.RaftAddr),
		&raft.RequestVoteRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("x"), Addr: []byte("y")},
			Term:      1,
		}, &raft.RequestVoteResponse{}) == nil
}

func TestRaft_RequiresNodeCertificate(t *testing.T) {
	t.Parallel()
	authority, nodes := startTLSCluster(t, 3, config.HTTPPlain)
	foreign := newPKI(t)
	for name, credentials := range map[string]*attackerTLS{
		"without TLS": nil, "without a certificate": {},
		"with a certificate of another CA": withCertificate(t, foreign.issue(credential.RoleNode, "node-1")),
		"with a client's certificate":      withCertificate(t, authority.issue(credential.RoleClient)),
	} {
		for _, node := range nodes {
			if newAttacker(node, credentials).raftResponds() {
				t.Errorf("%s: %s responded, want a rejection", name, node.ID())
			}
		}
	}
	if !newAttacker(nodes[1], withCertificate(t, authority.issue(credential.RoleNode))).raftResponds() {
		t.Error("control failed: a valid node certificate was rejected")
	}
}

// TestClusterPort_RejectsUnauthenticatedLoopbackClient checks that a node without certificates does
// not trust loopback. Proxies, port forwards and other OS users also connect from there.
func TestClusterPort_RejectsUnauthenticatedLoopbackClient(t *testing.T) {
	t.Parallel()
	node := start(t, config.Options{NodeID: "node-1"})
	a := newAttacker(node, nil)
	if a.raftResponds() {
		t.Error("Raft responded to an unauthenticated client")
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	cordon := fsm.SetIntent{Node: "node-1", Intent: topology.IntentCordon}
	if out, err := a.client(t).Propose(ctx, a.victim.RaftAddr,
		fsm.Entry{ID: rand.Text(), Commands: []fsm.Command{cordon}}); err == nil {
		t.Errorf("Propose = %+v, want an error", out)
	}
	if n := node.Topology().Node("node-1"); n.Intent != topology.IntentNone {
		t.Errorf("node = %+v, want no intent", n)
	}
	if _, err := node.PeerClient().Identity(ctx, a.victim.RaftAddr); err != nil {
		t.Errorf("control failed: the node's own client was rejected: %v", err)
	}
}

// awaitLeader waits until one of the nodes is the Raft leader, and returns it.
func awaitLeader(t *testing.T, nodes []*Node) *Node {
	t.Helper()
	for {
		for _, node := range nodes {
			if node.IsLeader() {
				return node
			}
		}
		if !wakeup.Sleep(t.Context(), time.Millisecond) {
			t.Fatal("no leader was elected")
		}
	}
}

// client returns a peer client that presents the attacker's certificate.
func (a attacker) client(t *testing.T) *peer.Client {
	t.Helper()
	port, err := a.port()
	if err != nil {
		t.Fatal(err)
	}
	client := peer.NewClient(port)
	t.Cleanup(func() { client.Close(); port.Close() })
	return client
}

// TestPeer_CannotImpersonateAnotherNode checks that crash links, crash reports and proposals are
// accepted only for the NodeID in the sender's certificate.
func TestPeer_CannotImpersonateAnotherNode(t *testing.T) {
	run(t, testPeerCannotImpersonateAnotherNode)
}

func testPeerCannotImpersonateAnotherNode(t *testing.T, c *cluster) {
	p, nodes := c.formWithTLS(3, config.HTTPPlain)
	leader := awaitLeader(t, nodes)
	others := slices.DeleteFunc(slices.Clone(nodes), func(node *Node) bool { return node == leader })
	victim, impostor := others[0].Record(), others[1].Record()
	a := newAttacker(leader, withCertificate(t, p.issue(credential.RoleNode, impostor.ID)))
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	linkAccepted := func(claimed topology.Node) bool {
		conn, err := a.dial(ctx, peer.Link)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		hello := fmt.Appendf(nil, `{"uuid":%q,"incarnation":%d,"want":%q,"probe":true}`,
			claimed.UUID, claimed.Incarnation, a.victim.UUID)
		if _, err := conn.Write(append([]byte{0, byte(len(hello))}, hello...)); err != nil {
			t.Fatal(err)
		}
		_ = conn.SetReadDeadline(time.Now().Add(waitTimeout))
		_, err = conn.Read(make([]byte, 1))
		return err == nil
	}
	if !linkAccepted(impostor) || linkAccepted(victim) {
		t.Errorf("crash link accepted as itself: %v, as another node: %v; want true, false",
			linkAccepted(impostor), linkAccepted(victim))
	}
	client := a.client(t)
	crash := topology.CrashReport{UUID: "unknown", Incarnation: 1, Witness: impostor.UUID, Link: 1}
	if err := client.Crash(ctx, a.victim.RaftAddr, crash); err != nil {
		t.Errorf("crash report in its own name: %v", err)
	}
	crash.Witness = victim.UUID
	if err := client.Crash(ctx, a.victim.RaftAddr, crash); !errors.Is(err, topology.ErrInvalid) {
		t.Errorf("crash report in another node's name = %v, want ErrInvalid", err)
	}
	partition := -1
	awaitTopology(t, leader, "a partition that the victim leads", func(topo *topology.Topology) bool {
		partition = slices.IndexFunc(topo.Partitions, func(p *topology.Partition) bool {
			return p.Primary == victim.ID
		})
		return partition >= 0
	})
	topo := leader.Topology()
	for _, cmd := range []fsm.Command{
		fsm.FailNode{
			Node: victim.ID, UUID: victim.UUID, Incarnation: victim.Incarnation, Reason: topology.DownStopped,
		},
		fsm.ExpectRestart{Node: victim.ID, UUID: victim.UUID, TTL: time.Second, Force: true},
		fsm.MarkReplica{Partition: partition, Epoch: topo.Partitions[partition].Epoch, Node: impostor.ID, InSync: true},
		fsm.Ack{Node: victim.ID, Incarnation: victim.Incarnation},
		fsm.ReportPositions{Node: victim.ID, Incarnation: victim.Incarnation},
	} {
		if _, err := client.Propose(ctx, a.victim.RaftAddr,
			fsm.Entry{ID: rand.Text(), Commands: []fsm.Command{cmd}}); !errors.Is(err, topology.ErrInvalid) {
			t.Errorf("%T for another node = %v, want ErrInvalid", cmd, err)
		}
	}
	if n := leader.Topology().Node(victim.ID); n.State != topology.NodeActive || n.RestartTTL != 0 {
		t.Errorf("victim = %+v, want it active with no restart announced", n)
	}
	if !leader.Gossip().MarkVerified(topology.Member{ // simulates forged gossip
		NodeID: victim.ID, UUID: victim.UUID, Incarnation: victim.Incarnation + 1,
		GossipAddr: victim.GossipAddr, RaftAddr: impostor.RaftAddr, HTTPAddr: victim.IP,
	}) {
		t.Fatal("gossip did not accept the forged address")
	}
	if s, err := leader.Connections.DialStream(ctx, victim.ID, "x"); err == nil ||
		!strings.Contains(err.Error(), "the certificate is for") {
		t.Errorf("DialStream to the impostor = %v, %v; want a certificate error", s, err)
	}
}

// TestRegister_SucceedsDespiteForgedIncarnation checks that a live node that was marked down can
// register again, although gossip reports a later incarnation that does not exist.
func TestRegister_SucceedsDespiteForgedIncarnation(t *testing.T) {
	run(t, testRegisterSucceedsDespiteForgedIncarnation)
}

func testRegisterSucceedsDespiteForgedIncarnation(t *testing.T, c *cluster) {
	_, nodes := c.formWithTLS(3, config.HTTPPlain)
	leader := awaitLeader(t, nodes)
	victim := nodes[slices.IndexFunc(nodes, func(node *Node) bool { return node != leader })].Record()
	leader.Gossip().MarkVerified(topology.Member{
		NodeID: victim.ID, UUID: victim.UUID, Incarnation: victim.Incarnation + 1,
		GossipAddr: victim.GossipAddr, RaftAddr: victim.RaftAddr, HTTPAddr: victim.IP,
	})
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	failed, err := leader.Store().Commit(ctx, fsm.Entry{ID: rand.Text(), Commands: []fsm.Command{
		fsm.FailNode{
			Node: victim.ID, UUID: victim.UUID, Incarnation: victim.Incarnation, Reason: topology.DownSilence,
		},
	}})
	if err != nil {
		t.Fatal(err)
	}
	awaitTopology(t, leader, "the node to be back", func(topo *topology.Topology) bool {
		n := topo.Node(victim.ID)
		return n.State == topology.NodeActive && n.StateIndex > failed.Index && n.Incarnation == victim.Incarnation
	})
}

// TestRegister_RejectsForgedNodes checks that the leader rejects an identity unknown to gossip, a
// foreign address, and a NodeID that the certificate does not cover. The cluster must keep working.
func TestRegister_RejectsForgedNodes(t *testing.T) {
	run(t, testRegisterRejectsForgedNodes)
}

func testRegisterRejectsForgedNodes(t *testing.T, c *cluster) {
	ca, nodes := c.formWithTLS(3, config.HTTPPlain)
	leader := awaitLeader(t, nodes)
	propose := func(credentials *attackerTLS, n topology.Node) error {
		a := newAttacker(leader, credentials)
		client := a.client(t)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		_, err := client.Propose(ctx, a.victim.RaftAddr,
			fsm.Entry{ID: rand.Text(), Commands: []fsm.Command{fsm.RegisterNode{Node: n}}})
		return err
	}
	forgedNode := func(id string) topology.Node {
		return topology.Node{
			ID: id, UUID: "invented-" + id, Incarnation: 1, Name: id, Weight: 1, IP: "127.0.0.1:1",
			RaftAddr: "127.0.0.1:1", GossipAddr: "127.0.0.1:2", MaxClusterVersion: leader.Topology().ClusterVersion,
		}
	}
	foreignAddrNode := forgedNode("node-4")
	foreignAddrNode.RaftAddr = "192.0.2.1:80"
	metadataAddrNode := forgedNode("node-4")
	metadataAddrNode.RaftAddr = "169.254.169.254:80"
	duplicate := forgedNode("node-1")
	for _, tc := range []struct {
		name        string
		credentials *attackerTLS
		n           topology.Node
		want        string
	}{
		{
			"unknown to gossip", withCertificate(t, ca.issue(credential.RoleNode)), forgedNode("node-4"),
			"gossip does not see",
		},
		{
			"second unknown node", withCertificate(t, ca.issue(credential.RoleNode)), forgedNode("node-5"),
			"gossip does not see",
		},
		{
			"third unknown node", withCertificate(t, ca.issue(credential.RoleNode)), forgedNode("node-6"),
			"gossip does not see",
		},
		{"NodeID in use", withCertificate(t, ca.issue(credential.RoleNode)), duplicate, "NodeID node-1 is in use"},
		{
			"NodeID not in the certificate", withCertificate(t, ca.issue(credential.RoleNode, "node-2")),
			forgedNode("node-4"), "the certificate is for NodeID",
		},
		{"foreign address", withCertificate(t, ca.issue(credential.RoleNode)), foreignAddrNode, "gossip does not see"},
		{
			"link-local address", withCertificate(t, ca.issue(credential.RoleNode)), metadataAddrNode,
			"not a valid node address",
		},
		{"TLS handshake failed", withCertificate(t, ca.issue(credential.RoleClient)), forgedNode("node-4"), "tls"},
	} {
		if err := propose(tc.credentials, tc.n); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: %v, want %q", tc.name, err, tc.want)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for _, node := range nodes {
		if err := node.Operator.Operate(ctx, fsm.PutData{Key: "from-" + node.ID(), Value: []byte("v")}); err != nil {
			t.Errorf("%s: %v", node.ID(), err)
		}
		if n := len(node.Topology().Nodes); n != 3 {
			t.Errorf("%s has %d nodes, want 3", node.ID(), n)
		}
	}
	if voters := leader.Store().Voters(); len(voters) != 3 {
		t.Errorf("voters = %v, want three", voters)
	}
}

// With Insecure, a node that has certificates also accepts plaintext. What counts is the credential of the caller.
func TestRegister_ChecksTheSourceOfAPlaintextCaller(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ca := newPKI(t)
		c.configure = func(_ int, o *clusterkit.Options) {
			f := ca.files(ca.issue(credential.RoleNode))
			o.Security = clusterkit.Security{TLS: &clusterkit.TLS{CA: f.CA, Cert: f.Cert, Key: f.Key}, Insecure: true}
		}
		leader := c.form(1)[0]
		register := fsm.RegisterNode{Node: topology.Node{
			ID: "node-2", UUID: "invented", Incarnation: 1, Name: "node-2", Weight: 1, IP: "192.0.2.1:8080",
			RaftAddr: "192.0.2.1:9001", GossipAddr: "192.0.2.1:10001",
			MaxClusterVersion: leader.Topology().ClusterVersion,
		}}
		for want, credentials := range map[string]*attackerTLS{
			"has no certificate":  nil,
			"gossip does not see": withCertificate(t, ca.issue(credential.RoleNode)), // the next check
		} {
			a := newAttacker(leader, credentials)
			ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
			entry := fsm.Entry{ID: rand.Text(), Commands: []fsm.Command{register}}
			_, err := a.client(t).Propose(ctx, a.victim.RaftAddr, entry)
			cancel()
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("Propose = %v, want %q", err, want)
			}
		}
	})
}

func TestNode_IdleConnectionsDoNotBlockProgress(t *testing.T) {
	t.Parallel()
	_, nodes := startTLSCluster(t, 2, config.HTTPPlain)
	addr := nodes[0].Record().RaftAddr
	var idleConns []net.Conn
	for i := range 1500 { // spread over five source addresses
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, byte(66+i%5))}, Timeout: 5 * time.Second}
		conn, err := dialer.Dial("tcp", addr)
		if runtime.GOOS == "darwin" && errors.Is(err, netutil.ErrAddrUnavailable) {
			t.Skipf("this needs the addresses of 127.0.0.0/8: %v", err)
		}
		if err != nil {
			t.Fatalf("connection %d: %v", i, err)
		}
		idleConns = append(idleConns, conn)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := nodes[1].Operator.Operate(ctx, fsm.PutData{Key: "k", Value: []byte("v")}); err != nil {
		t.Error(err)
	}
	// The proposal may have used a pooled connection, so force a new one.
	nodes[1].PeerClient().Close()
	if _, err := nodes[1].PeerClient().Identity(ctx, addr); err != nil {
		t.Error(err)
	}
	deadline := time.Now().Add(waitTimeout)
	for _, conn := range idleConns {
		_ = conn.SetReadDeadline(deadline)
		var timeout net.Error
		_, err := conn.Read(make([]byte, 1))
		if err == nil || (errors.As(err, &timeout) && timeout.Timeout()) {
			t.Errorf("a silent connection is still open: %v", err)
		}
		_ = conn.Close()
	}
}
