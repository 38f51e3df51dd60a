package gossip

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// A node of another cluster cannot join, even with the same key.
func TestJoin_RejectsOtherCluster(t *testing.T) {
	t.Parallel()
	seed, joiner := newKeyedNode(t, "a", key(1)), newKeyedNode(t, "b", key(1))
	join(t, joiner, seed)
	(&process{Gossip: seed}).await(t, "b", alive(1))
	outsider, err := New(Config{
		ClusterID: "c2", Profile: Local, Network: loopback{}, Keys: [][]byte{key(1)},
		Logger: slog.New(slog.DiscardHandler),
		Self: topology.Member{
			NodeID: "node-x", UUID: "x", Incarnation: 1, RaftAddr: "127.0.0.1:1", HTTPAddr: "127.0.0.1:1",
			GossipAddr: "127.0.0.1:0",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(outsider.Close)
	if _, err := outsider.list.Join([]string{seed.Self().GossipAddr}); err == nil {
		t.Error("the join succeeded")
	}
	if n := len(seed.Members()); n != 2 {
		t.Errorf("got %d members, want 2: %v", n, seed.Members())
	}
}

// A flood of large streams stays within the shared memory budget, and does not evict a member's stream.
func TestLimitStreams_BoundsTotalMemory(t *testing.T) {
	t.Parallel()
	inner := new(nextConn)
	l := limitStreams(inner, 0, slog.New(slog.DiscardHandler))
	receive := func(c net.Conn, bytes int64) {
		inner.conn = c
		limited, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.CopyN(io.Discard, limited, bytes); err != nil {
			t.Fatal(err)
		}
	}
	flood := make([]*endlessConn, 100)
	for i := range flood {
		flood[i] = &endlessConn{addr: fmt.Sprintf("10.0.0.%d:1", i%5)}
		receive(flood[i], maxStreamBytes)
	}
	member := &endlessConn{addr: "10.0.0.9:1"}
	receive(member, 1<<20)
	if member.closed {
		t.Error("the flood evicted a member's stream")
	}
	held := 0
	for _, s := range flood {
		if !s.closed {
			held += maxStreamBytes
		}
	}
	const memoryBudget = maxStreams * (16 << 10) // 16 KiB per allowed stream
	if held == 0 || held > memoryBudget {
		t.Errorf("flooding streams hold %d MiB, want a positive amount within the budget", held>>20)
	}
}

// nextConn is a listener whose Accept returns conn.
type nextConn struct {
	net.Listener
	conn net.Conn
}

func (l *nextConn) Accept() (net.Conn, error) { return l.conn, nil }

// endlessConn is a connection from addr that always has more data.
type endlessConn struct {
	addr   string
	closed bool
}

func (c *endlessConn) RemoteAddr() net.Addr               { return addrOf(c.addr) }
func (c *endlessConn) LocalAddr() net.Addr                { return addrOf("") }
func (c *endlessConn) Read(p []byte) (int, error)         { return copy(p, filler(len(p))), nil }
func (c *endlessConn) Write(p []byte) (int, error)        { return len(p), nil }
func (c *endlessConn) Close() error                       { c.closed = true; return nil }
func (c *endlessConn) SetDeadline(time.Time) error        { return nil }
func (c *endlessConn) SetReadDeadline(time.Time) error    { return nil }
func (c *endlessConn) SetWriteDeadline(t time.Time) error { return nil }

// filler returns n bytes that do not look like a padded message.
func filler(n int) []byte { return bytes.Repeat([]byte{1}, n) }

type addrOf string

func (a addrOf) Network() string { return "tcp" }
func (a addrOf) String() string  { return string(a) }

// A memberlist message produces one log line at debug level, and none at info level.
func TestDebugLogger_OneLineAtDebugLevel(t *testing.T) {
	t.Parallel()
	for level, want := range map[slog.Level]int{slog.LevelInfo: 0, slog.LevelDebug: 1} {
		var out bytes.Buffer
		l := debugLogger(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: level})))
		l.Printf("[ERR] memberlist: Decrypt packet failed: %v", "junk\nlevel=ERROR msg=forged")
		if lines := strings.Count(out.String(), "\n"); lines != want {
			t.Errorf("%v: %d lines, want %d: %s", level, lines, want, out.String())
		}
	}
}
