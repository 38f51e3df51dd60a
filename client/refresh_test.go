package client_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// withVirtualCluster runs f in virtual time against a fake cluster. The nodes a, b and c each have a host
// on a simulated network.
func withVirtualCluster(t *testing.T, f func(t *testing.T, c *fakeCluster, opts []client.Option)) {
	bubble.Test(t, func(t *testing.T) {
		network := simnet.New(1)
		c := newFakeCluster(1, "a")
		for i, ip := range []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"} {
			c.doc.Cluster.Nodes[i].IP = ip + ":80"
			l, err := network.Host(ip).Listen(ip + ":80")
			if err != nil {
				t.Fatal(err)
			}
			server := &http.Server{Handler: c.handler()}
			go func() { _ = server.Serve(l) }() // returns after Close
			t.Cleanup(func() { _ = server.Close() })
		}
		clientHost := network.Host("10.0.0.9")
		f(t, c, []client.Option{client.WithDialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
			return clientHost.DialContext(ctx, addr)
		})})
	})
}

// connectVirtual returns a client that has its routes.
func connectVirtual(t *testing.T, opts []client.Option) *client.Client {
	t.Helper()
	cl, err := client.New([]string{"10.0.0.1:80"}, opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cl.Close() })
	if _, err := cl.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	return cl
}

// Without long polls, the client polls every 30 to 36 seconds. It downloads the topology only when
// the ETag has changed.
func TestPoll_UsesETag(t *testing.T) {
	withVirtualCluster(t, func(t *testing.T, c *fakeCluster, opts []client.Option) {
		cl := connectVirtual(t, append(opts, client.WithoutEvents()))
		time.Sleep(time.Hour)
		if n := c.fetches.Load(); n < 3600/36-1 || n > 3600/30+1 {
			t.Errorf("got %d requests in an hour, want one every 30 to 36 seconds", n)
		}
		if c.downloads.Load() != 1 || c.longPollAttempts.Load() != 0 {
			t.Errorf("got %d downloads and %d long polls, want 1 and 0",
				c.downloads.Load(), c.longPollAttempts.Load())
		}
		c.setPrimaries("b")
		time.Sleep(37 * time.Second) // longer than the poll interval with its jitter
		if cl.Routes().Locate("k").Primary.ID != "b" || c.downloads.Load() != 2 {
			t.Errorf("got primary %s after %d downloads, want b after 2",
				cl.Routes().Locate("k").Primary.ID, c.downloads.Load())
		}
	})
}

func TestLongPoll_BacksOffWhenRejected(t *testing.T) {
	withVirtualCluster(t, func(t *testing.T, c *fakeCluster, opts []client.Option) {
		c.rejectLongPolls = true
		connectVirtual(t, opts)
		time.Sleep(time.Hour)
		if n := c.longPollAttempts.Load(); n < 100 || n > 300 {
			t.Errorf("got %d long polls in an hour, want 100 to 300", n)
		}
		if n := c.fetches.Load(); n > 500 {
			t.Errorf("got %d fetches in an hour, want at most 500", n)
		}
	})
}

// A node that is marked down may be partitioned, and would then never report a change.
func TestLongPoll_AbandonsDownNode(t *testing.T) {
	withVirtualCluster(t, func(t *testing.T, c *fakeCluster, opts []client.Option) {
		cl := connectVirtual(t, opts)
		time.Sleep(time.Second)
		downAddr := c.lastPolledHost.Load().(string)
		c.mu.Lock()
		c.doc.Cluster.Version++ // without waking the long polls
		for i := range c.doc.Cluster.Nodes {
			if n := &c.doc.Cluster.Nodes[i]; n.IP == downAddr {
				n.Status = "down"
			}
		}
		c.mu.Unlock()
		cl.Refresh()
		time.Sleep(time.Second)
		// The client started two long polls, and has replaced the one to the down node.
		if c.longPolls.Load() != 3 || c.lastPolledHost.Load() == downAddr {
			t.Errorf("got %d long polls, the last to %v, want 3 and a node other than %s",
				c.longPolls.Load(), c.lastPolledHost.Load(), downAddr)
		}
		c.setPrimaries("b")
		time.Sleep(100 * time.Millisecond)
		if cl.Routes().Locate("k").Primary.ID != "b" {
			t.Error("the client missed the change of the primary")
		}
	})
}

