package netutil_test

import (
	"net"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// fakeSocket records the calls that it receives.
type fakeSocket struct {
	net.Conn
	calls *[]string
}

func (s fakeSocket) SetLinger(int) error { *s.calls = append(*s.calls, "linger"); return nil }
func (s fakeSocket) Close() error        { *s.calls = append(*s.calls, "close socket"); return nil }

// fakeWrapper wraps another connection, as tls.Conn does, and records its own Close.
type fakeWrapper struct {
	net.Conn
	calls *[]string
}

func (w fakeWrapper) NetConn() net.Conn { return w.Conn }
func (w fakeWrapper) Close() error      { *w.calls = append(*w.calls, "close wrapper"); return nil }

func TestReset_ClosesSocketBeforeWrapper(t *testing.T) {
	t.Parallel()
	var calls []string
	conn := fakeWrapper{fakeWrapper{fakeSocket{nil, &calls}, &calls}, &calls}
	netutil.Reset(conn)
	if want := []string{"linger", "close socket", "close wrapper"}; !slices.Equal(calls, want) {
		t.Errorf("calls = %q, want %q", calls, want)
	}
	if _, ok := netutil.Find[fakeSocket](conn); !ok {
		t.Error("Find did not return the innermost connection")
	}
	if _, ok := netutil.Find[*net.TCPConn](conn); ok {
		t.Error("Find returned a type that is not in the chain")
	}
}
