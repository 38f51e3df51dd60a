package connlimit

import (
	"bytes"
	"crypto/rand"
	"errors"
	"log/slog"
	"math"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

const hostA, hostB, hostC = "10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"

// fakeConn is a connection whose reads and writes always succeed.
type fakeConn struct {
	net.Conn
	remote string
	closed atomic.Bool
}

func (c *fakeConn) RemoteAddr() net.Addr        { return &net.UnixAddr{Name: c.remote} }
func (c *fakeConn) Read(b []byte) (int, error)  { return len(b), nil }
func (c *fakeConn) Write(b []byte) (int, error) { return len(b), nil }
func (c *fakeConn) Close() error                { c.closed.Store(true); return nil }

// fakeListener returns one scripted result per Accept; nil stands for a connection.
type fakeListener struct {
	net.Listener
	results []error
}

func (l *fakeListener) Accept() (net.Conn, error) {
	if len(l.results) == 0 {
		return nil, errors.New("an error that does not wrap net.ErrClosed")
	}
	err := l.results[0]
	l.results = l.results[1:]
	if err != nil {
		return nil, &net.OpError{Op: "accept", Err: os.NewSyscallError("accept4", err)}
	}
	return &fakeConn{remote: hostB}, nil
}

func (l *fakeListener) Close() error { return nil }

// newListener returns a listener with a unique name and no open-file limit, and its log.
func newListener(maxConns int, results ...error) (*Listener, *bytes.Buffer) {
	log := new(bytes.Buffer)
	l := NewListener(&fakeListener{results: results}, rand.Text(), maxConns, slog.New(slog.NewTextHandler(log, nil)))
	l.fileLimit = func() int { return math.MaxInt }
	return l, log
}

func isClosed(c *Conn) bool { return c.Conn.(*fakeConn).closed.Load() }

func TestListener_EvictsLongestIdle(t *testing.T) {
	t.Parallel()
	full := []string{hostA, hostA, hostA, hostA}
	for _, tc := range []struct {
		name       string
		remotes    []string
		prepare    func(conns []*Conn)
		wantClosed []int // after one more connection from hostB; the limit is 4
	}{
		{name: "below the limit", remotes: full[:3]},
		{name: "oldest connection", remotes: []string{hostB, hostB, hostB, hostB}, wantClosed: []int{0}},
		{name: "busiest source", remotes: []string{hostB, hostA, hostA, hostA}, wantClosed: []int{1}},
		{name: "reads and writes are activity", remotes: full, wantClosed: []int{2}, prepare: func(conns []*Conn) {
			_, _ = conns[0].Read(make([]byte, 1))
			_, _ = conns[1].Write([]byte{1})
		}},
		{name: "authenticated connections do not count", remotes: full, prepare: func(conns []*Conn) {
			conns[0].MarkAuthenticated()
			conns[0].MarkAuthenticated()
			conns[0].Charge(10 * connBytes)
		}},
		{name: "closed connections do not count", remotes: full, wantClosed: []int{2}, prepare: func(conns []*Conn) {
			_ = conns[2].Close()
			_ = conns[2].Close()
		}},
		{
			name: "buffered bytes count", remotes: []string{hostA, hostA, hostC}, wantClosed: []int{2},
			prepare: func(conns []*Conn) { conns[2].Charge(2 * connBytes) },
		},
		{
			name: "a source's largest connection", remotes: full[:3], wantClosed: []int{2},
			prepare: func(conns []*Conn) { conns[2].Charge(connBytes) },
		},
		{
			name: "a refund makes space", remotes: full[:3],
			prepare: func(conns []*Conn) { conns[2].Charge(connBytes); conns[2].Charge(-connBytes) },
		},
		{
			name: "an IPv6 /64 is one source", wantClosed: []int{1},
			remotes: []string{hostC, "[2001:db8::1]:1", "[2001:db8::ffff:1%eth0]:1", hostA},
		},
		{name: "Unix sockets are one source", remotes: []string{hostC, "@x", "@y", hostA}, wantClosed: []int{1}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			l, _ := newListener(4)
			var conns []*Conn
			for _, remote := range tc.remotes {
				conns = append(conns, l.add(&fakeConn{remote: remote}))
			}
			if tc.prepare != nil {
				tc.prepare(conns)
			}
			conns = append(conns, l.add(&fakeConn{remote: hostB}))

			var closed []int
			for i, c := range conns {
				if isClosed(c) {
					closed = append(closed, i)
				}
				_ = c.Close()
			}
			if !slices.Equal(closed, tc.wantClosed) {
				t.Errorf("closed %v, want %v", closed, tc.wantClosed)
			}
			if len(l.conns) != 0 || len(l.sources) != 0 || l.bytes != 0 {
				t.Errorf("still tracked after Close: %v, %v, %d bytes", l.conns, l.sources, l.bytes)
			}
		})
	}
}

