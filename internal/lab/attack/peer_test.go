//go:build linux

package attack

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit/gossip"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// The holder of the gossip key makes the nodes see an invented one. It cannot make that node a member, and the key is
// good for nothing else.
func TestGossipKey_DoesNotChangeMembers(t *testing.T) {
	forBothCredentials(t, testGossipKeyDoesNotChangeMembers)
}

func testGossipKeyDoesNotChangeMembers(t *testing.T, c *credentials) {
	s := startSecureCluster(t, c, 3)
	invented, err := s.joinGossip(c.gossipKey)
	must(t, err)
	witness, err := s.joinGossip(c.gossipKey)
	must(t, err)
	self := invented.Self()
	must(t, cluster.Poll(s.ctx, "gossip to spread the invented node", func() error {
		if _, ok := witness.Member(self.UUID); !ok {
			return errors.New("the witness does not know it")
		}
		return nil
	}))
	register := fsm.RegisterNode{Node: topology.Node{
		ID: self.NodeID, UUID: self.UUID, Incarnation: self.Incarnation, Weight: 1,
		IP: self.HTTPAddr, RaftAddr: self.RaftAddr, GossipAddr: self.GossipAddr,
	}}
	for _, n := range s.nodes {
		entry := fsm.Entry{ID: rand.Text(), Commands: []fsm.Command{register}}
		if _, err := s.peerClient(presenting(noCertificate)).Propose(s.ctx, n.Addr(cluster.Raft), entry); err == nil {
			t.Errorf("%s has registered the invented node", n.ID)
		}
	}
	if c.secret != "" { // That gossip key has enough bytes for a secret.
		key := credential.EncodeSecret([credential.SecretRandomBytes]byte(c.gossipKey))
		s.checkAccess("the gossip key as a secret", fromSecret(t, key), false)
	}
	s.checkServing()
	if nodes := s.topology().Nodes; len(nodes) != len(s.nodes) {
		t.Errorf("members = %+v, want the %d real ones", nodes, len(s.nodes))
	}
}

// A thief has the credentials of node-2, and speaks in the name of node-3. An own authority prevents that. A secret
// does not, and that is the price of having only one: its holder can act as any node.
func TestCompromisedNode_ActsAsAnotherOnlyWithSecret(t *testing.T) {
	forBothCredentials(t, testCompromisedNodeActsAsAnotherOnlyWithSecret)
}

func testCompromisedNodeActsAsAnotherOnlyWithSecret(t *testing.T, c *credentials) {
	s := startSecureCluster(t, c, 3)
	thief := s.peerClient(presenting(c.nodeCertificate("node-2")))
	reportAs := func(witness *cluster.Node) error {
		identity, err := thief.Identity(s.ctx, witness.Addr(cluster.Raft))
		must(t, err)
		harmless := topology.CrashReport{UUID: "unknown", Incarnation: 1, Witness: identity.UUID, Link: 1}
		return thief.Crash(s.ctx, s.nodes[0].Addr(cluster.Raft), harmless)
	}
	if err := reportAs(s.nodes[1]); err != nil {
		t.Errorf("crash report as node-2: %v", err)
	}
	if err := reportAs(s.nodes[2]); !errors.Is(err, topology.ErrInvalid) {
		t.Errorf("crash report as node-3 = %v, want ErrInvalid", err)
	}
	if c.secret != "" {
		thief = s.peerClient(presenting(c.nodeCertificate("node-3"))) // The secret issues any certificate.
		if err := reportAs(s.nodes[2]); err != nil {
			t.Errorf("crash report as node-3, with a new certificate: %v", err)
		}
	}
	s.checkServing()
}

// checkAccess tries each credential of the holder on the cluster. Either all must be accepted, or none.
func (s *testCluster) checkAccess(who string, holder *credentials, want bool) {
	s.t.Helper()
	host, asNode := s.attackerHost(), presenting(holder.nodeCertificate("node-1"))
	for _, n := range s.nodes {
		fetch := func(config *tls.Config, path string, headers ...string) error {
			url := "https://" + n.Addr(cluster.HTTP) + path
			code, body, err := s.send(host.Dial, config, http.MethodGet, url, "", headers...)
			if err == nil && code != http.StatusOK {
				return errors.New(body)
			}
			return err
		}
		const operatorsOnly = "/debug/clusterkit"
		results := map[string]error{
			"the token":         fetch(presenting(noCertificate), operatorsOnly, holder.asOperator()),
			"a request to join": fetch(asNode, "/join-info"),
			"the cluster port":  s.openClusterPort(n, asNode),
		}
		if holder.secret != "" {
			results["the operator's certificate"] = fetch(presenting(holder.operatorCertificate()), operatorsOnly)
		}
		for what, err := range results {
			if accepted := err == nil; accepted != want {
				s.t.Errorf("%s: %s, %s: accepted = %v, want %v: %v", who, n.ID, what, accepted, want, err)
			}
		}
	}
	g, err := s.joinGossip(holder.gossipKey)
	if accepted := err == nil; accepted != want {
		s.t.Errorf("%s: gossip accepts the key = %v, want %v: %v", who, accepted, want, err)
	}
	if err == nil {
		g.Leave()
	}
	g.Close()
}

