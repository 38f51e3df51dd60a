package transport

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// healthyNode is the identity and the storage of server u-1.
type healthyNode struct{}

func (healthyNode) UUID() string      { return "u-1" }
func (healthyNode) ClusterID() string { return "c-1" }
func (healthyNode) Check() error      { return nil }
func (healthyNode) Err() error        { return nil }

// loopback is a Streams that accepts the connections that it dials.
type loopback chan net.Conn

func (l loopback) Dial(context.Context, string) (net.Conn, error) {
	client, server := net.Pipe()
	l <- server
	return client, nil
}

func (l loopback) Accept() (net.Conn, error) {
	if conn, ok := <-l; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l loopback) Close() error {
	close(l)
	return nil
}

func (loopback) Addr() net.Addr { return nil }

// loopbackTerm is the current term of the Transport that newLoopback returns.
const loopbackTerm = 5

// newLoopback returns a Transport that is its own peer and grants every pre-vote.
func newLoopback(t *testing.T) (*Transport, Streams) {
	streams := make(loopback)
	trans := New(Config{
		Identity: healthyNode{}, Health: healthyNode{}, Streams: streams, Address: "a:1",
		Logger: hclog.NewNullLogger(), LeaderSilent: func(uint64) bool { return true },
		Term: func() uint64 { return loopbackTerm },
	})
	trans.Intercept(func(context.Context, raft.RPC) *raft.RPCResponse { return nil })
	trans.Serve()
	t.Cleanup(func() {
		_ = trans.Close()
		trans.Wait()
	})
	return trans, streams
}

func TestInterceptor_SeesARequestOnlyAfterRaftHasHandledThePreviousOne(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		trans, _ := newLoopback(t)
		var seen atomic.Int64
		trans.Intercept(func(context.Context, raft.RPC) *raft.RPCResponse {
			seen.Add(1)
			return nil
		})
		const requests = 3
		var senders sync.WaitGroup
		for range requests {
			senders.Go(func() {
				req := &raft.AppendEntriesRequest{RPCHeader: testHeader, Term: loopbackTerm, PrevLogEntry: 7}
				if err := trans.AppendEntries("u-1", "a:1", req, new(raft.AppendEntriesResponse)); err != nil {
					t.Error(err)
				}
			})
		}
		for handled := range int64(requests) {
			rpc := <-trans.Consumer()
			synctest.Wait()
			if got := seen.Load(); got != handled+1 {
				t.Errorf("the Interceptor has seen %d requests, but Raft has handled only %d", got, handled)
			}
			rpc.Respond(new(raft.AppendEntriesResponse), nil)
		}
		senders.Wait()
	})
}

// Raft compares a candidate's address, to which a vote request adds the ID, with the plain one of the leader.
func TestDecodePeer_RemovesTheID(t *testing.T) {
	t.Parallel()
	for _, addr := range []raft.ServerAddress{"a:1", ServerAddress("u-2", "a:1")} {
		if got := new(Transport).DecodePeer([]byte(addr)); got != "a:1" {
			t.Errorf("DecodePeer(%q) = %q, want a:1", addr, got)
		}
	}
}

// A pooled connection closes after idleTimeout, and the next request transparently opens a new one.
func TestConnPool_ClosesIdleConnections(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		from, _ := newLoopback(t)
		poolSize := func() int {
			from.mu.Lock()
			defer from.mu.Unlock()
			return len(from.idle)
		}
		for range 3 {
			req := &raft.RequestPreVoteRequest{RPCHeader: testHeader}
			if err := from.RequestPreVote("u-1", "a:1", req, new(raft.RequestPreVoteResponse)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(idleTimeout - time.Millisecond)
			if n := poolSize(); n != 1 {
				t.Errorf("got %d pooled connections, want 1", n)
			}
			time.Sleep(2 * time.Millisecond)
			if n := poolSize(); n != 0 {
				t.Errorf("got %d pooled connections after idleTimeout, want 0", n)
			}
		}
	})
}

