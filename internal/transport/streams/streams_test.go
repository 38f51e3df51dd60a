package streams

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// testMux dispatches streams on a simulated host.
type testMux struct {
	Mux
	host *simnet.Host
}

// startMux runs node "b" until the test finishes. It authorizes only dialers that identify as "a".
func startMux(t *testing.T) *testMux {
	mux := &testMux{host: simnet.New(1).Host("10.0.0.1")}
	l, err := mux.host.Listen("10.0.0.1:1")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	runErr := make(chan error)
	go func() {
		runErr <- mux.Run(ctx, l, "b", func(_ net.Conn, id string) error {
			if id != "a" {
				return errors.New("not a")
			}
			return nil
		})
	}()
	t.Cleanup(func() {
		stop()
		if err := <-runErr; err != nil {
			t.Error(err)
		}
	})
	return mux
}

func (mux *testMux) dial(ctx context.Context, protocol, from, to string) (*Stream, error) {
	conn, err := mux.host.DialContext(ctx, "10.0.0.1:1")
	if err != nil {
		return nil, err
	}
	return Open(ctx, conn, protocol, from, to)
}

func TestHandshake_ReportsRejectionReason(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		mux := startMux(t)
		if _, ok := mux.Listen("x"); !ok {
			t.Fatal("Listen = false, want true")
		}
		for _, c := range []struct{ protocol, from, to, want string }{
			{"y", "a", "b", "does not listen"},
			{"x", "a", "c", "another node"},
			{"x", "c", "b", "another NodeID"},
		} {
			if _, err := mux.dial(t.Context(), c.protocol, c.from, c.to); !errors.Is(err, ErrRejected) ||
				!strings.Contains(err.Error(), c.want) {
				t.Errorf("%+v: got %v, want a rejection with that reason", c, err)
			}
		}
	})
}

// A dialer waits for Accept until its context expires. A late Accept still serves the next dialer.
func TestHandshake_WaitsForAccept(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		mux := startMux(t)
		l, _ := mux.Listen("x")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := mux.dial(ctx, "x", "a", "b"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("without Accept: got %v, want context.DeadlineExceeded", err)
		}
		time.Sleep(time.Second)
		accepted := make(chan string)
		go func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					close(accepted)
					return
				}
				b := make([]byte, 5)
				if _, err := conn.Read(b); err == nil {
					accepted <- conn.(*Stream).NodeID() + " " + string(b)
				}
				_ = conn.Close()
			}
		}()
		s, err := mux.dial(t.Context(), "x", "a", "b")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Write([]byte("hello")); err != nil {
			t.Fatal(err)
		}
		if got := <-accepted; got != "a hello" || s.NodeID() != "b" {
			t.Errorf(`got %q at node %s, want "a hello" at node b`, got, s.NodeID())
		}
		_ = s.Close()
		_ = l.Close()
		<-accepted
		if _, err := mux.dial(t.Context(), "x", "a", "b"); !errors.Is(err, ErrRejected) {
			t.Errorf("after Close: got %v, want a rejection", err)
		}
	})
}
