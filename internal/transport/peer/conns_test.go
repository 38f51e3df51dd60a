package peer

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

const calleeAddr = "10.0.0.1:1"

// callFixture is a node in virtual time, and a client of it on another port.
type callFixture struct {
	recordingHandler
	Network
	client   *Client
	stop     func()
	dials    atomic.Int32
	canceled chan struct{}
}

func newCallFixture(t *testing.T) *callFixture {
	ctx, stop := context.WithCancel(t.Context())
	f := &callFixture{Network: simnet.New(1).Host("10.0.0.1"), stop: stop, canceled: make(chan struct{}, 1)}
	logger := slog.New(slog.DiscardHandler)
	listen := func(addr string) *Port {
		port, err := Listen(Config{Network: f, Addr: addr, ClusterID: "c-1", Logger: logger})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(port.Close)
		return port
	}
	port := listen(calleeAddr)
	go func() { _ = port.Run(ctx) }()
	go func() { _ = NewServer(port, f, logger).Run(ctx) }()
	f.client = NewClient(listen("10.0.0.1:2"))
	return f
}

func (f *callFixture) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	f.dials.Add(1)
	return f.Network.DialContext(ctx, addr)
}

// WaitVersion takes one second for each version.
func (f *callFixture) WaitVersion(ctx context.Context, version uint64) error {
	select {
	case <-time.After(time.Duration(version) * time.Second):
	case <-ctx.Done():
		f.canceled <- struct{}{}
	}
	return ctx.Err()
}

func (f *callFixture) Crash(context.Context, topology.CrashReport) error {
	panic("the handler has a bug")
}

func TestClient_ReusesALimitedNumberOfConnections(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newCallFixture(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var calls sync.WaitGroup
		for range 3 * maxCallsPerNode {
			calls.Go(func() {
				if err := f.client.WaitVersion(ctx, calleeAddr, 100); err != nil { // This outlasts callerTimeout.
					t.Error(err)
				}
			})
		}
		calls.Wait()
		time.Sleep(2 * idleConnTimeout)
		f.client.mu.Lock()
		defer f.client.mu.Unlock()
		if f.dials.Load() != maxCallsPerNode || len(f.client.callees) != 0 {
			t.Errorf("the client has dialed %d times, and keeps %v", f.dials.Load(), f.client.callees)
		}
	})
}

func TestClient_TellsWhetherACallMayHaveRun(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newCallFixture(t)
		if err := f.client.WaitVersion(t.Context(), calleeAddr, 100); !errors.Is(err, topology.ErrUnknown) {
			t.Errorf("after a timeout: got %v, want ErrUnknown", err)
		}
		<-f.canceled
		var report topology.CrashReport
		if err := f.client.Crash(t.Context(), calleeAddr, report); !errors.Is(err, topology.ErrUnknown) {
			t.Errorf("after a panic: got %v, want ErrUnknown", err)
		}
		f.stop()
		time.Sleep(idleConnTimeout / 2)
		if err := f.client.WaitVersion(t.Context(), calleeAddr, 0); !errors.Is(err, topology.ErrUnavailable) {
			t.Errorf("after the node has closed the idle connection: got %v, want ErrUnavailable", err)
		}
	})
}

func TestServer_ClosesSlowAndLargeRequests(t *testing.T) {
	for size, want := range map[int]time.Duration{1: callerTimeout, 2 * callLimits.ReceiveBytes: 0} {
		bubble.Test(t, func(t *testing.T) {
			conn, err := newCallFixture(t).client.port.Dial(t.Context(), Calls, calleeAddr)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			started := time.Now()
			_, _ = io.WriteString(conn, strings.Repeat(" ", size))
			_, _ = io.ReadAll(conn)
			if took := time.Since(started); (took - want).Abs() > time.Second {
				t.Errorf("%d bytes: the server has closed the connection after %v, want %v", size, took, want)
			}
		})
	}
}
