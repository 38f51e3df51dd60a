package gossip

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
)

// portLinks implements Links on a cluster port, as package node does in production.
type portLinks struct{ port *peer.Port }

func (l portLinks) Accept() (net.Conn, error) { return l.port.Streams(peer.Link).Accept() }
func (l portLinks) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return l.port.Dial(ctx, peer.Link, addr)
}

// testCA creates nodes whose links use TLS.
type testCA struct {
	t       *testing.T
	keyPair authority.Pair
}

func newTestCA(t *testing.T) testCA {
	t.Helper()
	ca, err := authority.NewCA("test", time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return testCA{t, ca}
}

func (ca testCA) newPort() *peer.Port {
	ca.t.Helper()
	nodeCert, err := ca.keyPair.Issue(authority.Request{
		Role: credential.RoleNode, Domain: credential.DefaultDomain, ValidFrom: time.Now(), ValidFor: time.Minute,
	})
	if err != nil {
		ca.t.Fatal(err)
	}
	dir := ca.t.TempDir()
	c := certs.Config{
		CA: filepath.Join(dir, "ca"), Cert: filepath.Join(dir, "cert"), Key: filepath.Join(dir, "key"),
		Domain: credential.DefaultDomain, NodeID: "n", Logger: slog.New(slog.DiscardHandler),
	}
	for name, b := range map[string][]byte{c.CA: ca.keyPair.Cert, c.Cert: nodeCert.Cert, c.Key: nodeCert.Key} {
		if err := os.WriteFile(name, b, 0o600); err != nil {
			ca.t.Fatal(err)
		}
	}
	s, err := certs.Open(c)
	if err != nil {
		ca.t.Fatal(err)
	}
	p, err := peer.Listen(peer.Config{
		Network: loopback{}, Addr: "127.0.0.1:0", ClusterID: ca.t.Name(), Security: s,
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		ca.t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() { _ = p.Run(context.Background()) })
	ca.t.Cleanup(func() { p.Close(); wg.Wait() })
	return p
}

func (ca testCA) newNode(uuid string, incarnation uint64) (*Gossip, *peer.Port) {
	ca.t.Helper()
	port := ca.newPort()
	g, err := New(Config{
		ClusterID: ca.t.Name(), Profile: WAN, Network: loopback{}, Links: portLinks{port},
		Logger: slog.New(slog.DiscardHandler),
		Self: topology.Member{
			NodeID: "node-" + uuid, UUID: uuid, Incarnation: incarnation,
			RaftAddr: port.Addr().String(), HTTPAddr: "127.0.0.1:1", GossipAddr: "127.0.0.1:0",
		},
	})
	if err != nil {
		ca.t.Fatal(err)
	}
	ca.t.Cleanup(g.Close)
	return g, port
}

// A running node must close a TLS link without a close_notify alert, which the peer would read as EOF.
func TestLinks_TLSCloseIsNotACrash(t *testing.T) {
	t.Parallel()
	ca := newTestCA(t)
	watcher, _ := ca.newNode("w", 1)
	other, port := ca.newNode("x", 1)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { other.links.run(ctx) })
	defer func() { cancel(); port.Close(); wg.Wait() }()
	conn, reply := dialWithRetries(t, watcher, port.Addr().String(), "x")
	if !reply.isDirect(conn) {
		t.Fatalf("hello %+v does not show a direct connection", reply)
	}
	defer func() { _ = conn.Close() }()
	other.links.mu.Lock()
	open := slices.Collect(maps.Keys(other.links.open))
	other.links.mu.Unlock()
	for _, c := range open {
		other.links.closeLink(c)
	}
	n, err := conn.Read(make([]byte, 1))
	if reason := classifyClose(t.Context(), make([]byte, n), err); reason != closedInconclusive {
		t.Errorf("read %d bytes, %v: close reason = %d, want %d", n, err, reason, closedInconclusive)
	}
}

// When a process is killed, its kernel closes the TCP connection without a TLS alert. That must count
// as EOF.
func TestLinks_DetectCrashOverTLS(t *testing.T) {
	t.Parallel()
	ca := newTestCA(t)
	watcher, _ := ca.newNode("w", 1)
	// A proxy between the nodes lets the test close the TCP connection underneath TLS.
	victim, port := ca.newNode("x", 1)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { victim.links.run(ctx) })
	defer func() { cancel(); port.Close(); wg.Wait() }()
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = proxy.Close() }()
	cut, cutLinks := context.WithCancel(t.Context())
	defer cutLinks()
	wg.Go(func() {
		for {
			in, err := proxy.Accept()
			if err != nil {
				return
			}
			context.AfterFunc(cut, func() { _ = in.Close() })
			out, err := net.Dial("tcp", port.Addr().String())
			if err != nil {
				return
			}
			context.AfterFunc(cut, func() { _ = out.Close() })
			wg.Go(func() { _, _ = io.Copy(out, in) })
			wg.Go(func() { _, _ = io.Copy(in, out) })
		}
	})
	conn, reply := dialWithRetries(t, watcher, proxy.Addr().String(), "x")
	if reply.UUID != "x" {
		t.Fatalf("got %+v, want a hello from x", reply)
	}
	defer func() { _ = conn.Close() }()
	cutLinks()
	n, err := conn.Read(make([]byte, 1))
	if n != 0 || (!errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, io.EOF)) {
		t.Logf("read %d, %v", n, err)
	}
	if reason := classifyClose(t.Context(), nil, err); reason != closedByEOF {
		t.Errorf("error %v: close reason = %d, want %d", err, reason, closedByEOF)
	}
}

// dialWithRetries opens a crash link. It retries, because the handshake can time out on a busy machine.
func dialWithRetries(t *testing.T, from *Gossip, addr, uuid string) (net.Conn, hello) {
	t.Helper()
	for deadline := time.Now().Add(waitTimeout); ; {
		conn, reply, err := from.links.dial(t.Context(), addr, hello{Want: uuid})
		if err == nil {
			return conn, reply
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}