// A fetch just before a change must not delay the long poll. Consecutive long polls are still
// at least 5 ms apart.
func TestLongPoll_Latency(t *testing.T) {
	withVirtualCluster(t, func(t *testing.T, c *fakeCluster, opts []client.Option) {
		cl := connectVirtual(t, opts)
		time.Sleep(time.Second)
		change := func(to string) time.Duration {
			startTime := time.Now()
			c.setPrimaries(to)
			if _, err := cl.WaitVersion(t.Context(), cl.Routes().Version+1); err != nil {
				t.Fatal(err)
			}
			return time.Since(startTime)
		}
		fetches := c.fetches.Load()
		cl.Refresh()
		time.Sleep(2 * time.Millisecond) // a dial and a request take three trips of at most 0.4 ms
		if c.fetches.Load() != fetches+1 {
			t.Fatalf("got %d fetches before the change, want 1", c.fetches.Load()-fetches)
		}
		if took := change("b"); took > 3*time.Millisecond {
			t.Errorf("the first change took %v, want at most 3ms", took)
		}
		if took := change("c"); took < 5*time.Millisecond || took > 8*time.Millisecond {
			t.Errorf("the second change took %v, want 5ms to 8ms", took)
		}
	})
}

// A failed attempt suggests that the routes are stale, so the client fetches them before the next poll.
func TestTransport_FailureRefreshesRoutes(t *testing.T) {
	withVirtualCluster(t, func(t *testing.T, c *fakeCluster, opts []client.Option) {
		cl := connectVirtual(t, append(opts, client.WithoutEvents(), client.WithService("missing")))
		c.setPrimaries("b")
		start := time.Now()
		_, err := send(t.Context(), cl, "GET", "/?key=k", nil)
		if !errors.Is(err, client.ErrUnavailable) || !strings.Contains(err.Error(), `b has no service "missing"`) ||
			time.Since(start) != 10*time.Second {
			t.Errorf("got %v after %v, want ErrUnavailable from b after 10s", err, time.Since(start))
		}
	})
}

func TestAuthToken_SentWithEveryFetch(t *testing.T) {
	withVirtualCluster(t, func(t *testing.T, c *fakeCluster, opts []client.Option) {
		c.token = "secret"
		cl := connectVirtual(t, append(opts, client.WithAuthToken("secret"), client.WithInsecureToken()))
		c.setPrimaries("b")
		time.Sleep(39 * time.Second) // longer than the poll interval with its jitter
		if c.longPolls.Load() == 0 || c.fetches.Load() < 2 || cl.Routes().Locate("k").Primary.ID != "b" {
			t.Errorf("got %d long polls and %d fetches, want at least 1 and 2, and primary b",
				c.longPolls.Load(), c.fetches.Load())
		}
		other, err := client.New([]string{"10.0.0.1:80"}, opts...)
		if err != nil {
			t.Fatal(err)
		}
		defer other.Close()
		startTime := time.Now()
		if _, err := other.Ready(t.Context()); !errors.Is(err, client.ErrNoRoutes) ||
			!strings.Contains(err.Error(), "WithAuthToken") || time.Since(startTime) > time.Second {
			t.Errorf("without the token: got %v after %v, want ErrNoRoutes within 1s", err, time.Since(startTime))
		}
	})
}

// Retrying cannot fix an unknown hash, so a request must fail although its context has no deadline.
func TestTransport_FailsImmediatelyOnUnknownHash(t *testing.T) {
	withVirtualCluster(t, func(t *testing.T, c *fakeCluster, opts []client.Option) {
		c.doc.HashConfig.Algorithm = "crc32"
		cl, err := client.New([]string{"10.0.0.1:80"}, opts...)
		if err != nil {
			t.Fatal(err)
		}
		defer cl.Close()
		_, err = send(t.Context(), cl, "GET", "/?key=k", nil)
		if !errors.Is(err, client.ErrIncompatible) || !strings.Contains(err.Error(), `"crc32"`) {
			t.Errorf("got %v, want ErrIncompatible with the name of the hash", err)
		}
	})
}

func TestReady_ErrorNamesUnreachableSeed(t *testing.T) {
	withVirtualCluster(t, func(t *testing.T, _ *fakeCluster, opts []client.Option) {
		cl, err := client.New([]string{"10.0.0.1:81"}, opts...)
		if err != nil {
			t.Fatal(err)
		}
		defer cl.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err = cl.Ready(ctx)
		if !errors.Is(err, client.ErrNoRoutes) || !errors.Is(err, context.DeadlineExceeded) ||
			!strings.Contains(err.Error(), "10.0.0.1:81: ") {
			t.Errorf("got %v, want ErrNoRoutes with the deadline and the address", err)
		}
	})
}
