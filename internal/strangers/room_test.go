package strangers

import (
	"bytes"
	"crypto/rand"
	"errors"
	"log/slog"
	"math"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
)

// caller is a connection from an address that reads and writes what it is told to.
type caller struct {
	net.Conn
	from   string
	closed atomic.Bool
}

func (c *caller) RemoteAddr() net.Addr {
	a, err := net.ResolveTCPAddr("tcp", c.from)
	if err != nil {
		return &net.UnixAddr{Name: c.from}
	}
	return a
}
func (c *caller) Read(b []byte) (int, error)  { return len(b), nil }
func (c *caller) Write(b []byte) (int, error) { return len(b), nil }
func (c *caller) Close() error                { c.closed.Store(true); return nil }

// room returns a room for so many, and what it logs.
func room(conns int) (*Room, *bytes.Buffer) {
	var log bytes.Buffer
	r := New("a port", conns, slog.New(slog.NewTextHandler(&log, nil)))
	r.files = func() int { return math.MaxInt }
	return r, &log
}

// TestWhoGoes: of the host that has most of the room, who has been silent for longest.
func TestWhoGoes(t *testing.T) {
	t.Parallel()
	const a, b, c = "10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"
	for _, tc := range []struct {
		name string
		in   []string
		do   func(in []*Conn)
		want string // who is closed when b comes
	}{
		{"there is room", []string{a, a, a}, nil, ""},
		{"the oldest", []string{a, b, c, b}, nil, "1"},
		{"of the greediest host", []string{b, a, a, a}, nil, "1"},
		{"not who speaks", []string{a, a, a, a}, func(in []*Conn) {
			_, _ = in[0].Read(make([]byte, 1))
			_, _ = in[1].Write([]byte{1})
		}, "2"},
		{"nobody who is known", []string{a, a, a, a}, func(in []*Conn) { in[0].Known(); in[0].Known() }, ""},
		{"nobody for one that is closed", []string{a, a, a, a}, func(in []*Conn) {
			_ = in[2].Close()
			_ = in[2].Close()
		}, "2"},
		{"who brings much", []string{a, a, c}, func(in []*Conn) { in[2].Weigh(Weight * 5 / 2) }, "2"},
		{"who brought much is like others", []string{a, a, a, c}, func(in []*Conn) {
			in[3].Weigh(-1)
			in[3].Weigh(1)
		}, "0"},
		{"one network of IPv6 is one host", []string{c, "[2001:db8::1]:1", "[2001:db8::ffff:1]:1", a}, nil, "1"},
		{"sockets without an address are one host", []string{c, "@x", "@y", a}, nil, "1"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			r, _ := room(4)
			var conns []*Conn
			var callers []*caller
			enter := func(from string) {
				callers = append(callers, &caller{from: from})
				conns = append(conns, r.Enter(callers[len(callers)-1]))
			}
			for _, from := range tc.in {
				enter(from)
			}
			if tc.do != nil {
				tc.do(conns)
			}
			enter(b)
			got := ""
			for i, c := range callers {
				if c.closed.Load() {
					got += string(rune('0' + i))
				}
			}
			if got != tc.want {
				t.Errorf("closed %q, want %q", got, tc.want)
			}
			for _, c := range conns {
				_ = c.Close()
			}
			if len(r.in) != 0 || len(r.hosts) != 0 || r.weight != 0 {
				t.Errorf("left in the empty room: %v, %v, %d bytes", r.in, r.hosts, r.weight)
			}
		})
	}
}

// TestARoomLeavesFiles: it ends at a part of what may be open, and says so; also
// when that changes while the process runs.
func TestARoomLeavesFiles(t *testing.T) {
	t.Parallel()
	r, log := room(1000)
	files := 1 << 20
	r.files = func() int { return files }
	for range 100 {
		r.Enter(&caller{from: "10.0.0.1:1"})
	}
	if len(r.in) != 100 || log.Len() > 0 {
		t.Errorf("%d of 100 are in: %s", len(r.in), log)
	}
	files = 256
	r.Enter(&caller{from: "10.0.0.1:1"})
	if len(r.in) != files/part {
		t.Errorf("%d are in, of %d files", len(r.in), files)
	}
	if n := strings.Count(log.String(), "\n"); n != 1 || !strings.Contains(log.String(), "too many open files") ||
		!strings.Contains(log.String(), "10.0.0.1") {
		t.Errorf("%d lines of log:\n%s", n, log)
	}
}

