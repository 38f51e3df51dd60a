package streams

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/internal/simnet"
)

// place is a switch on a host of its own.
type place struct {
	Switch
	host *simnet.Host
}

// run has a node's switch run until the test ends; its callers speak for "a" alone.
func run(t *testing.T) *place {
	p := &place{host: simnet.New(1).Host("10.0.0.1")}
	l, err := p.host.Listen("10.0.0.1:1")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() {
		ended <- p.Run(ctx, l, "b", func(_ net.Conn, id string) error {
			if id != "a" {
				return errors.New("not a")
			}
			return nil
		})
	}()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return p
}

func (p *place) dial(ctx context.Context, protocol, from, to string) (*Stream, error) {
	conn, err := p.host.DialContext(ctx, "10.0.0.1:1")
	if err != nil {
		return nil, err
	}
	return Greet(ctx, conn, protocol, from, to)
}

// TestRefusals: who is not taken hears why.
func TestRefusals(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := run(t)
		if _, ok := p.Listen("x"); !ok {
			t.Fatal("somebody listens already")
		}
		for _, c := range []struct{ protocol, from, to, want string }{
			{"y", "a", "b", "does not listen"},
			{"x", "a", "c", "another node"},
			{"x", "c", "b", "another NodeID"},
		} {
			if _, err := p.dial(t.Context(), c.protocol, c.from, c.to); !errors.Is(err, ErrNotTaken) ||
				!strings.Contains(err.Error(), c.want) {
				t.Errorf("%+v: %v", c, err)
			}
		}
	})
}

// TestNobodyAccepts: a dialer waits as long as it likes, and a program that
// accepts too late hears nothing of those who have gone.
func TestNobodyAccepts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := run(t)
		l, _ := p.Listen("x")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := p.dial(ctx, "x", "a", "b"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("nobody accepts: %v, want the end of ctx", err)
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
		s, err := p.dial(t.Context(), "x", "a", "b")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Write([]byte("hello")); err != nil {
			t.Fatal(err)
		}
		if got := <-accepted; got != "a hello" || s.NodeID() != "b" {
			t.Errorf("%q arrived at %s", got, s.NodeID())
		}
		_ = s.Close()
		_ = l.Close()
		<-accepted
		if _, err := p.dial(t.Context(), "x", "a", "b"); !errors.Is(err, ErrNotTaken) {
			t.Errorf("the listener is closed: %v", err)
		}
	})
}
