package pool

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const near, far = "10.0.0.1", "10.0.0.2"

// pair is a pool on the host near, and the node that it calls on the host far.
type pair struct {
	*Pool
	t       *testing.T
	network *simnet.Network
	data    net.Listener
	status  atomic.Uint32
	dials   atomic.Int64
}

type namedConn struct{ net.Conn }

func (namedConn) NodeID() string { return near }

func newPair(t *testing.T) *pair {
	p := &pair{t: t, network: simnet.New(1)}
	p.status.Store(uint32(Active))
	group := wakeup.NewTaskGroup(net.ErrClosed)
	t.Cleanup(group.Close)
	t.Cleanup(p.network.Heal)
	addresses := map[string]string{HeartbeatProtocol: far + ":1", "data": far + ":2"}
	listen := func(protocol string) net.Listener {
		l, err := p.network.Host(far).Listen(addresses[protocol])
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
		return netutil.WrapListener(l, func(c net.Conn) net.Conn { return namedConn{c} })
	}
	callers, heartbeats := NewCallers(group), listen(HeartbeatProtocol)
	group.Go(func() { callers.ServeHeartbeats(heartbeats) })
	p.data = callers.Supervise(listen("data"))
	p.Pool = New(Config{
		Lookup: func(string) Listing { return Listing{Status: Status(p.status.Load())} },
		Dial: func(ctx context.Context, _, protocol string) (net.Conn, error) {
			p.dials.Add(1)
			return p.network.Host(near).DialContext(ctx, addresses[protocol])
		},
		Tasks: group,
		Heartbeats: &HeartbeatConfig{
			Logger: slog.New(slog.DiscardHandler), HasLease: func() bool { return true }, OnReconnect: func() {},
		},
	})
	return p
}

func (p *pair) list(status Status) {
	p.status.Store(uint32(status))
	p.Review()
}

func (p *pair) connect() (dialed, accepted net.Conn) {
	p.t.Helper()
	dialed, err := p.Dial(p.t.Context(), far, "data")
	if err != nil {
		p.t.Fatal(err)
	}
	if accepted, err = p.data.Accept(); err != nil {
		p.t.Fatal(err)
	}
	return dialed, accepted
}

// wantGone reads from a connection without data, and checks when that fails.
func wantGone(t *testing.T, conn net.Conn, since time.Time, earliest, latest time.Duration) {
	t.Helper()
	_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
	_, err := conn.Read(make([]byte, 1))
	if took := time.Since(since); !errors.Is(err, ErrGone) || took < earliest || took > latest {
		t.Errorf("got %v after %v, want ErrGone after %v to %v", err, took, earliest, latest)
	}
}

func TestPool_EndsConnectionsOverACutLinkAndRecovers(t *testing.T) {
	for name, cuts := range map[string][][2]string{
		"both ways": {{near, far}, {far, near}}, "outward": {{near, far}}, "inward": {{far, near}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				p := newPair(t)
				dialed, accepted := p.connect()
				time.Sleep(time.Minute)
				for _, cut := range cuts {
					p.network.Cut(cut[0], cut[1])
				}
				started := time.Now()
				wantGone(t, dialed, started, 2*time.Second, 3*time.Second)
				if name != "inward" { // There the close arrives.
					wantGone(t, accepted, started, 3*time.Second, 4500*time.Millisecond)
				}
				_ = dialed.Close()

				time.Sleep(time.Minute)
				started = time.Now()
				if _, err := p.Dial(t.Context(), far, "data"); !errors.Is(err, ErrGone) || time.Since(started) > 0 {
					t.Errorf("Dial: got %v after %v, want ErrGone and no wait", err, time.Since(started))
				}
				if got := p.Disconnected(); !slices.Equal(got, []string{far}) {
					t.Errorf("Disconnected: got %v during the cut", got)
				}

				p.network.Heal()
				time.Sleep(tick + 10*time.Millisecond)
				p.connect()
				if got := p.Disconnected(); len(got) > 0 {
					t.Errorf("Disconnected: got %v after the cut", got)
				}
			})
		})
	}
}

func TestPool_KeepsTheConnectionsOfALivePeer(t *testing.T) {
	for name, event := range map[string]func(*pair){
		"slow reader":   func(*pair) {},
		"graceful stop": func(p *pair) { p.list(Departed) },
		"distant node":  func(p *pair) { p.network.SetDelay(time.Second, 0) },
		"short cut": func(p *pair) {
			p.network.Isolate(far)
			time.Sleep(2 * time.Second)
			p.network.Heal()
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				p := newPair(t)
				dialed, accepted := p.connect()
				const size = 1 << 20 // It exceeds the window, so the writer blocks.
				go func() {
					_, _ = accepted.Write(make([]byte, size))
					_ = accepted.Close()
				}()
				time.Sleep(time.Second)
				event(p)
				time.Sleep(10 * time.Minute)
				if n, err := io.Copy(io.Discard, dialed); n != size || err != nil {
					t.Errorf("got %d of %d bytes, and the error %v", n, size, err)
				}
				if _, err := dialed.Write(nil); errors.Is(err, ErrGone) {
					t.Error("the peer counts as gone")
				}
			})
		})
	}
}

func TestPool_FollowsTheTopology(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := newPair(t)
		dialed, _ := p.connect()
		p.list(Failed)
		wantGone(t, dialed, time.Now(), 0, drainTimeout)
		if _, err := p.Dial(t.Context(), far, "data"); !errors.Is(err, ErrGone) {
			t.Errorf("Dial of a failed node: got %v, want ErrGone", err)
		}

		p.list(Active)
		dialed, _ = p.connect()
		time.Sleep(time.Second)
		p.list(Departed)
		p.network.Isolate(far)
		wantGone(t, dialed, time.Now(), 2*time.Second, 3*time.Second)
	})
}

func TestPool_DeliversWhatAStoppedPeerHasSent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := newPair(t)
		dialed, accepted := p.connect()
		_, _ = accepted.Write([]byte("the end"))
		p.list(Departed)
		p.network.Host(far).Crash()
		time.Sleep(time.Minute)
		if got, err := io.ReadAll(dialed); string(got) != "the end" || err != nil {
			t.Errorf("got %q, %v", got, err)
		}
	})
}

func TestPool_SupervisesOnlyPeersInUse(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := newPair(t)
		sentInAMinute := func() int {
			before := p.network.SentTo(far)
			time.Sleep(time.Minute)
			return p.network.SentTo(far) - before
		}
		first, _ := p.connect()
		second, _ := p.connect()
		if sent := sentInAMinute(); sent < 119 || sent > 121 {
			t.Errorf("two connections cost %d bytes in a minute, want one heartbeat with 120", sent)
		}
		_, _ = first.Close(), second.Close()
		time.Sleep(idleTicks * tick)
		if sent := sentInAMinute(); sent != 0 {
			t.Errorf("an unused peer costs %d bytes in a minute", sent)
		}
	})
}
