package node

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/certs"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/peer"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// security is what an attacker shows: a certificate by an authority of its
// choice, or none, and it looks at nothing.
type security struct{ own []tls.Certificate }

func (s security) Client() *tls.Config {
	return &tls.Config{Certificates: s.own, InsecureSkipVerify: true}
}
func (s security) Server() *tls.Config { return &tls.Config{} }

// Watch does not.
func (s security) Watch(conn *tls.Conn, _ net.Conn) net.Conn { return conn }

// NodeIDs is never asked: attackers are not dialled.
func (s security) NodeIDs(*x509.Certificate) []string { return nil }

func by(t *testing.T, p certs.Pair) *security {
	t.Helper()
	own, err := tls.X509KeyPair(p.Cert, p.Key)
	if err != nil {
		t.Fatal(err)
	}
	return &security{own: []tls.Certificate{own}}
}

// attacker knows what everybody can read of a cluster, and reaches its port.
type attacker struct {
	cluster string
	victim  topology.Node
	network config.Network // the victim's
	shows   *security      // nil: it speaks without TLS
}

func attackerOf(c *Node, shows *security) attacker {
	return attacker{
		cluster: c.Topology().ClusterID, victim: c.member.Load().record, network: c.network, shows: shows,
	}
}

var errAttacker = errors.New("attackers do not listen")

func (attacker) Accept() (net.Conn, error) { return nil, errAttacker }
func (attacker) Close() error              { return nil }
func (attacker) Addr() net.Addr            { return &net.TCPAddr{} }

// Dial opens a Raft stream as a node would.
func (a attacker) Dial(_ raft.ServerAddress, within time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	conn, err := a.dial(ctx, peer.Raft)
	if err != nil {
		return nil, err
	}
	hello := append([]byte{1, byte(len(a.victim.UUID))}, a.victim.UUID...)
	hello = append(append(hello, byte(len(a.cluster))), a.cluster...)
	if _, err := conn.Write(hello); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// port opens a cluster port where the victim's is, on another port.
func (a attacker) port() (*peer.Port, error) {
	host, _, err := net.SplitHostPort(a.victim.RaftAddr)
	if err != nil {
		return nil, err
	}
	return peer.Listen(peer.Config{
		Network: a.network, Addr: net.JoinHostPort(host, "0"), ClusterID: a.cluster, Security: a.security(),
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

func (a attacker) security() peer.Security {
	if a.shows == nil {
		return nil
	}
	return a.shows
}

// heard reports whether the victim's Raft answers a question that changes nothing.
func (a attacker) heard() bool {
	n := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: a, MaxPool: 1, Timeout: 5 * time.Second, Logger: hclog.NewNullLogger(),
	})
	defer func() { _ = n.Close() }()
	return n.RequestVote(raft.ServerID(a.victim.UUID), raft.ServerAddress(a.victim.RaftAddr), &raft.RequestVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("x"), Addr: []byte("y")},
		Term:      1,
	}, &raft.RequestVoteResponse{}) == nil
}

// TestTheLogIsClosedToStrangers: what a stranger sends to Raft is not heard; the
// same with the certificate of a node is.
func TestTheLogIsClosedToStrangers(t *testing.T) {
	t.Parallel()
	p, nodes := secured(t, 3, config.HTTPPlain)
	foreign := newPKI(t)
	for name, shows := range map[string]*security{
		"without TLS": nil, "without a certificate": {},
		"with one of another authority": by(t, foreign.issue(certs.Node, "node-1")),
		"with a client's certificate":   by(t, p.issue(certs.Client)),
	} {
		for _, c := range nodes {
			if attackerOf(c, shows).heard() {
				t.Errorf("%s: %s answered", name, c.ID())
			}
		}
	}
	if !attackerOf(nodes[1], by(t, p.issue(certs.Node))).heard() {
		t.Error("a node's certificate was not heard, so that this test shows nothing")
	}
}

