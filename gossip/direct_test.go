//go:build unix

package gossip

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// tcpPair returns both ends of a connection on loopback.
func tcpPair(t *testing.T) (dialed, accepted *net.TCPConn) {
	t.Helper()
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()
	if dialed, err = net.DialTCP("tcp", nil, listener.Addr().(*net.TCPAddr)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dialed.Close() })
	if accepted, err = listener.AcceptTCP(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = accepted.Close() })
	return dialed, accepted
}

// proxiedPair returns the outer ends of two connections that a proxy joins. With inline, the proxy passes an urgent
// byte on as an ordinary one, which is also what a firewall does when it clears the flag.
func proxiedPair(t *testing.T, inline bool) (dialed, accepted *net.TCPConn) {
	t.Helper()
	var relays sync.WaitGroup
	t.Cleanup(relays.Wait)
	dialed, front := tcpPair(t)
	back, accepted := tcpPair(t)
	for from, to := range map[*net.TCPConn]*net.TCPConn{front: back, back: front} {
		if inline {
			receiveUrgentInline(t, from)
		}
		relays.Go(func() {
			defer func() { _ = to.Close() }()
			for b := make([]byte, 1); ; { // One byte at a time, so that the receiver cannot rely on segments.
				if _, err := from.Read(b); err != nil {
					return
				}
				_, _ = to.Write(b)
			}
		})
	}
	return dialed, accepted
}

func receiveUrgentInline(t *testing.T, conn *net.TCPConn) {
	t.Helper()
	raw, err := conn.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	_ = raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_OOBINLINE, 1) })
	if err != nil {
		t.Fatal(err)
	}
}

// spoofedConn has the addresses that a transparent proxy lets one end see.
type spoofedConn struct {
	*net.TCPConn
	local, remote address
}

func (c spoofedConn) LocalAddr() net.Addr  { return c.local }
func (c spoofedConn) RemoteAddr() net.Addr { return c.remote }

func spoof(dialed, accepted *net.TCPConn) (net.Conn, net.Conn) {
	return spoofedConn{dialed, "a", "b"}, spoofedConn{accepted, "b", "a"}
}

// withoutSocket hides the descriptor of a connection, so that its end behaves like release 0.1.0.
type withoutSocket struct{ net.Conn }

func (withoutSocket) SetLinger(int) error { return nil }

// fixedLinks dials one prepared connection.
type fixedLinks struct {
	Links
	conn net.Conn
}

func (l fixedLinks) Dial(context.Context, string) (net.Conn, error) { return l.conn, nil }

func TestHandshake_FindsWhetherALinkIsDirect(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		connect func(*testing.T) (dialed, accepted net.Conn)
		want    bool
	}{
		{"no proxy", func(t *testing.T) (net.Conn, net.Conn) { return tcpPair(t) }, true},
		{"no proxy, with the addresses of this test", func(t *testing.T) (net.Conn, net.Conn) {
			return spoof(tcpPair(t))
		}, true},
		{"a proxy", func(t *testing.T) (net.Conn, net.Conn) { return proxiedPair(t, false) }, false},
		{"a transparent proxy", func(t *testing.T) (net.Conn, net.Conn) { return spoof(proxiedPair(t, false)) }, false},
		{"a cleared flag", func(t *testing.T) (net.Conn, net.Conn) { return spoof(proxiedPair(t, true)) }, false},
		{"an old dialer", func(t *testing.T) (net.Conn, net.Conn) {
			dialed, accepted := tcpPair(t)
			return withoutSocket{dialed}, accepted
		}, false},
		{"an old listener", func(t *testing.T) (net.Conn, net.Conn) {
			dialed, accepted := tcpPair(t)
			return dialed, withoutSocket{accepted}
		}, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			for conn, remote := range shakeHands(t, tc.connect) {
				if got := remote.isDirect(conn); got != tc.want {
					t.Errorf("the end at %v: isDirect = %v, want %v", conn.LocalAddr(), got, tc.want)
				}
			}
		})
	}
}

// shakeHands opens a link, and returns the hello that each end has received. It checks that the handshake leaves
// nothing to read. It retries, because a handshake can time out on a busy machine.
func shakeHands(t *testing.T, connect func(*testing.T) (dialed, accepted net.Conn)) map[net.Conn]hello {
	t.Helper()
	g, err := newIdleNode(t, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(waitTimeout); time.Now().Before(deadline); {
		dialed, accepted := connect(t)
		g.config.Links = fixedLinks{conn: dialed}
		var request hello
		var acceptErr error
		var accepting sync.WaitGroup
		accepting.Go(func() { request, acceptErr = g.links.acceptHandshake(accepted) })
		_, reply, dialErr := g.links.dial(t.Context(), "", hello{Want: "u"})
		if accepting.Wait(); dialErr != nil || acceptErr != nil {
			t.Logf("the dialer: %v; the listener: %v", dialErr, acceptErr)
			continue
		}
		for from, to := range map[net.Conn]net.Conn{dialed: accepted, accepted: dialed} {
			_, _ = from.Write([]byte{leaveByte})
			b := make([]byte, 1)
			if _, err := to.Read(b); b[0] != leaveByte || err != nil {
				t.Errorf("read %q, %v; want the leave message", b, err)
			}
		}
		return map[net.Conn]hello{dialed: reply, accepted: request}
	}
	t.Fatal("no handshake has succeeded")
	return nil
}
