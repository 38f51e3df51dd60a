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

	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

// loopback is a Network that uses real sockets.
type loopback struct{}

func (loopback) Listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }
func (loopback) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr)
}

// fakeHandler is a Handler whose responses the test controls.
type fakeHandler struct {
	propose   func(fsm.Entry) (fsm.Result, error)
	lastCrash atomic.Pointer[topology.CrashReport]
	applied   chan struct{}
	waited    atomic.Bool // true once WaitVersion has been called
}

func (h *fakeHandler) Propose(_ context.Context, e fsm.Entry) (fsm.Result, error) {
	return h.propose(e)
}
func (h *fakeHandler) Crash(_ context.Context, c topology.CrashReport) error {
	h.lastCrash.Store(&c)
	return nil
}
func (h *fakeHandler) WaitVersion(ctx context.Context, _ uint64) error {
	h.waited.Store(true)
	select {
	case <-h.applied:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
func (h *fakeHandler) WaitServing(ctx context.Context, request peer.ServingRequest) error {
	return h.WaitVersion(ctx, request.Version)
}
func (h *fakeHandler) FailoverHistory() []failover.Failover { return nil }

func (h *fakeHandler) FailoverTiming(context.Context, failover.ID) (failover.Timing, error) {
	return failover.Timing{}, topology.ErrNotFound
}
func (h *fakeHandler) TakeLoad() load.Sample {
	return load.Sample{Period: time.Second, PartitionCount: 16, Costs: map[int]float64{3: 40}}
}

func (h *fakeHandler) LoadSummary() (*load.Summary, error) { return nil, topology.ErrUnavailable }

func (h *fakeHandler) IsReplaced(peer.Registration) bool { return false }

func (h *fakeHandler) Compare(string) topology.Checksums { return nil }

func (h *fakeHandler) Identity() peer.Identity {
	return peer.Identity{NodeID: "node-1", Incarnation: 3}
}

// listen opens a port until the test ends. If h is not nil, it also serves RPCs.
func listen(t *testing.T, clusterID string, h peer.Handler) *peer.Port {
	t.Helper()
	p, err := peer.Listen(peer.Config{
		Network: loopback{}, Addr: "127.0.0.1:0", ClusterID: clusterID, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 2)
	go func() { done <- p.Run(ctx) }()
	running := 1
	if h != nil {
		running++
		s := peer.NewServer(p, h, slog.New(slog.DiscardHandler))
		go func() { done <- s.Run(ctx) }()
	}
	t.Cleanup(func() {
		cancel()
		for range running {
			if err := <-done; err != nil {
				t.Errorf("Run: %v", err)
			}
		}
	})
	return p
}

// namedHandler is a Handler with a configurable node ID.
type namedHandler struct {
	fakeHandler
	id string
}

func (n *namedHandler) Identity() peer.Identity { return peer.Identity{NodeID: n.id} }

// fakeDNS is a Network that resolves every name to addr.
type fakeDNS struct {
	loopback
	addr atomic.Value
}

func (d *fakeDNS) DialContext(ctx context.Context, _ string) (net.Conn, error) {
	return d.loopback.DialContext(ctx, d.addr.Load().(string))
}

// Identity dials again on each call, so it reaches the new node after a DNS name changes.
func TestClient_IdentityFollowsDNS(t *testing.T) {
	t.Parallel()
	dns := new(fakeDNS)
	localPort, err := peer.Listen(peer.Config{
		Network: dns, Addr: "127.0.0.1:0", ClusterID: "c1", Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(localPort.Close)
	client := peer.NewClient(localPort)
	t.Cleanup(client.Close)
	for _, name := range []string{"node-2", "node-3"} {
		dns.addr.Store(listen(t, "c1", &namedHandler{id: name}).Addr().String())
		if id, err := client.Identity(t.Context(), "node-3:9001"); err != nil || id.NodeID != name {
			t.Errorf("Identity = %q, %v; want %s", id.NodeID, err, name)
		}
	}
}

func TestClient_ReturnsResultsAndErrors(t *testing.T) {
	t.Parallel()
	h := &fakeHandler{applied: make(chan struct{})}
	port := listen(t, "c1", h)
	client := peer.NewClient(port)
	t.Cleanup(client.Close)
	addr := port.Addr().String()
	entry := fsm.Entry{
		ID: "e1", Commands: []fsm.Command{fsm.Ack{Partition: 3, Node: "node-2", Step: fsm.AckCopied}},
	}

	h.propose = func(e fsm.Entry) (fsm.Result, error) {
		if e.ID != "e1" || e.Commands[0] != entry.Commands[0] {
			t.Errorf("handler received %+v, want %+v", e, entry)
		}
		return fsm.Result{Index: 9, Outcomes: []fsm.Outcome{{Kind: fsm.OutcomeChanged}}}, nil
	}
	if out, err := client.Propose(t.Context(), addr, entry); err != nil || out.Index != 9 || !out.Changed() {
		t.Errorf("Propose = %+v, %v; want a change at index 9", out, err)
	}
	for _, tc := range []struct {
		handlerErr error
		sentinel   error
		text       string
	}{
		{
			&fsm.NotLeaderError{Leader: "10.0.0.1:9001"}, topology.ErrUnavailable,
			"this node is not the leader: send the request to 10.0.0.1:9001",
		},
		{fsm.OutcomeUnknown.Errorf("timed out"), topology.ErrUnknown, "timed out"},
		{
			fsm.OutcomeConflict.Errorf("node id node-2 is in use"), topology.ErrConflict,
			"node id node-2 is in use",
		},
	} {
		h.propose = func(fsm.Entry) (fsm.Result, error) { return fsm.Result{}, tc.handlerErr }
		_, err := client.Propose(t.Context(), addr, entry)
		if !errors.Is(err, tc.sentinel) || err.Error() != tc.text {
			t.Errorf("got %v, want %q", err, tc.text)
		}
	}
	report := topology.CrashReport{UUID: "u", Incarnation: 2, Witness: "w"}
	if err := client.Crash(t.Context(), addr, report); err != nil {
		t.Error(err)
	}
	if c := h.lastCrash.Load(); c == nil || c.UUID != "u" || c.Witness != "w" {
		t.Errorf("handler received crash report %+v, want UUID u and witness w", c)
	}
	if id, err := client.Identity(t.Context(), addr); err != nil || id.NodeID != "node-1" || id.Incarnation != 3 {
		t.Errorf("Identity = %+v, %v; want node-1 at incarnation 3", id, err)
	}
	h.propose = func(fsm.Entry) (fsm.Result, error) {
		return fsm.Result{}, &fsm.NotLeaderError{Leader: "10.0.0.9:9001"}
	}
	var notLeader *fsm.NotLeaderError
	if _, err := client.Propose(t.Context(), addr, entry); !errors.As(err, &notLeader) ||
		notLeader.Leader != "10.0.0.9:9001" {
		t.Errorf("Propose on a follower = %v, want a NotLeaderError with the leader's address", err)
	}
	large := fsm.Entry{
		ID: "e2", Commands: []fsm.Command{fsm.PutData{Key: "k", Value: make([]byte, topology.MaxDataValue)}},
	}
	h.propose = func(e fsm.Entry) (fsm.Result, error) {
		if p, ok := e.Commands[0].(fsm.PutData); !ok || len(p.Value) != topology.MaxDataValue {
			t.Errorf("handler received %T, want a PutData with the largest value", e.Commands[0])
		}
		return fsm.Result{Index: 10}, nil
	}
	if _, err := client.Propose(t.Context(), addr, large); err != nil {
		t.Errorf("Propose with the largest value: %v", err)
	}
	close(h.applied)
	if err := client.WaitVersion(t.Context(), addr, 7); err != nil {
		t.Error(err)
	}
}

func TestClient_UnreachableNodeIsUnavailable(t *testing.T) {
	t.Parallel()
	port := listen(t, "c1", nil)
	const addr = "127.0.0.1:1" // another test could reuse a recently closed ephemeral port
	client := peer.NewClient(port)
	t.Cleanup(client.Close)
	if _, err := client.Propose(t.Context(), addr, fsm.Entry{}); !errors.Is(err, topology.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", err)
	}
}

func TestClient_TimeoutIsUnknownOutcome(t *testing.T) {
	t.Parallel()
	h := &fakeHandler{applied: make(chan struct{})}
	port := listen(t, "c1", h)
	client := peer.NewClient(port)
	t.Cleanup(client.Close)
	var err error
	for timeout := 50 * time.Millisecond; timeout < 30*time.Second; timeout *= 2 {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		err = client.WaitVersion(ctx, port.Addr().String(), 7)
		cancel()
		// On a busy machine the timeout can expire before the request is sent. Only that case is retried.
		if h.waited.Load() || !errors.Is(err, topology.ErrUnavailable) {
			break
		}
	}
	if !errors.Is(err, topology.ErrUnknown) {
		t.Errorf("got %v, want ErrUnknown", err)
	}
}

func TestPort_RejectsOtherCluster(t *testing.T) {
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

func TestPort_DispatchesByKind(t *testing.T) {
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
		_ = in.Close()
		_ = out.Close()
	}
}

func TestPort_CloseUnblocksAccept(t *testing.T) {
	t.Parallel()
	port := listen(t, "c1", nil)
	done := make(chan error, 1)
	go func() { _, err := port.Streams(peer.Link).Accept(); done <- err }()
	port.Close()
	if err := <-done; !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept = %v, want net.ErrClosed", err)
	}
}

func TestListen_PortInUseErrorNamesRaftAddr(t *testing.T) {
	t.Parallel()
	port := listen(t, "c1", nil)
	_, err := peer.Listen(peer.Config{
		Network: loopback{}, Addr: port.Addr().String(), ClusterID: "c1", Logger: slog.New(slog.DiscardHandler),
	})
	if err == nil || !strings.Contains(err.Error(), "RaftAddr "+port.Addr().String()) {
		t.Errorf("got %v, want an error that names RaftAddr", err)
	}
}