// checkClusterPortRefuses fails the test if a cluster port serves a client with one of the configurations, or refuses
// a node. A nil configuration stands for no TLS.
func (s *testCluster) checkClusterPortRefuses(configs ...*tls.Config) {
	s.t.Helper()
	for _, n := range s.nodes {
		for i, config := range configs {
			if s.openClusterPort(n, config) == nil {
				s.t.Errorf("the cluster port of %s has served client %d", n.ID, i)
			}
		}
		if err := s.openClusterPort(n, presenting(s.nodeCertificate("node-1"))); err != nil {
			s.t.Errorf("control: the cluster port of %s has refused a node: %v", n.ID, err)
		}
	}
}

// checkGossipRefuses fails the test if gossip accepts the key, or refuses the cluster's.
func (s *testCluster) checkGossipRefuses(key []byte) {
	s.t.Helper()
	if _, err := s.joinGossip(key); err == nil {
		s.t.Errorf("gossip has accepted the key %x", key)
	}
	if _, err := s.joinGossip(s.gossipKey); err != nil {
		s.t.Errorf("control: gossip has refused the cluster's key: %v", err)
	}
}

// openClusterPort asks a node for its identity, as another node does.
func (s *testCluster) openClusterPort(n *cluster.Node, config *tls.Config) error {
	_, err := s.peerClient(config).Identity(s.ctx, n.Addr(cluster.Raft))
	return err
}

// peerClient returns a client for cluster ports that knows the cluster's ID. It uses no TLS if config is nil.
func (s *testCluster) peerClient(config *tls.Config) *peer.Client {
	s.t.Helper()
	portConfig := peer.Config{
		Network: ownNetwork{}, Addr: ownIP + ":0", ClusterID: s.topology().ID, Logger: slog.New(slog.DiscardHandler),
	}
	if config != nil {
		portConfig.Security = dialOnly{config}
	}
	port, err := peer.Listen(portConfig)
	must(s.t, err)
	client := peer.NewClient(port)
	s.t.Cleanup(func() { client.Close(); port.Close() })
	return client
}

// joinGossip gossips as an invented node until the test ends, and encrypts with the key. It returns an error if the
// first node refuses that.
func (s *testCluster) joinGossip(key []byte) (*gossip.Gossip, error) {
	s.t.Helper()
	config := gossip.Config{
		ClusterID: s.topology().ID, Seeds: cluster.Addrs(s.nodes[:1], cluster.Gossip),
		Self: topology.Member{
			NodeID: "invented-" + strings.ToLower(rand.Text()), UUID: rand.Text(), Incarnation: 1,
			GossipAddr: ownIP + ":0", RaftAddr: ownIP + ":1", HTTPAddr: ownIP + ":2",
		},
		// With the second key it can read each response, so only the node's refusal makes a join fail.
		Keys:    [][]byte{key, s.gossipKey},
		Network: ownNetwork{}, Logger: slog.New(slog.DiscardHandler),
	}
	g, err := gossip.New(config)
	must(s.t, err)
	ctx, cancel := context.WithCancel(s.ctx)
	var running sync.WaitGroup
	running.Go(func() { _ = g.Run(ctx) })
	s.t.Cleanup(func() { cancel(); running.Wait() })
	must(s.t, cluster.Poll(ctx, "the result of a gossip join", func() error {
		if err = g.LastJoinError(); err == nil && len(g.Members()) < 2 {
			return errors.New("there is none")
		}
		return nil
	}))
	return g, err
}

// dialOnly is the peer.Security of a port that no node dials.
type dialOnly struct{ config *tls.Config }

func (d dialOnly) ClientConfig() *tls.Config               { return d.config.Clone() }
func (dialOnly) ServerConfig() *tls.Config                 { return nil }
func (dialOnly) Watch(conn *tls.Conn, _ net.Conn) net.Conn { return conn }
func (dialOnly) NodeIDs(*x509.Certificate) []string        { return nil }

// ownNetwork opens sockets in the namespace of this program, whose address the nodes know nothing about.
type ownNetwork struct{}

func (ownNetwork) Listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }

func (ownNetwork) ListenPacket(addr string) (net.PacketConn, error) {
	return net.ListenPacket("udp", addr)
}

func (ownNetwork) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}
