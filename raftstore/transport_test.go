package raftstore

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/transport/timelimit"
)

// A pooled connection closes after idleTimeout, and the next request transparently opens a new one.
func TestConnPool_ClosesIdleConnections(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		var callers []*member
		for _, m := range c.members {
			if m != c.leader() {
				callers = append(callers, m)
			}
		}
		from, to := callers[0].store, callers[1].store
		poolSize := func() int {
			from.transport.mu.Lock()
			defer from.transport.mu.Unlock()
			return len(from.transport.idle)
		}
		time.Sleep(2 * idleTimeout)
		baseline := poolSize()
		for range 3 {
			req := from.newPreVoteRequest()
			var resp raft.RequestPreVoteResponse
			addr := raft.ServerAddress(to.config.Address)
			if err := from.transport.RequestPreVote(to.id, addr, req, &resp); err != nil {
				t.Fatal(err)
			}
			time.Sleep(idleTimeout - time.Millisecond)
			if n := poolSize(); n != baseline+1 {
				t.Errorf("got %d pooled connections, want one more than %d", n, baseline)
			}
			time.Sleep(2 * time.Millisecond)
			if n := poolSize(); n != baseline {
				t.Errorf("got %d pooled connections after idleTimeout, want %d", n, baseline)
			}
		}
	})
}

// A client that sends one byte per second is disconnected. A client that sends at twice the minimum rate is
// never disconnected.
func TestInbound_EnforcesMinimumRate(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		for _, tc := range []struct {
			name         string
			chunkSize    int
			interval     time.Duration
			timeoutAfter time.Duration // when the read should time out; 0 for never
		}{
			{"a byte at a time", 1, time.Second, readTimeout + time.Second},
			{"a slow network", 2 * timelimit.MinBytesPerSecond, time.Second, 0},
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

// After Close returns, no goroutine serves a connection any more.
func TestClose_WaitsForConnectionHandlers(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 1, tuning{})
		m := c.members[0]
		preambleBytes, err := encodePreamble(m.id.UUID(), "")
		if err != nil {
			t.Fatal(err)
		}
		conn, err := c.net.listen("client:1").Dial(t.Context(), m.addr)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write(preambleBytes); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		trans := m.store.transport
		m.crash()
		trans.handlers.Wait()
		if _, err := conn.Read(make([]byte, 1)); err == nil {
			t.Error("the connection is still open")
		}
	})
}