// failing is a listener with the errors that Accept has on a machine in need.
type failing struct {
	net.Listener
	errs   []error
	closed chan struct{}
	once   sync.Once
}

func (l *failing) Accept() (net.Conn, error) {
	if len(l.errs) == 0 {
		<-l.closed
		return nil, errors.New("a closed one of a kind that does not say so")
	}
	err := l.errs[0]
	l.errs = l.errs[1:]
	if err != nil {
		return nil, &net.OpError{Op: "accept", Err: os.NewSyscallError("accept4", err)}
	}
	return &caller{from: "10.0.0.2:1"}, nil
}
func (l *failing) Close() error { l.once.Do(func() { close(l.closed) }); return nil }

// TestAnAcceptLoopGoesOn after every error but that of a closed listener; out of
// files, a stranger gives his.
func TestAnAcceptLoopGoesOn(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r, log := room(10)
		silent := &caller{from: "10.0.0.1:1"}
		r.Enter(silent)
		l := r.Listener(&failing{closed: make(chan struct{}), errs: []error{
			syscall.ECONNABORTED, syscall.ENOBUFS, syscall.EPERM, nil, syscall.EMFILE, syscall.EMFILE, nil,
		}})
		conn, err := l.Accept()
		if err != nil || silent.closed.Load() {
			t.Fatalf("%v, a stranger was closed for it: %v", err, silent.closed.Load())
		}
		Of(conn).Known()
		if conn, err = l.Accept(); err != nil || !silent.closed.Load() {
			t.Fatalf("%v, a stranger was closed for it: %v", err, silent.closed.Load())
		}
		_ = conn.Close()
		var accept sync.WaitGroup
		accept.Go(func() {
			if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
				t.Errorf("a closed listener: %v", err)
			}
		})
		_ = l.Close()
		accept.Wait()
		if n := strings.Count(log.String(), "\n"); n != 1 {
			t.Errorf("%d lines of log:\n%s", n, log)
		}
	})
}

// during is a connection that looks at the room while it writes.
type during struct {
	caller
	look func()
}

func (d *during) Write(b []byte) (int, error) { d.look(); return len(b), nil }

// TestWhatIsKeptWeighs: what somebody has brought, until he is answered, and a large
// answer, until he has taken it. Of who is known nothing does.
func TestWhatIsKeptWeighs(t *testing.T) {
	t.Parallel()
	r, _ := room(1000)
	writing := 0
	c := r.Enter(&during{caller{from: "10.0.0.1:1"}, func() { writing = r.weight }})
	_, _ = c.Read(make([]byte, 10*Weight))
	if r.weight < 10*Weight {
		t.Errorf("with ten times its weight in a request it weighs %d", r.weight)
	}
	_, _ = c.Write(make([]byte, 20*Weight))
	if writing != 21*Weight || r.weight != Weight {
		t.Errorf("it weighs %d while it is answered, and %d afterwards", writing, r.weight)
	}
	c.Known()
	_, _ = c.Read(make([]byte, 10*Weight))
	if _, _ = c.Write(make([]byte, 20*Weight)); writing != 0 || r.weight != 0 {
		t.Errorf("known, it weighs %d while it is answered, and %d afterwards", writing, r.weight)
	}
}

// TestRefusalsAreCounted by port and reason, from zero on.
func TestRefusalsAreCounted(t *testing.T) {
	t.Parallel()
	port := rand.Text() // the counters are the process's
	r := New(port, 2, slog.New(slog.DiscardHandler))
	r.files = func() int { return math.MaxInt }
	enter := func() *Conn { return r.Enter(&caller{from: "10.0.0.1:1"}) }
	for range 3 {
		enter()
	}
	enter().Refuse(Refused)
	r.spare()
	got := Refusals()
	for reason, want := range map[string]uint64{Full: 2, Refused: 1, Files: 1, Unread: 0} {
		if n, ok := got[Refusal{port, reason}]; !ok || n != want {
			t.Errorf("%s: %d, want %d", reason, n, want)
		}
	}
}
