package register

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/sync/internal/store"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// newTestPeers returns Peers whose connections are pipes to handle, and a count of its dials.
func newTestPeers(t *testing.T, handle service) (*Peers, *atomic.Int32) {
	t.Helper()
	var dials atomic.Int32
	var servers sync.WaitGroup
	peers := NewPeers(func(context.Context, string, string) (net.Conn, error) {
		dials.Add(1)
		client, server := net.Pipe()
		servers.Go(func() { serveConn(t.Context(), server, handle) })
		return client, nil
	})
	t.Cleanup(func() {
		peers.Close()
		servers.Wait()
	})
	return peers, &dials
}

// echoOrHang echoes the key of a request. For the key "hang" it blocks until the test is over.
func echoOrHang(t *testing.T) service {
	return func(q *Request) Response {
		if q.Key == "hang" {
			<-t.Context().Done()
		}
		return Response{Status: StatusOK, Record: store.Record{Key: q.Key}}
	}
}

func TestPeers_ConcurrentRequestsShareOneConnection(t *testing.T) {
	peers, dials := newTestPeers(t, echoOrHang(t))
	peers.Send(soleMember, &Request{Key: "hang"}, make(chan Result, 1))
	var callers sync.WaitGroup
	for i := range 2 * maxRequestsPerConn {
		callers.Go(func() {
			key := "\xff" + strconv.Itoa(i) // keys need not be UTF-8
			got, err := call(t.Context(), peers, soleMember, &Request{Key: key})
			if err != nil || got.Record.Key != key {
				t.Errorf("call(%q) = %q, %v", key, got.Record.Key, err)
			}
		})
	}
	callers.Wait()
	if got := dials.Load(); got != 1 {
		t.Errorf("dialed %d times, want 1", got)
	}
}

func TestPeers_ReplacesStalledButNotIdleConnection(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		peers, dials := newTestPeers(t, echoOrHang(t))
		start := time.Now()
		_, err := call(t.Context(), peers, soleMember, &Request{Key: "hang"})
		if elapsed := time.Since(start); err == nil || elapsed != stallTimeout {
			t.Errorf("stalled call returned %v after %v, want an error after %v", err, elapsed, stallTimeout)
		}
		for range 2 {
			if _, err := call(t.Context(), peers, soleMember, &Request{}); err != nil {
				t.Error(err)
			}
			time.Sleep(10 * stallTimeout)
		}
		if got := dials.Load(); got != 2 {
			t.Errorf("dialed %d times, want 2", got)
		}
	})
}

func TestPeers_LimitsPendingBytes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		peers := NewPeers(func(ctx context.Context, _, _ string) (net.Conn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
		defer peers.Close()
		const requestSize = 1 << 20
		q := &Request{Record: store.Record{Value: make([]byte, requestSize-requestOverhead)}}
		results := make(chan Result, maxPendingBytes/requestSize)
		for range cap(results) {
			peers.Send(soleMember, q, results)
		}
		synctest.Wait()
		if len(results) > 0 {
			t.Errorf("request within the limit failed: %v", (<-results).Err)
		}
		if _, err := call(t.Context(), peers, soleMember, q); !errors.Is(err, errPeerBusy) {
			t.Errorf("request over the limit: error = %v, want %v", err, errPeerBusy)
		}
	})
}

func TestPeers_CloseFailsRequests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		peers, _ := newTestPeers(t, echoOrHang(t))
		results := make(chan Result, 2)
		peers.Send(soleMember, &Request{Key: "hang"}, results)
		synctest.Wait()
		peers.Close()
		peers.Send(soleMember, &Request{}, results)
		for range cap(results) {
			if got := <-results; got.Err == nil {
				t.Errorf("result = %+v, want an error", got)
			}
		}
	})
}

func TestServeConn_LimitsRequestSize(t *testing.T) {
	peers, _ := newTestPeers(t, echoOrHang(t))
	for _, size := range []int{2 * maxRequestBytes, maxRequestBytes / 2, maxRequestBytes / 2, maxRequestBytes / 2} {
		_, err := call(t.Context(), peers, soleMember, &Request{Record: store.Record{Value: make([]byte, size)}})
		if (err != nil) != (size > maxRequestBytes) {
			t.Errorf("request of %d bytes: error = %v", size, err)
		}
	}
}

func TestServeConn_LimitsRequestsInFlight(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var started atomic.Int32
		peers, _ := newTestPeers(t, func(*Request) Response {
			started.Add(1)
			<-t.Context().Done()
			return Response{}
		})
		results := make(chan Result, maxRequestsPerConn+1)
		for range cap(results) {
			peers.Send(soleMember, &Request{}, results)
			synctest.Wait()
		}
		if got := started.Load(); got != maxRequestsPerConn {
			t.Errorf("%d requests are in pendingWrite, want %d", got, maxRequestsPerConn)
		}
	})
}
