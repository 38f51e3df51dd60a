package peer_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/peer"
	"github.com/skshohagmiah/clusterkit/topology"
)

// loopback is the machine's network.
type loopback struct{}

func (loopback) Listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }
func (loopback) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr)
}

// answers is a Handler whose answers the test sets.
type answers struct {
	propose func(topology.Entry) (topology.Result, error)
	crashes atomic.Pointer[topology.Crash]
	applied chan struct{}
}

func (a *answers) Propose(_ context.Context, e topology.Entry) (topology.Result, error) {
	return a.propose(e)
}
func (a *answers) Crash(_ context.Context, c topology.Crash) error { a.crashes.Store(&c); return nil }
func (a *answers) WaitVersion(ctx context.Context, _ uint64) error {
	select {
	case <-a.applied:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
func (a *answers) Identity() peer.Identity { return peer.Identity{NodeID: "node-1", Incarnation: 3} }

// listen opens a port for the cluster and serves calls on it until the test ends.
func listen(t *testing.T, clusterID string, h peer.Handler) *peer.Port {
	t.Helper()
	p, err := peer.Listen(peer.Config{
		Network: loopback{}, Addr: "127.0.0.1:0", ClusterID: clusterID, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 2)
	go func() { ended <- p.Run(ctx) }()
	running := 1
	if h != nil {
		running++
		s := peer.NewServer(p, h, slog.New(slog.DiscardHandler))
		go func() { ended <- s.Run(ctx) }()
	}
	t.Cleanup(func() {
		cancel()
		for range running {
			if err := <-ended; err != nil {
				t.Errorf("Run: %v", err)
			}
		}
	})
	return p
}

// named is a node with a name.
type named struct {
	answers
	id string
}

func (n *named) Identity() peer.Identity { return peer.Identity{NodeID: n.id} }

// renamed is loopback with one name, whose address changes.
type renamed struct {
	loopback
	addr atomic.Value
}

func (r *renamed) DialContext(ctx context.Context, _ string) (net.Conn, error) {
	return r.loopback.DialContext(ctx, r.addr.Load().(string))
}

// TestIdentityFollowsDNS: a name that was another node's is asked anew, however
// often it is asked.
func TestIdentityFollowsDNS(t *testing.T) {
	t.Parallel()
	dns := new(renamed)
	own, err := peer.Listen(peer.Config{
		Network: dns, Addr: "127.0.0.1:0", ClusterID: "c1", Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(own.Close)
	client := peer.NewClient(own)
	t.Cleanup(client.Close)
	for _, name := range []string{"node-2", "node-3"} {
		dns.addr.Store(listen(t, "c1", &named{id: name}).Addr().String())
		if id, err := client.Identity(t.Context(), "node-3:9001"); err != nil || id.NodeID != name {
			t.Errorf("found %q, %v; want %s", id.NodeID, err, name)
		}
	}
}

func TestCallsCarryAnswersAndErrors(t *testing.T) {
	t.Parallel()
	h := &answers{applied: make(chan struct{})}
	port := listen(t, "c1", h)
	client := peer.NewClient(port)
	t.Cleanup(client.Close)
	addr := port.Addr().String()
	entry := topology.Entry{
		ID: "e1", Commands: []topology.Command{topology.Ack{Partition: 3, Node: "node-2", Step: topology.AckCopied}},
	}

	h.propose = func(e topology.Entry) (topology.Result, error) {
		if e.ID != "e1" || e.Commands[0] != entry.Commands[0] {
			t.Errorf("proposed %+v", e)
		}
		return topology.Result{Index: 9, Outcomes: []topology.Outcome{{Kind: topology.OutcomeChanged}}}, nil
	}
	if out, err := client.Propose(t.Context(), addr, entry); err != nil || out.Index != 9 || !out.Changed() {
		t.Errorf("Propose = %+v, %v", out, err)
	}
	for _, tc := range []struct {
		answer   error
		sentinel error
		text     string
	}{
		{
			&topology.NotLeaderError{Leader: "10.0.0.1:9001"}, topology.ErrUnavailable,
			"this node does not lead: ask 10.0.0.1:9001",
		},
		{topology.OutcomeUnknown.Errorf("timed out"), topology.ErrUnknown, "timed out"},
		{
			topology.OutcomeConflict.Errorf("node id node-2 is in use"), topology.ErrConflict,
			"node id node-2 is in use",
		},
	} {
		h.propose = func(topology.Entry) (topology.Result, error) { return topology.Result{}, tc.answer }
		_, err := client.Propose(t.Context(), addr, entry)
		if !errors.Is(err, tc.sentinel) || err.Error() != tc.text {
			t.Errorf("got %v, want %q", err, tc.text)
		}
	}
	if err := client.Crash(t.Context(), addr, topology.Crash{UUID: "u", Incarnation: 2, Witness: "w"}); err != nil {
		t.Error(err)
	}
	if c := h.crashes.Load(); c == nil || c.UUID != "u" || c.Witness != "w" {
		t.Errorf("crash = %+v", c)
	}
	if id, err := client.Identity(t.Context(), addr); err != nil || id.NodeID != "node-1" || id.Incarnation != 3 {
		t.Errorf("Identity = %+v, %v", id, err)
	}
	h.propose = func(topology.Entry) (topology.Result, error) {
		return topology.Result{}, &topology.NotLeaderError{Leader: "10.0.0.9:9001"}
	}
	var elsewhere *topology.NotLeaderError
	if _, err := client.Propose(t.Context(), addr, entry); !errors.As(err, &elsewhere) ||
		elsewhere.Leader != "10.0.0.9:9001" {
		t.Errorf("Propose elsewhere = %v", err)
	}
	large := topology.Entry{
		ID: "e2", Commands: []topology.Command{topology.PutData{Key: "k", Value: make([]byte, topology.MaxDataValue)}},
	}
	h.propose = func(e topology.Entry) (topology.Result, error) {
		if p, ok := e.Commands[0].(topology.PutData); !ok || len(p.Value) != topology.MaxDataValue {
			t.Errorf("proposed %T", e.Commands[0])
		}
		return topology.Result{Index: 10}, nil
	}
	if _, err := client.Propose(t.Context(), addr, large); err != nil {
		t.Errorf("the largest value: %v", err)
	}
	close(h.applied)
	if err := client.WaitVersion(t.Context(), addr, 7); err != nil {
		t.Error(err)
	}
}

func TestCallToNobodyIsUnreachable(t *testing.T) {
	t.Parallel()
	port := listen(t, "c1", nil)
	gone, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := gone.Addr().String()
	_ = gone.Close()
	client := peer.NewClient(port)
	t.Cleanup(client.Close)
	if _, err := client.Propose(t.Context(), addr, topology.Entry{}); !errors.Is(err, topology.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", err)
	}
}

func TestCallThatIsCutOffIsUnknown(t *testing.T) {
	t.Parallel()
	h := &answers{applied: make(chan struct{})}
	port := listen(t, "c1", h)
	client := peer.NewClient(port)
	t.Cleanup(client.Close)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := client.WaitVersion(ctx, port.Addr().String(), 7); !errors.Is(err, topology.ErrUnknown) {
		t.Errorf("got %v, want ErrUnknown", err)
	}
}

func TestStreamsOfAnotherClusterAreClosed(t *testing.T) {
	t.Parallel()
	ours := listen(t, "c1", nil)
	theirs := listen(t, "c2", nil)
	for name, dial := range map[string]func() (net.Conn, error){
		"another cluster": func() (net.Conn, error) {
			return theirs.Dial(t.Context(), peer.Raft, ours.Addr().String())
		},
		"junk": func() (net.Conn, error) {
			c, err := net.Dial("tcp", ours.Addr().String())
			if err == nil {
				_, err = c.Write([]byte("GET / HTTP/1.1\r\nHost: x\r\n\r\n"))
			}
			return c, err
		},
	} {
		conn, err := dial()
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		_ = conn.SetReadDeadline(time.Now().Add(10 * time.Second))
		if n, err := conn.Read(make([]byte, 1)); n != 0 || err == nil {
			t.Errorf("%s: read %d bytes, %v; want a closed stream", name, n, err)
		}
		_ = conn.Close()
	}
}

func TestStreamsReachThoseWhoAcceptTheirKind(t *testing.T) {
	t.Parallel()
	port := listen(t, "c1", nil)
	for _, kind := range []peer.Kind{peer.Raft, peer.Link} {
		out, err := port.Dial(t.Context(), kind, port.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := out.Write([]byte{byte(kind)}); err != nil {
			t.Fatal(err)
		}
		in, err := port.Streams(kind).Accept()
		if err != nil {
			t.Fatal(err)
		}
		var b [1]byte
		if _, err := io.ReadFull(in, b[:]); err != nil || b[0] != byte(kind) {
			t.Errorf("%s: read %q, %v", kind, b, err)
		}
		_, _ = in.Close(), out.Close()
	}
}

func TestAcceptEndsWithThePort(t *testing.T) {
	t.Parallel()
	port := listen(t, "c1", nil)
	ended := make(chan error, 1)
	go func() { _, err := port.Streams(peer.Link).Accept(); ended <- err }()
	port.Close()
	if err := <-ended; !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept = %v, want net.ErrClosed", err)
	}
}

func TestListenNamesTheFieldWhenThePortIsTaken(t *testing.T) {
	t.Parallel()
	port := listen(t, "c1", nil)
	_, err := peer.Listen(peer.Config{
		Network: loopback{}, Addr: port.Addr().String(), ClusterID: "c1", Logger: slog.New(slog.DiscardHandler),
	})
	if err == nil || !strings.Contains(err.Error(), "RaftAddr "+port.Addr().String()) {
		t.Errorf("got %v, want an error that names RaftAddr", err)
	}
}