// TestWhoIsOnTheMachineOperatesNothing: nodes without certificates run on loopback, where
// a proxy, a port-forward and another account have their address too.
func TestWhoIsOnTheMachineOperatesNothing(t *testing.T) {
	t.Parallel()
	c := start(t, config.Options{NodeID: "node-1"})
	a := attackerOf(c, nil)
	if a.heard() {
		t.Error("the log answers")
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	cordon := topology.SetIntent{Node: "node-1", Intent: topology.IntentCordon}
	if out, err := a.client(t).Propose(ctx, a.victim.RaftAddr,
		topology.Entry{ID: rand.Text(), Commands: []topology.Command{cordon}}); err == nil {
		t.Errorf("an operation: %+v", out)
	}
	if n := c.Topology().Node("node-1"); n.Intent != topology.IntentNone {
		t.Errorf("the node is %+v", n)
	}
	if _, err := c.member.Load().client.Identity(ctx, a.victim.RaftAddr); err != nil {
		t.Errorf("a node is not heard either, so that this test shows nothing: %v", err)
	}
}

// leaderOf waits until one of the nodes leads.
func leaderOf(t *testing.T, nodes []*Node) *Node {
	t.Helper()
	for {
		for _, c := range nodes {
			if _, ok := c.member.Load().store.Leading(); ok {
				return c
			}
		}
		if !wakeup.Sleep(t.Context(), time.Millisecond) {
			t.Fatal("nobody leads")
		}
	}
}

// client returns what calls the victim by the attacker's certificate.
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

// TestANodeSpeaksForItselfAlone: what it says on a crash link, as a witness, to the
// log, counts for the NodeID of its certificate.
func TestANodeSpeaksForItselfAlone(t *testing.T) {
	t.Parallel()
	virtual(t, speakForItself)
}

func speakForItself(t *testing.T, l *lab) {
	p, nodes := l.secured(t, 3, config.HTTPPlain)
	lead := leaderOf(t, nodes)
	others := slices.DeleteFunc(slices.Clone(nodes), func(c *Node) bool { return c == lead })
	victim, own := others[0].member.Load().record, others[1].member.Load().record
	a := attackerOf(lead, by(t, p.issue(certs.Node, own.ID)))
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	answered := func(as topology.Node) bool {
		conn, err := a.dial(ctx, peer.Link)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		hello := fmt.Appendf(nil, `{"uuid":%q,"incarnation":%d,"want":%q,"probe":true}`, as.UUID, as.Incarnation,
			a.victim.UUID)
		if _, err := conn.Write(append([]byte{0, byte(len(hello))}, hello...)); err != nil {
			t.Fatal(err)
		}
		_ = conn.SetReadDeadline(time.Now().Add(patience))
		_, err = conn.Read(make([]byte, 1))
		return err == nil
	}
	if !answered(own) || answered(victim) {
		t.Errorf("on a crash link: heard as itself: %v, as another: %v", answered(own), answered(victim))
	}
	client, crash := a.client(t), topology.Crash{UUID: "nobody", Incarnation: 1, Witness: own.UUID, Link: 1}
	if err := client.Crash(ctx, a.victim.RaftAddr, crash); err != nil {
		t.Errorf("as a witness: %v", err)
	}
	crash.Witness = victim.UUID
	if err := client.Crash(ctx, a.victim.RaftAddr, crash); !errors.Is(err, topology.ErrInvalid) {
		t.Errorf("as another witness: %v", err)
	}
	partition := -1
	await(t, lead, "a partition that the victim leads", func(top *topology.Topology) bool {
		partition = slices.IndexFunc(top.Partitions, func(p *topology.Partition) bool {
			return p.Primary == victim.ID
		})
		return partition >= 0
	})
	top := lead.Topology()
	for _, cmd := range []topology.Command{
		topology.FailNode{
			Node: victim.ID, UUID: victim.UUID, Incarnation: victim.Incarnation, Reason: topology.DownStopped,
		},
		topology.ExpectRestart{Node: victim.ID, UUID: victim.UUID, TTL: time.Second, Anyway: true},
		topology.MarkReplica{Partition: partition, Epoch: top.Partitions[partition].Epoch, Node: own.ID, InSync: true},
		topology.Ack{Node: victim.ID, Incarnation: victim.Incarnation},
		topology.TellPositions{Node: victim.ID, Incarnation: victim.Incarnation},
	} {
		if _, err := client.Propose(ctx, a.victim.RaftAddr,
			topology.Entry{ID: rand.Text(), Commands: []topology.Command{cmd}}); !errors.Is(err, topology.ErrInvalid) {
			t.Errorf("%T for another: %v", cmd, err)
		}
	}
	if n := lead.Topology().Node(victim.ID); n.State != topology.NodeActive || n.Restart != 0 {
		t.Errorf("the node is %+v", n)
	}
	if !lead.member.Load().gossip.Found(topology.Member{ // as it can have gossip say
		NodeID: victim.ID, UUID: victim.UUID, Incarnation: victim.Incarnation + 1,
		GossipAddr: victim.GossipAddr, RaftAddr: own.RaftAddr, HTTPAddr: victim.IP,
	}) {
		t.Fatal("gossip does not say that it is where the victim was")
	}
	if s, err := lead.DialStream(ctx, victim.ID, "x"); err == nil ||
		!strings.Contains(err.Error(), "the certificate is for") {
		t.Errorf("in another's place it is given %v, %v", s, err)
	}
}

// TestGossipShutsNobodyOut: a living node that was given up comes back, although the
// leader has heard of a later run of it that nobody can find.
func TestGossipShutsNobodyOut(t *testing.T) {
	t.Parallel()
	virtual(t, shutOutByGossip)
}

func shutOutByGossip(t *testing.T, l *lab) {
	_, nodes := l.secured(t, 3, config.HTTPPlain)
	lead := leaderOf(t, nodes)
	victim := nodes[slices.IndexFunc(nodes, func(c *Node) bool { return c != lead })].member.Load().record
	r := lead.member.Load()
	r.gossip.Found(topology.Member{
		NodeID: victim.ID, UUID: victim.UUID, Incarnation: victim.Incarnation + 1,
		GossipAddr: victim.GossipAddr, RaftAddr: victim.RaftAddr, HTTPAddr: victim.IP,
	})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	given, err := r.store.Commit(ctx, topology.Entry{ID: rand.Text(), Commands: []topology.Command{
		topology.FailNode{
			Node: victim.ID, UUID: victim.UUID, Incarnation: victim.Incarnation, Reason: topology.DownSilence,
		},
	}})
	if err != nil {
		t.Fatal(err)
	}
	await(t, lead, "the node to be back", func(top *topology.Topology) bool {
		n := top.Node(victim.ID)
		return n.State == topology.NodeActive && n.StateIndex > given.Index && n.Incarnation == victim.Incarnation
	})
}

// TestInventedNodesAreRefused: by an identity that nobody has seen, by an
// address that is not the caller's, by a name that the certificate does not
// have. The cluster of three goes on.
func TestInventedNodesAreRefused(t *testing.T) {
	t.Parallel()
	virtual(t, inventNodes)
}

func inventNodes(t *testing.T, l *lab) {
	p, nodes := l.secured(t, 3, config.HTTPPlain)
	lead := leaderOf(t, nodes)
	propose := func(shows *security, n topology.Node) error {
		a := attackerOf(lead, shows)
		client := a.client(t)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		_, err := client.Propose(ctx, a.victim.RaftAddr,
			topology.Entry{ID: rand.Text(), Commands: []topology.Command{topology.RegisterNode{Node: n}}})
		return err
	}
	invented := func(id string) topology.Node {
		return topology.Node{
			ID: id, UUID: "invented-" + id, Incarnation: 1, Name: id, Weight: 1, IP: "127.0.0.1:1",
			RaftAddr: "127.0.0.1:1", GossipAddr: "127.0.0.1:2",
		}
	}
	elsewhere := invented("node-4")
	elsewhere.RaftAddr = "192.0.2.1:80"
	twice := invented("node-1")
	for _, tc := range []struct {
		name  string
		shows *security
		n     topology.Node
		want  string
	}{
		{"nobody gossips of it", by(t, p.issue(certs.Node)), invented("node-4"), "gossip does not see"},
		{"a second one", by(t, p.issue(certs.Node)), invented("node-5"), "gossip does not see"},
		{"a third one", by(t, p.issue(certs.Node)), invented("node-6"), "gossip does not see"},
		{"a name that is in use", by(t, p.issue(certs.Node)), twice, "NodeID node-1 is in use"},
		{
			"a name of another certificate", by(t, p.issue(certs.Node, "node-2")), invented("node-4"),
			"the certificate is for NodeID",
		},
		{"an address of somebody else", by(t, p.issue(certs.Node)), elsewhere, "AllowedCIDRs"},
		{"TLS handshake failed", by(t, p.issue(certs.Client)), invented("node-4"), "tls"},
	} {
		if err := propose(tc.shows, tc.n); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: %v, want %q", tc.name, err, tc.want)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for _, c := range nodes {
		if err := c.Operate(ctx, topology.PutData{Key: "from-" + c.ID(), Value: []byte("v")}); err != nil {
			t.Errorf("%s: %v", c.ID(), err)
		}
		if n := len(c.Topology().Nodes); n != 3 {
			t.Errorf("%s has %d nodes", c.ID(), n)
		}
	}
	if voters := lead.member.Load().store.Voters(); len(voters) != 3 {
		t.Errorf("voters %v", voters)
	}
}

// TestSilentConnectionsHoldNothingUp: 1,500 from five sources to the leader,
// and the cluster goes on, the leader lets other nodes in, and is rid of them soon.
func TestSilentConnectionsHoldNothingUp(t *testing.T) {
	t.Parallel()
	_, nodes := secured(t, 2, config.HTTPPlain)
	addr := nodes[0].member.Load().record.RaftAddr
	var held []net.Conn
	for i := range 1500 {
		lurker := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, byte(66+i%5))}, Timeout: 5 * time.Second}
		conn, err := lurker.Dial("tcp", addr)
		if err != nil {
			t.Fatalf("connection %d: %v (this needs the addresses of 127.0.0.0/8)", i, err)
		}
		held = append(held, conn)
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if err := nodes[1].Operate(ctx, topology.PutData{Key: "k", Value: []byte("v")}); err != nil {
		t.Error(err)
	}
	// Kept connections of calls may serve that, so that a new one is asked for.
	nodes[1].member.Load().client.Close()
	if _, err := nodes[1].member.Load().client.Identity(ctx, addr); err != nil {
		t.Error(err)
	}
	deadline := time.Now().Add(patience)
	for _, conn := range held {
		_ = conn.SetReadDeadline(deadline)
		var timeout net.Error
		if _, err := conn.Read(make([]byte, 1)); err == nil || errors.As(err, &timeout) && timeout.Timeout() {
			t.Errorf("a silent connection is still open: %v", err)
		}
		_ = conn.Close()
	}
}
