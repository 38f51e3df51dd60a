package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
)

type tcpNetwork struct{}

func (tcpNetwork) Listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }
func (tcpNetwork) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr)
}

// newCertStore returns a node's certificate store, issued by a new CA.
func newCertStore(t *testing.T) *certs.Store {
	t.Helper()
	s, _ := newCertStoreIn(t, t.TempDir())
	return s
}

// newCertStoreIn is like newCertStore, but writes the files to dir and also returns the CA.
func newCertStoreIn(t *testing.T, dir string) (*certs.Store, authority.Pair) {
	t.Helper()
	ca, err := authority.NewCA("test", time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	nodeCert, err := ca.Issue(authority.Request{
		Role: credential.RoleNode, Domain: credential.DefaultDomain, NodeIDs: []string{"node-1"},
		ValidFrom: time.Now(), ValidFor: time.Minute,
	})
	if err != nil {
		t.Fatal(err)
	}
	c := certs.Config{
		CA: filepath.Join(dir, "ca.pem"), Cert: filepath.Join(dir, "cert.pem"), Key: filepath.Join(dir, "key.pem"),
		Domain: credential.DefaultDomain, NodeID: "node-1", Logger: slog.New(slog.DiscardHandler),
	}
	for name, b := range map[string][]byte{c.CA: ca.Cert, c.Cert: nodeCert.Cert, c.Key: nodeCert.Key} {
		if err := os.WriteFile(name, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s, err := certs.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	return s, ca
}

// startPort runs a port until the test ends.
func startPort(t *testing.T, c Config) *Port {
	t.Helper()
	c.Network, c.Addr, c.ClusterID = tcpNetwork{}, "127.0.0.1:0", "c1"
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	p, err := Listen(c)
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := p.Run(context.Background()); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() { p.Close(); wg.Wait() })
	return p
}

// awaitClose waits until the other side closes conn, and returns how long that took.
func awaitClose(t *testing.T, conn net.Conn) time.Duration {
	t.Helper()
	began := time.Now()
	_ = conn.SetReadDeadline(began.Add(20 * time.Second))
	_, err := conn.Read(make([]byte, 1))
	var timeout net.Error
	if err == nil || (errors.As(err, &timeout) && timeout.Timeout()) {
		t.Errorf("the connection is not closed: %v", err)
	}
	return time.Since(began)
}

// The handshake timeout closes a connection that sends nothing, stops midway, or sends one byte at a
// time.
func TestPort_HandshakeTimeout(t *testing.T) {
	t.Parallel()
	const timeout = 300 * time.Millisecond
	for name, security := range map[string]Security{"plaintext": nil, "TLS": newCertStore(t)} {
		p := startPort(t, Config{Security: security, Limits: Limits{HandshakeTimeout: timeout}})
		for what, send := range map[string][]byte{
			"nothing": nil, "a byte": {'R'}, "half a TLS record": {22, 3, 1, 2, 0, 1},
		} {
			conn, err := net.Dial("tcp", p.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Write(send); err != nil {
				t.Fatal(err)
			}
			if took := awaitClose(t, conn); took > timeout+5*time.Second {
				t.Errorf("%s, %s: closed after %v, want about the handshake timeout", name, what, took)
			}
			_ = conn.Close()
		}
		slowConn, err := net.Dial("tcp", p.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		for range 1000 {
			if _, err := slowConn.Write([]byte{0}); err != nil {
				break // the port rejected the preamble or timed out
			}
			time.Sleep(timeout / 10)
		}
		if took := time.Since(began); took > timeout+5*time.Second {
			t.Errorf("%s: slow client closed after %v, want about the handshake timeout", name, took)
		}
		_ = slowConn.Close()
	}
}

// TestPort_AcceptsPeersDuringFlood checks that idle unauthenticated streams cannot lock out a peer.
func TestPort_AcceptsPeersDuringFlood(t *testing.T) {
	t.Parallel()
	var log syncBuffer
	p := startPort(t, Config{
		Logger: slog.New(slog.NewTextHandler(&log, nil)),
		Limits: Limits{Unauthenticated: 4, Streams: 3, HandshakeTimeout: time.Minute},
	})
	var silent []net.Conn
	for i := range 20 {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, byte(66+i%5))}}
		conn, err := d.Dial("tcp", p.Addr().String())
		if err != nil {
			t.Skipf("this needs the addresses of 127.0.0.0/8: %v", err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		silent = append(silent, conn)
	}
	for _, conn := range silent[:16] { // all but the 4 that the limit allows
		awaitClose(t, conn)
	}
	if n := strings.Count(log.String(), "too many unauthenticated connections"); n != 1 {
		t.Errorf("got %d log lines about the limit, want 1:\n%s", n, log.String())
	}
	// A peer can still open streams, up to the limit of three. The port rejects a fourth.
	var streams []net.Conn
	for range 3 {
		conn, err := p.Dial(t.Context(), Link, p.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		in, err := p.Streams(Link).Accept()
		if err != nil {
			t.Fatal(err)
		}
		streams = append(streams, conn, in)
	}
	fourth, err := p.Dial(t.Context(), Link, p.Addr().String())
	if err == nil {
		awaitClose(t, fourth)
		_ = fourth.Close()
	}
	// Closing the streams frees their slots.
	for _, s := range streams {
		_ = s.Close()
		_ = s.Close() // a second Close must not free another slot
	}
	conn, err := p.Dial(t.Context(), Link, p.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	in, err := p.Streams(Link).Accept()
	if err != nil {
		t.Fatal(err)
	}
	_ = in.Close()
}

// The port identifies a TLS caller by its certificate, and does not connect to nodes of another CA.
func TestPort_IdentifiesCallerByCertificate(t *testing.T) {
	t.Parallel()
	p := startPort(t, Config{Security: newCertStore(t)})
	caller := sendAndIdentify(t, p, p)
	if !caller.Secured || len(caller.NodeIDs) != 1 || caller.NodeIDs[0] != "node-1" ||
		caller.Source != netip.MustParseAddr("127.0.0.1") {
		t.Errorf("caller = %+v, want node-1 over TLS from 127.0.0.1", caller)
	}
	if _, ok := CallerOf(t.Context()); ok {
		t.Error("CallerOf found a caller in a local context")
	}
	// A node with a certificate from another CA fails the TLS handshake.
	outsider := startPort(t, Config{Security: newCertStore(t)})
	if conn, err := outsider.Dial(t.Context(), Link, p.Addr().String()); err == nil {
		t.Error("dial succeeded with a certificate from another CA")
		_ = conn.Close()
	}
}

// sendAndIdentify sends data from one port to another, and returns the Caller that the receiver sees.
func sendAndIdentify(t *testing.T, from, to *Port) Caller {
	t.Helper()
	out, err := from.Dial(t.Context(), Link, to.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = out.Close() }()
	if _, err := out.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	in, err := to.Streams(Link).Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = in.Close() }()
	b := make([]byte, 5)
	if _, err := io.ReadFull(in, b); err != nil || string(b) != "hello" {
		t.Errorf("read %q, %v; want hello", b, err)
	}
	caller, ok := CallerOf(to.withCaller(t.Context(), in))
	if !ok {
		t.Error("CallerOf found no caller")
	}
	return caller
}

// During a migration to TLS, a port in mixed mode works with both plaintext and TLS-only ports.
func TestPort_MixedModeDuringTLSMigration(t *testing.T) {
	t.Parallel()
	security := newCertStore(t)
	plaintext := startPort(t, Config{})
	mixed := startPort(t, Config{Security: security, AllowPlaintext: true})
	tlsOnly := startPort(t, Config{Security: security})
	for _, tc := range []struct {
		what     string
		from, to *Port
		secured  bool
	}{
		{"plaintext to mixed", plaintext, mixed, false},
		{"mixed to plaintext", mixed, plaintext, false},
		{"mixed to mixed", mixed, mixed, true},
		{"TLS to mixed", tlsOnly, mixed, true},
		{"mixed to TLS", mixed, tlsOnly, true},
	} {
		if caller := sendAndIdentify(t, tc.from, tc.to); caller.Secured != tc.secured {
			t.Errorf("%s: Secured = %v, want %v", tc.what, caller.Secured, tc.secured)
		}
	}
}

// Close returns promptly even when the connection's send buffer is full.
func TestPort_TLSCloseIsPrompt(t *testing.T) {
	if testing.Short() {
		t.Skip("measures wall-clock time; make test-long runs it")
	}
	t.Parallel()
	p := startPort(t, Config{Security: newCertStore(t)})
	out, err := p.Dial(t.Context(), Link, p.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	in, err := p.Streams(Link).Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = in.Close() }()
	raw := out.(interface{ NetConn() net.Conn }).NetConn()
	_ = raw.SetWriteDeadline(time.Now().Add(200 * time.Millisecond))
	for err == nil { // until every buffer is full
		_, err = raw.Write(make([]byte, 1<<20))
	}
	_ = raw.SetWriteDeadline(time.Time{})
	began := time.Now()
	_ = out.Close()
	if took := time.Since(began); took > 3*time.Second {
		t.Errorf("Close took %v, want at most 3s", took)
	}
}

// closingSecurity closes a port between the TLS handshake of a stream and its preamble.
type closingSecurity struct {
	Security
	port chan *Port
}

func (s closingSecurity) Watch(conn *tls.Conn, raw net.Conn) net.Conn {
	watched := s.Security.Watch(conn, raw)
	(<-s.port).Close()
	return watched
}

// Close interrupts a stream from another goroutine, while the stream switches to TLS. The race detector checks that.
func TestPort_CloseInterruptsHandshake(t *testing.T) {
	t.Parallel()
	security := closingSecurity{Security: newCertStore(t), port: make(chan *Port, 1)}
	p := startPort(t, Config{Security: security})
	security.port <- p
	conn, err := tls.Dial("tcp", p.Addr().String(), security.ClientConfig())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	awaitClose(t, conn)
}

var _ Security = (*certs.Store)(nil)

// syncBuffer is a log buffer that is safe for concurrent use.
type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (buf *syncBuffer) Write(b []byte) (int, error) {
	buf.mu.Lock()
	defer buf.mu.Unlock()
	return buf.b.Write(b)
}

func (buf *syncBuffer) String() string {
	buf.mu.Lock()
	defer buf.mu.Unlock()
	return buf.b.String()
}

func TestPort_TunnelsAndRoutesHaveTheirOwnQuotas(t *testing.T) {
	t.Parallel()
	p := startPort(t, Config{Limits: Limits{Streams: 1, Tunnels: 2, HandshakeTimeout: time.Minute}})
	timeout := time.AfterFunc(time.Minute, p.Close)
	defer timeout.Stop()
	for _, kind := range []Kind{Tunnel, Tunnel, Route, Route, Raft} {
		out, err := p.Dial(t.Context(), kind, p.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = out.Close() }()
		in, err := p.Streams(kind).Accept()
		if err != nil {
			t.Fatalf("the port has refused a %v stream: %v", kind, err)
		}
		defer func() { _ = in.Close() }()
	}
}
