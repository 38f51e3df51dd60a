package gossip

import (
	"bytes"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// TestAnotherClusterIsNotHeard, even if it has the same key.
func TestAnotherClusterIsNotHeard(t *testing.T) {
	t.Parallel()
	victim, subject := keyed(t, "a", key(1)), keyed(t, "b", key(1))
	join(t, subject, victim)
	(&process{Gossip: victim}).await(t, "b", alive(1))
	stranger, err := New(Config{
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
	t.Cleanup(stranger.Close)
	if _, err := stranger.list.Join([]string{victim.Self().GossipAddr}); err == nil {
		t.Error("the join succeeded")
	}
	if n := len(victim.Members()); n != 2 {
		t.Errorf("%d members: %v", n, victim.Members())
	}
}

// TestStrangersLeaveRoom: what they bring together is bounded, whoever they are, and
// a member's stream is read to its end all the same.
func TestStrangersLeaveRoom(t *testing.T) {
	t.Parallel()
	room := newRoom(slog.New(slog.DiscardHandler))
	buf := make([]byte, 64<<10)
	bring := func(c net.Conn, bytes int) *limitedConn {
		v := limit(room.Enter(c))
		for v.brought < bytes {
			if _, err := v.Read(buf); err != nil {
				t.Fatal(err)
			}
		}
		return v
	}
	strangers := make([]*from, 100)
	for i := range strangers {
		strangers[i] = &from{addr: fmt.Sprintf("10.0.0.%d:1", i%5)}
		bring(strangers[i], maxStreamBytes)
	}
	member := &from{addr: "10.0.0.9:1"}
	bring(member, 1<<20)
	if member.closed {
		t.Error("a member's stream was closed for strangers")
	}
	held := 0
	for _, s := range strangers {
		if !s.closed {
			held += maxStreamBytes
		}
	}
	if held == 0 || held > maxStreams*16<<10 {
		t.Errorf("strangers hold %d MiB", held>>20)
	}
}

// from is an endless stream from an address.
type from struct {
	addr   string
	closed bool
}

func (f *from) RemoteAddr() net.Addr               { return addrOf(f.addr) }
func (f *from) LocalAddr() net.Addr                { return addrOf("") }
func (f *from) Read(p []byte) (int, error)         { return len(p), nil }
func (f *from) Write(p []byte) (int, error)        { return len(p), nil }
func (f *from) Close() error                       { f.closed = true; return nil }
func (f *from) SetDeadline(time.Time) error        { return nil }
func (f *from) SetReadDeadline(time.Time) error    { return nil }
func (f *from) SetWriteDeadline(t time.Time) error { return nil }

type addrOf string

func (a addrOf) Network() string { return "tcp" }
func (a addrOf) String() string  { return string(a) }

// TestJunkDoesNotFloodTheLog: memberlist has a line for each packet it refuses.
func TestJunkDoesNotFloodTheLog(t *testing.T) {
	t.Parallel()
	for level, want := range map[slog.Level]int{slog.LevelInfo: 0, slog.LevelDebug: 1} {
		var out bytes.Buffer
		l := quiet(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: level})))
		l.Printf("[ERR] memberlist: Decrypt packet failed: %v", "junk\nlevel=ERROR msg=forged")
		if lines := strings.Count(out.String(), "\n"); lines != want {
			t.Errorf("%v: %d lines, want %d: %s", level, lines, want, out.String())
		}
	}
}