func TestMeter_ChargesTheExcessOnceTheServerReadsOn(t *testing.T) {
	t.Parallel()
	l, _ := newListener(100)
	l.WithSecondaryPool(rand.Text(), 100)
	c := l.add(&fakeConn{remote: hostA})
	read := func(n, wantCharge int) {
		t.Helper()
		_, _ = c.Read(make([]byte, n))
		if got := l.bytes + l.secondary.bytes - connBytes; got != wantCharge {
			t.Fatalf("the charge is %d bytes, want %d", got, wantCharge)
		}
	}
	read(1<<20, 0)
	read(1, 0) // Nothing is metered by default.
	c.Meter(FreeBytes)
	read(FreeBytes, 0)
	read(1, 0)
	read(100, MemoryPerByte)
	c.Meter(FreeBytes) // The last 100 bytes have completed the stage.
	read(1, MemoryPerByte)
	c.MoveToSecondaryPool() // The buffers move with the connection.
	read(1, MemoryPerByte)
	c.MarkAuthenticated()
	read(1<<20, -connBytes)
	read(1, -connBytes)
}

func TestListener_FollowsOpenFileLimit(t *testing.T) {
	t.Parallel()
	l, log := newListener(1000)
	for range 100 {
		l.add(&fakeConn{remote: hostA})
	}
	if len(l.conns) != 100 || log.Len() > 0 {
		t.Errorf("%d of 100 connections are open; log: %s", len(l.conns), log)
	}
	l.fileLimit = func() int { return 256 }
	l.add(&fakeConn{remote: hostA})
	if len(l.conns) != 32 {
		t.Errorf("%d connections are open with 256 files, want 32", len(l.conns))
	}
	got := log.String()
	if strings.Count(got, "\n") != 1 || !strings.Contains(got, "too many open files") ||
		!strings.Contains(got, "10.0.0.1") {
		t.Errorf("want one line that names the cause and the source, got:\n%s", got)
	}
}

func TestListener_RetriesAcceptErrors(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, log := newListener(10, syscall.ECONNABORTED, syscall.ENOBUFS, nil,
			netutil.ErrTooManySockets, netutil.ErrTooManySockets, nil)
		idle := l.add(&fakeConn{remote: hostA})
		first, err := l.Accept()
		if err != nil || isClosed(idle) {
			t.Fatalf("after transient errors: err = %v, evicted = %v", err, isClosed(idle))
		}
		Of(first).MarkAuthenticated()
		if _, err := l.Accept(); err != nil || !isClosed(idle) {
			t.Fatalf("after EMFILE: err = %v, evicted = %v", err, isClosed(idle))
		}
		if isClosed(Of(first)) {
			t.Error("the listener evicted an authenticated connection")
		}
		time.AfterFunc(logInterval/2, func() { _ = l.Close() })
		if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("after Close: err = %v, want net.ErrClosed", err)
		}
		if n := strings.Count(log.String(), "\n"); n != 1 {
			t.Errorf("logged %d lines, want 1:\n%s", n, log)
		}
	})
}

func TestListener_ConcurrentUseLeaksNothing(t *testing.T) {
	t.Parallel()
	l, _ := newListener(4)
	var wg sync.WaitGroup
	for worker := range 8 {
		wg.Go(func() {
			for range 200 {
				c := l.add(&fakeConn{remote: []string{hostA, hostB, hostC}[worker%3]})
				c.Charge(connBytes)
				if worker%2 == 0 {
					c.MarkAuthenticated()
				}
				_ = c.Close()
			}
		})
	}
	wg.Wait()
	if len(l.conns) != 0 || len(l.sources) != 0 || l.bytes != 0 {
		t.Errorf("still tracked after Close: %v, %v, %d bytes", l.conns, l.sources, l.bytes)
	}
}

func TestRefusals_CountsByPortAndReason(t *testing.T) {
	t.Parallel()
	l, _ := newListener(2)
	for range 3 {
		l.add(&fakeConn{remote: hostA})
	}
	l.add(&fakeConn{remote: hostA}).CountRefusal()
	counters := Refusals()
	for reason, want := range map[string]uint64{"full": 2, "refused": 1, "files": 0} {
		if got, ok := counters[Refusal{l.name, reason}]; !ok || got != want {
			t.Errorf("%s: got %d (present: %v), want %d", reason, got, ok, want)
		}
	}
}
