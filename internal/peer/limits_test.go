package peer

import (
	"bytes"
	"context"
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

	"github.com/skshohagmiah/clusterkit/internal/certs"
)

type machine struct{}

func (machine) Listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }
func (machine) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr)
}

// node returns the certificates of a node, by an authority of its own.
func node(t *testing.T) *certs.Store {
	t.Helper()
	s, _ := nodeIn(t, t.TempDir())
	return s
}

// nodeIn is node with its files in a folder, whose authority it returns as well.
func nodeIn(t *testing.T, dir string) (*certs.Store, certs.Pair) {
	t.Helper()
	ca, err := certs.NewCA("test", time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	own, err := ca.Issue(certs.Request{
		Role: certs.Node, Domain: certs.DefaultDomain, NodeIDs: []string{"node-1"}, From: time.Now(), For: time.Minute,
	})
	if err != nil {
		t.Fatal(err)
	}
	c := certs.Config{
		CA: filepath.Join(dir, "ca.pem"), Cert: filepath.Join(dir, "cert.pem"), Key: filepath.Join(dir, "key.pem"),
		Domain: certs.DefaultDomain, NodeID: "node-1", Logger: slog.New(slog.DiscardHandler),
	}
	for name, b := range map[string][]byte{c.CA: ca.Cert, c.Cert: own.Cert, c.Key: own.Key} {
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

// run starts a port that ends with the test.
func run(t *testing.T, c Config) *Port {
	t.Helper()
	c.Network, c.Addr, c.ClusterID = machine{}, "127.0.0.1:0", "c1"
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

// ends reports how long it takes until the other side closes the connection.
func ends(t *testing.T, conn net.Conn) time.Duration {
	t.Helper()
	began := time.Now()
	_ = conn.SetReadDeadline(began.Add(20 * time.Second))
	_, err := conn.Read(make([]byte, 1))
	var timeout net.Error
	if err == nil || errors.As(err, &timeout) && timeout.Timeout() {
		t.Errorf("the connection is not closed: %v", err)
	}
	return time.Since(began)
}

// TestHalfAPreambleIsNotWaitedFor, nor half a handshake, nor one byte at a time.
func TestHalfAPreambleIsNotWaitedFor(t *testing.T) {
	t.Parallel()
	const within = 300 * time.Millisecond
	for name, security := range map[string]Security{"in the clear": nil, "secured": node(t)} {
		p := run(t, Config{Security: security, Limits: Limits{OpenWithin: within}})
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
			if took := ends(t, conn); took > within+5*time.Second {
				t.Errorf("%s, %s: held for %v", name, what, took)
			}
			_ = conn.Close()
		}
		drip, err := net.Dial("tcp", p.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		for range 1000 {
			if _, err := drip.Write([]byte{0}); err != nil {
				break // a preamble of the wrong kind, or the time
			}
			time.Sleep(within / 10)
		}
		if took := time.Since(began); took > within+5*time.Second {
			t.Errorf("%s: a byte at a time held it for %v", name, took)
		}
		_ = drip.Close()
	}
}

// TestStrangersCannotTakeThePort: not with streams that say nothing, from several
// addresses, since the oldest of them goes for each newcomer; nor can one node with
// streams that are open. What is closed is given back.
func TestStrangersCannotTakeThePort(t *testing.T) {
	t.Parallel()
	var log lines
	p := run(t, Config{
		Logger: slog.New(slog.NewTextHandler(&log, nil)),
		Limits: Limits{Strangers: 4, Streams: 3, OpenWithin: time.Minute},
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
	for _, conn := range silent[:16] {
		ends(t, conn)
	}
	if n := strings.Count(log.String(), "too many unauthenticated connections"); n != 1 {
		t.Errorf("%d lines say it:\n%s", n, log.String())
	}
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
		ends(t, fourth)
		_ = fourth.Close()
	}
	for _, s := range streams {
		_ = s.Close()
		_ = s.Close() // once counts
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

// TestStreamsOverTLS: callers are known by their certificate.
func TestStreamsOverTLS(t *testing.T) {
	t.Parallel()
	p := run(t, Config{Security: node(t)})
	who := speak(t, p, p)
	if !who.Secured || len(who.NodeIDs) != 1 || who.NodeIDs[0] != "node-1" ||
		who.Source != netip.MustParseAddr("127.0.0.1") {
		t.Errorf("the caller is %+v", who)
	}
	if _, ok := CallerOf(t.Context()); ok {
		t.Error("what a node asks of itself has a caller")
	}
	// Another authority's node learns it at its first read, and is no stream.
	stranger := run(t, Config{Security: node(t)})
	if conn, err := stranger.Dial(t.Context(), Link, p.Addr().String()); err == nil {
		t.Error("a node of another authority was taken for one")
		_ = conn.Close()
	}
}

// speak sends something from one port to another, and returns whom the other hears.
func speak(t *testing.T, from, to *Port) Caller {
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
		t.Errorf("heard %q, %v", b, err)
	}
	who, ok := CallerOf(to.withCaller(t.Context(), in))
	if !ok {
		t.Error("a call without a caller")
	}
	return who
}

// TestAPortChangesOver to certificates: beside nodes that have none yet, and beside
// those that take nothing else any more.
func TestAPortChangesOver(t *testing.T) {
	t.Parallel()
	security := node(t)
	before, between, after := run(t, Config{}), run(t, Config{Security: security, Clear: true}), run(t,
		Config{Security: security})
	for _, tc := range []struct {
		what     string
		from, to *Port
		secured  bool
	}{
		{"who has no certificate yet", before, between, false}, {"to who has none yet", between, before, false},
		{"between two", between, between, true},
		{"who takes nothing else", after, between, true}, {"to who takes nothing else", between, after, true},
	} {
		if who := speak(t, tc.from, tc.to); who.Secured != tc.secured {
			t.Errorf("%s: %+v", tc.what, who)
		}
	}
}

// TestClosingDoesNotWaitForWhoHangs: TLS says that it ends, and a peer that does
// not read would hold that up.
func TestClosingDoesNotWaitForWhoHangs(t *testing.T) {
	t.Parallel()
	p := run(t, Config{Security: node(t)})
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
	for _, err = raw.Write(make([]byte, 1<<20)); err == nil; { // until every buffer is full
		_, err = raw.Write(make([]byte, 1<<20))
	}
	_ = raw.SetWriteDeadline(time.Time{})
	began := time.Now()
	_ = out.Close()
	if took := time.Since(began); took > 3*time.Second {
		t.Errorf("Close took %v", took)
	}
}

var _ Security = (*certs.Store)(nil)

// lines is a log that several goroutines write to.
type lines struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}
