package dial

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/internal/simnet"
)

// dns is a name server that can be changed meanwhile.
type dns struct {
	mu    sync.Mutex
	takes time.Duration // to answer; below 0: it never does
	err   error
	addrs []string
}

func (d *dns) set(takes time.Duration, err error, addrs ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.takes, d.err, d.addrs = takes, err, addrs
}

func (d *dns) lookUp(ctx context.Context, _ string) (out []netip.Addr, err error) {
	d.mu.Lock()
	takes, err, addrs := d.takes, d.err, d.addrs
	d.mu.Unlock()
	if takes < 0 {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	select {
	case <-time.After(takes):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for _, a := range addrs {
		out = append(out, netip.MustParseAddr(a))
	}
	return out, err
}

// lab is a network on which 10.0.0.2 and 10.0.0.3 listen, seen from 10.0.0.1.
type lab struct {
	*simnet.Network
	dns   dns
	names *Names
}

func newLab(t *testing.T) *lab {
	l := &lab{Network: simnet.New(1)}
	for _, ip := range []string{"10.0.0.2", "10.0.0.3"} {
		listener, err := l.Host(ip).Listen(ip + ":9001")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = listener.Close() })
	}
	l.names = New(l.dns.lookUp)
	t.Cleanup(l.names.Close)
	return l
}

// dial returns the IP that answers for db:9001, "" for none, and how long that took.
func (l *lab) dial(t *testing.T, within time.Duration) (string, time.Duration, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), within)
	defer cancel()
	began := time.Now()
	to := func(ctx context.Context, _, addr string) (net.Conn, error) {
		return l.Host("10.0.0.1").DialContext(ctx, addr)
	}
	conn, err := l.names.Dial(ctx, to, "tcp", "db:9001")
	took := time.Since(began)
	if err != nil {
		return "", took, err
	}
	defer func() { _ = conn.Close() }()
	host, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
	return host, took, nil
}

// TestNameOutlivesDNS: whatever becomes of DNS, a name that had an address is
// dialled there, and fast.
func TestNameOutlivesDNS(t *testing.T) {
	for _, tc := range []struct {
		name  string
		takes time.Duration
		err   error
	}{
		{"silent", -1, nil},
		{"slow", 3 * time.Second, nil},
		{"failing", 0, &net.DNSError{Err: "server misbehaving", Name: "db", IsTemporary: true}},
		{"without the name", 0, &net.DNSError{Err: "no such host", Name: "db", IsNotFound: true}},
		{"empty", 0, nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				l := newLab(t)
				l.dns.set(time.Millisecond, nil, "10.0.0.2")
				if ip, _, err := l.dial(t, time.Second); ip != "10.0.0.2" {
					t.Fatalf("with DNS: %q, %v", ip, err)
				}
				l.dns.set(tc.takes, tc.err)
				for range 3 {
					if ip, took, err := l.dial(t, 20*time.Millisecond); ip != "10.0.0.2" ||
						took > 10*time.Millisecond {
						t.Errorf("without DNS: %q after %v, %v", ip, took, err)
					}
				}
			})
		})
	}
}

// TestMovedNameIsFollowed, also where DNS is slower than any dial waits, and
// the old address swallows what is sent to it.
func TestMovedNameIsFollowed(t *testing.T) {
	for _, takes := range []time.Duration{0, 10 * time.Millisecond, 100 * time.Millisecond, time.Second} {
		t.Run(takes.String(), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				l := newLab(t)
				l.dns.set(0, nil, "10.0.0.2")
				if ip, _, err := l.dial(t, time.Second); ip != "10.0.0.2" {
					t.Fatalf("before: %q, %v", ip, err)
				}
				l.Isolate("10.0.0.2")
				l.dns.set(takes, nil, "10.0.0.3")
				if ip, took, err := l.dial(t, 2*time.Second); ip != "10.0.0.3" || took > takes+5*time.Millisecond {
					t.Errorf("moved: %q after %v, %v", ip, took, err)
				}
				l.Heal()
				l.dns.set(-1, nil)
				if ip, _, err := l.dial(t, time.Second); ip != "10.0.0.3" {
					t.Errorf("then without DNS: %q, %v", ip, err)
				}
			})
		})
	}
}

// TestSlowAnswerIsLearned although the dial that asked had an older address.
func TestSlowAnswerIsLearned(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newLab(t)
		l.dns.set(0, nil, "10.0.0.2")
		l.names.Learn("db")
		synctest.Wait()
		l.dns.set(time.Second, nil, "10.0.0.3")
		if ip, _, err := l.dial(t, time.Second); ip != "10.0.0.2" {
			t.Fatalf("at once: %q, %v", ip, err)
		}
		time.Sleep(time.Second)
		l.dns.set(-1, nil)
		if addrs, fresh, err := l.names.Resolve(t.Context(), "db"); err != nil || fresh || len(addrs) != 1 ||
			addrs[0].String() != "10.0.0.3" {
			t.Errorf("later: %v, fresh %v, %v", addrs, fresh, err)
		}
	})
}

// TestEveryAddressOfANameIsTried: the first that answers counts.
func TestEveryAddressOfANameIsTried(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newLab(t)
		l.Host("10.0.0.4")
		l.dns.set(0, nil, "10.0.0.9", "10.0.0.4", "10.0.0.2") // nobody listens at the first two
		if ip, took, err := l.dial(t, time.Second); ip != "10.0.0.2" || took > 10*time.Millisecond {
			t.Errorf("refused: %q after %v, %v", ip, took, err)
		}
		l.Isolate("10.0.0.4")
		l.dns.set(0, nil, "10.0.0.4", "10.0.0.3")
		if ip, took, err := l.dial(t, time.Second); ip != "10.0.0.3" || took > nextAfter+10*time.Millisecond {
			t.Errorf("swallowed: %q after %v, %v", ip, took, err)
		}
	})
}

// TestFailedDialSaysWhatItWas: callers tell refusals and time-outs apart.
func TestFailedDialSaysWhatItWas(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newLab(t)
		l.dns.set(-1, nil)
		var timeout net.Error
		if _, took, err := l.dial(t, time.Second); !errors.As(err, &timeout) || !timeout.Timeout() ||
			took != time.Second {
			t.Errorf("without DNS: %v after %v", err, took)
		}
		l.dns.set(0, nil, "10.0.0.9")
		time.Sleep(lookUpWithin) // the first look-up ends
		if _, _, err := l.dial(t, time.Second); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("nobody listens: %v", err)
		}
		l.Isolate("10.0.0.2")
		l.dns.set(0, nil, "10.0.0.2")
		if _, took, err := l.dial(t, time.Second); !errors.Is(err, context.DeadlineExceeded) || took != time.Second {
			t.Errorf("swallowed: %v after %v", err, took)
		}
		l.names.Close()
		if _, _, err := l.dial(t, time.Second); err == nil {
			t.Error("a closed memory looks names up")
		}
	})
}
