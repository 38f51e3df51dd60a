package dial

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// fakeDNS is a name server whose behavior can change during a test.
type fakeDNS struct {
	mu      sync.Mutex
	latency time.Duration // negative means that it never responds
	err     error
	addrs   []string
}

func (d *fakeDNS) set(latency time.Duration, err error, addrs ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.latency, d.err, d.addrs = latency, err, addrs
}

func (d *fakeDNS) lookup(ctx context.Context, _ string) (out []netip.Addr, err error) {
	d.mu.Lock()
	latency, err, addrs := d.latency, d.err, d.addrs
	d.mu.Unlock()
	if latency < 0 {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	select {
	case <-time.After(latency):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for _, a := range addrs {
		out = append(out, netip.MustParseAddr(a))
	}
	return out, err
}

// testNetwork is a simulated network. 10.0.0.2 and 10.0.0.3 listen, and 10.0.0.1 dials.
type testNetwork struct {
	*simnet.Network
	dns      fakeDNS
	resolver *Resolver
}

func newTestNetwork(t *testing.T) *testNetwork {
	network := &testNetwork{Network: simnet.New(1)}
	for _, ip := range []string{"10.0.0.2", "10.0.0.3"} {
		listener, err := network.Host(ip).Listen(ip + ":9001")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = listener.Close() })
	}
	network.resolver = NewResolver(network.dns.lookup)
	t.Cleanup(network.resolver.Close)
	return network
}

// dial connects to db:9001. It returns the remote IP address, or "" on failure, and the elapsed time.
func (network *testNetwork) dial(t *testing.T, timeout time.Duration) (string, time.Duration, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	began := time.Now()
	dialIP := func(ctx context.Context, _, addr string) (net.Conn, error) {
		return network.Host("10.0.0.1").DialContext(ctx, addr)
	}
	conn, err := network.resolver.Dial(ctx, dialIP, "tcp", "db:9001")
	took := time.Since(began)
	if err != nil {
		return "", took, err
	}
	defer func() { _ = conn.Close() }()
	host, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
	return host, took, nil
}

func TestDial_UsesCacheDuringDNSOutage(t *testing.T) {
	for _, tc := range []struct {
		name    string
		latency time.Duration
		err     error
	}{
		{"silent", -1, nil},
		{"slow", 3 * time.Second, nil},
		{"failing", 0, &net.DNSError{Err: "server misbehaving", Name: "db", IsTemporary: true}},
		{"name not found", 0, &net.DNSError{Err: "no such host", Name: "db", IsNotFound: true}},
		{"empty", 0, nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				network := newTestNetwork(t)
				network.dns.set(time.Millisecond, nil, "10.0.0.2")
				if ip, _, err := network.dial(t, time.Second); ip != "10.0.0.2" {
					t.Fatalf("with DNS: got %q, %v; want 10.0.0.2", ip, err)
				}
				network.dns.set(tc.latency, tc.err)
				for range 3 {
					if ip, took, err := network.dial(t, 20*time.Millisecond); ip != "10.0.0.2" ||
						took > 10*time.Millisecond {
						t.Errorf("without DNS: got %q, %v after %v; want 10.0.0.2 within 10ms", ip, err, took)
					}
				}
			})
		})
	}
}

// The old address drops all packets, and DNS may be slower than staleFallbackDelay.
func TestDial_FollowsAddressChange(t *testing.T) {
	for _, latency := range []time.Duration{0, 10 * time.Millisecond, 100 * time.Millisecond, time.Second} {
		t.Run(latency.String(), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				network := newTestNetwork(t)
				network.dns.set(0, nil, "10.0.0.2")
				if ip, _, err := network.dial(t, time.Second); ip != "10.0.0.2" {
					t.Fatalf("before the change: got %q, %v; want 10.0.0.2", ip, err)
				}
				network.Isolate("10.0.0.2")
				network.dns.set(latency, nil, "10.0.0.3")
				ip, took, err := network.dial(t, 2*time.Second)
				if ip != "10.0.0.3" || took > latency+5*time.Millisecond {
					t.Errorf("after the change: got %q, %v after %v; want 10.0.0.3 promptly", ip, err, took)
				}
				network.Heal()
				network.dns.set(-1, nil)
				if ip, _, err := network.dial(t, time.Second); ip != "10.0.0.3" {
					t.Errorf("without DNS: got %q, %v; want 10.0.0.3", ip, err)
				}
			})
		})
	}
}

// The lookup finishes after the dial that started it has connected to the cached address.
func TestDial_CachesSlowLookup(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := newTestNetwork(t)
		network.dns.set(0, nil, "10.0.0.2")
		network.resolver.Prefetch("db")
		synctest.Wait()
		network.dns.set(time.Second, nil, "10.0.0.3")
		if ip, _, err := network.dial(t, time.Second); ip != "10.0.0.2" {
			t.Fatalf("during the lookup: got %q, %v; want 10.0.0.2", ip, err)
		}
		time.Sleep(time.Second)
		network.dns.set(-1, nil)
		if addrs, fresh, err := network.resolver.Resolve(t.Context(), "db"); err != nil || fresh || len(addrs) != 1 ||
			addrs[0].String() != "10.0.0.3" {
			t.Errorf("Resolve = %v, %v, %v; want [10.0.0.3], false, nil", addrs, fresh, err)
		}
	})
}

func TestDial_TriesEveryAddress(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := newTestNetwork(t)
		network.Host("10.0.0.4")
		network.dns.set(0, nil, "10.0.0.9", "10.0.0.4", "10.0.0.2") // the first two refuse connections
		if ip, took, err := network.dial(t, time.Second); ip != "10.0.0.2" || took > 10*time.Millisecond {
			t.Errorf("first addresses refuse: got %q, %v after %v; want 10.0.0.2 within 10ms", ip, err, took)
		}
		network.Isolate("10.0.0.4")
		network.dns.set(0, nil, "10.0.0.4", "10.0.0.3")
		if ip, took, err := network.dial(t, time.Second); ip != "10.0.0.3" || took > attemptDelay+10*time.Millisecond {
			t.Errorf("first address drops packets: got %q, %v after %v; want 10.0.0.3 promptly", ip, err, took)
		}
	})
}

// Callers must be able to distinguish a refused connection from a timeout.
func TestDial_PreservesErrorCause(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := newTestNetwork(t)
		network.dns.set(-1, nil)
		var timeout net.Error
		if _, took, err := network.dial(t, time.Second); !errors.As(err, &timeout) || !timeout.Timeout() ||
			took != time.Second {
			t.Errorf("without DNS: got %v after %v, want a timeout after 1s", err, took)
		}
		network.dns.set(0, nil, "10.0.0.9")
		time.Sleep(lookupTimeout) // let the first lookup time out
		if _, _, err := network.dial(t, time.Second); !errors.Is(err, netutil.ErrRefused) {
			t.Errorf("no listener: got %v, want ECONNREFUSED", err)
		}
		network.Isolate("10.0.0.2")
		network.dns.set(0, nil, "10.0.0.2")
		_, took, err := network.dial(t, time.Second)
		if !errors.Is(err, context.DeadlineExceeded) || took != time.Second {
			t.Errorf("dropped packets: got %v after %v, want a timeout after 1s", err, took)
		}
		network.resolver.Close()
		if _, _, err := network.dial(t, time.Second); err == nil {
			t.Error("after Close: got a connection, want an error")
		}
	})
}