// A client that sends one byte per second is disconnected. A client that sends at twice the minimum rate is
// never disconnected.
func TestInbound_EnforcesMinimumRate(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		for _, tc := range []struct {
			name         string
			chunkSize    int
			interval     time.Duration
			timeoutAfter time.Duration // when the read should time out; 0 for never
		}{
			{"a byte at a time", 1, time.Second, readTimeout + time.Second},
			{"a slow network", 2 * netutil.MinBytesPerSecond, time.Second, 0},
		} {
			local, remote := net.Pipe()
			in := &inbound{Conn: local}
			start := time.Now()
			readErr := make(chan error, 1)
			go func() {
				_, err := io.Copy(io.Discard, in)
				_ = local.Close()
				readErr <- err
			}()
			chunk := make([]byte, tc.chunkSize)
			var writeErr error
			for writeErr == nil && time.Since(start) < 10*time.Minute {
				_, writeErr = remote.Write(chunk)
				time.Sleep(tc.interval)
			}
			if tc.timeoutAfter == 0 {
				_ = remote.Close()
			}
			err := <-readErr
			wantTimeout := tc.timeoutAfter != 0
			if (err != nil) != wantTimeout || (wantTimeout && time.Since(start) > tc.timeoutAfter+2*tc.interval) {
				t.Errorf("%s: got %v after %v, want timeout = %v", tc.name, err, time.Since(start), wantTimeout)
			}
			_ = remote.Close()
		}
	})
}

// The size limit depends on the request type. InstallSnapshot has the largest.
func TestInbound_EnforcesSizeLimit(t *testing.T) {
	t.Parallel()
	for kind, limit := range map[byte]int{
		rpcAppendEntries:   maxRequestBytes,
		rpcRequestVote:     maxRequestBytes,
		rpcInstallSnapshot: maxSnapshotRequestBytes,
	} {
		local, remote := net.Pipe()
		in := &inbound{Conn: local}
		go func() {
			_, _ = remote.Write([]byte{kind})
			_, _ = remote.Write([]byte{kind})
		}()
		b := make([]byte, 1)
		if _, err := in.Read(b); err != nil || in.remaining != limit-1 {
			t.Errorf("type %d: got %d remaining bytes, %v; want the limit minus one", kind, in.remaining, err)
		}
		in.remaining = 0
		if _, err := in.Read(b); err == nil {
			t.Errorf("type %d: read a byte beyond the limit", kind)
		}
		_, _ = local.Close(), remote.Close()
	}
}

func TestServe_ClosesConnectionOnPartialRequest(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		_, client := newLoopback(t)
		preambleBytes, err := encodePreamble("u-1", "c-1")
		if err != nil {
			t.Fatal(err)
		}
		for name, send := range map[string][]byte{
			"nothing":       nil,
			"half preamble": preambleBytes[:5],
			"half request":  append(bytes.Clone(preambleBytes), 0, 0x8a),
			"junk":          []byte("GET / HTTP/1.1\r\n\r\n"),
		} {
			conn, err := client.Dial(t.Context(), "a:1")
			if err != nil {
				t.Fatal(err)
			}
			start := time.Now()
			go func() { _, _ = conn.Write(send) }()
			if _, err := io.Copy(io.Discard, conn); err != nil && !errors.Is(err, net.ErrClosed) {
				t.Errorf("%s: %v", name, err)
			}
			if d := time.Since(start); d > readTimeout+time.Second {
				t.Errorf("%s: the connection stayed open for %v", name, d)
			}
			_ = conn.Close()
		}
	})
}

func TestServe_HungSnapshotBlocksNoOtherRequest(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		trans, _ := newLoopback(t)
		state, hungSender := io.Pipe()
		snapshot := validSnapshot().Command.(*raft.InstallSnapshotRequest)
		snapshot.Size = 4 * streamBufferSize
		sent := make(chan error)
		go func() {
			sent <- trans.InstallSnapshot("u-1", "a:1", snapshot, new(raft.InstallSnapshotResponse), state)
		}()
		if _, err := hungSender.Write(make([]byte, snapshot.Size/2)); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()

		go func() {
			sent <- trans.RequestVote("u-1", "a:1", &raft.RequestVoteRequest{RPCHeader: testHeader},
				new(raft.RequestVoteResponse))
		}()
		rpc := <-trans.Consumer()
		if _, ok := rpc.Command.(*raft.RequestVoteRequest); !ok {
			t.Errorf("Raft has got a %T first, want the vote request", rpc.Command)
		}
		rpc.Respond(new(raft.RequestVoteResponse), nil)
		if err := <-sent; err != nil {
			t.Errorf("the vote request has failed: %v", err)
		}
		hungSender.CloseWithError(errors.New("the sender has crashed"))
		wantError(t, <-sent, "the sender has crashed")
	})
}
