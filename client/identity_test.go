package client_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// The addresses of node-2, and that of a server that is no node.
const (
	secondAPI     = "10.0.0.2:8080"
	secondService = "10.0.0.2:80"
	impostorIP    = "10.0.8.1"
	impostorAddr  = impostorIP + ":80"
)

// tappedClient is a client whose connections a test observes and diverts.
type tappedClient struct {
	*client.Client
	site *site
	// successor, unless it is "", gets the new connections to node-2. delay slows those connections down.
	successor atomic.Value
	delay     atomic.Int64

	checks  atomic.Int64 // of node-2
	tunnels atomic.Int64
	leaks   atomic.Int64 // tokens that were sent to the successor
}

// tap returns a client without long polls, so it notices only what the test lets it notice.
func (s *site) tap(seed string) *tappedClient {
	c := &tappedClient{site: s}
	c.successor.Store("")
	var err error
	c.Client, err = client.New([]string{seed}, client.WithDialer(c.dial), client.WithService("web"),
		client.WithAuthToken(siteToken), client.WithInsecureToken(),
		client.WithoutEvents(), client.WithPollInterval(time.Hour))
	s.must(err)
	s.t.Cleanup(func() { _ = c.Close() })
	_, err = c.Ready(s.t.Context())
	s.must(err)
	return c
}

func (c *tappedClient) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	isSecond := addr == secondAPI || addr == secondService
	successor := c.successor.Load().(string)
	if isSecond && !wakeup.Sleep(ctx, time.Duration(c.delay.Load())) {
		return nil, ctx.Err()
	}
	if isSecond && successor != "" {
		addr = successor
	}
	conn, err := c.site.network.Host(siteClient).DialContext(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &tappedConn{Conn: conn, onWrite: func(request []byte) {
		if isSecond && bytes.HasPrefix(request, []byte("GET /identity")) {
			c.checks.Add(1)
		}
		if bytes.HasPrefix(request, []byte("POST /forward")) {
			c.tunnels.Add(1)
		}
		if addr == successor && bytes.Contains(request, []byte(siteToken)) {
			c.leaks.Add(1)
		}
	}}, nil
}

type tappedConn struct {
	net.Conn
	onWrite func([]byte)
}

func (c *tappedConn) Write(b []byte) (int, error) {
	c.onWrite(b)
	return c.Conn.Write(b)
}

// CloseWrite has an error that a test can recognize.
func (*tappedConn) CloseWrite() error { return io.ErrShortWrite }

// wantService checks that a request on a new connection reaches the service of node-2.
func (c *tappedClient) wantService(t *testing.T) {
	t.Helper()
	request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+secondService, nil)
	request.Close = true
	response, err := c.HTTP().Do(request)
	if err != nil {
		t.Error(err)
		return
	}
	defer func() { _ = response.Body.Close() }()
	if name, err := io.ReadAll(response.Body); string(name) != "node-2" {
		t.Errorf("a request reached %q, %v, want node-2", name, err)
	}
}

// refreshOften makes the client fetch its routes so often that it asks every node.
func (c *tappedClient) refreshOften() {
	for range 30 {
		c.Refresh()
		time.Sleep(20 * time.Millisecond)
	}
}

func askForToken(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("WWW-Authenticate", `Bearer realm="shop"`)
	w.WriteHeader(http.StatusUnauthorized)
}

func TestIdentity_WorkingAddressNeedsOneCheckAndNoTunnel(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		c := s.tap("10.0.0.1:8080")
		for _, delay := range []time.Duration{0, 800 * time.Millisecond} {
			c.delay.Store(int64(delay))
			var requests sync.WaitGroup
			for range 20 {
				requests.Go(func() { c.wantService(t) })
			}
			requests.Wait()
		}
		stream, err := c.DialStream(t.Context(), "node-2", "name")
		s.must(err)
		_ = stream.Close()
		if c.checks.Load() != 1 || c.tunnels.Load() != 0 {
			t.Errorf("got %d checks and %d requests for tunnels, want 1 and 0", c.checks.Load(), c.tunnels.Load())
		}
	})
}

func TestIdentity_CheckOutlastsTheDialThatStartedIt(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		c := s.tap("10.0.0.1:8080")
		c.delay.Store(int64(100 * time.Millisecond))
		ctx, cancel := context.WithTimeout(t.Context(), 90*time.Millisecond)
		defer cancel()
		if _, err := c.DialContext(ctx, "tcp", secondService); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v, want a timeout", err)
		}
		start := time.Now()
		c.wantService(t)
		if took := time.Since(start); took > 150*time.Millisecond {
			t.Errorf("the next request took %v, want the rest of the check and one dial", took)
		}
	})
}

func TestIdentity_FailureRepeatsTheCheck(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		s.serve(impostorIP, askForToken)
		s.network.Cut(siteClient, "10.0.8.2")
		for what, fail := range map[string]func(*tappedClient){
			"a refused dial": func(c *tappedClient) {
				c.successor.Store(refused)
				c.wantService(t)
			},
			"a dial that hangs": func(c *tappedClient) {
				c.successor.Store("10.0.8.2:80")
				c.wantService(t)
			},
			"a connection that the node has closed": func(c *tappedClient) {
				_, err := streamName(t.Context(), c.Client, "node-2")
				s.must(err)
			},
			"a failed fetch": func(c *tappedClient) {
				c.successor.Store(impostorAddr)
				c.refreshOften()
			},
		} {
			t.Log(what)
			c := s.tap("10.0.0.1:8080")
			c.wantService(t)
			fail(c)
			c.successor.Store(impostorAddr)
			c.wantService(t)
		}
	})
}

// An impostor takes over a checked address, and the client has seen no sign of that.
func TestIdentity_ImpostorGetsNoToken(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(func(o *clusterkit.Options) { o.Security.AuthReads = true })
		s.serve(impostorIP, askForToken)
		s.loneToken = "the-token-of-another-cluster"
		s.cluster.Restart(loneNode)
		openStream := func(c *tappedClient) {
			if name, err := streamName(t.Context(), c.Client, "node-2"); name != "node-2" {
				t.Errorf("a stream reached %q, %v, want node-2 through a tunnel", name, err)
			}
		}
		uses := map[string]func(*tappedClient){"a stream": openStream, "a fetch": (*tappedClient).refreshOften}
		for _, successor := range []string{impostorAddr, loneAddr} {
			for what, use := range uses {
				c := s.tap("10.0.0.1:8080")
				c.wantService(t)
				c.successor.Store(successor)
				use(c)
				if n := c.leaks.Load(); n > 0 {
					t.Errorf("%s has sent %d tokens to %s", what, n, successor)
				}
			}
		}
	})
}

func TestIdentity_ImpostorAtASeedGetsNoToken(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		s.serve(impostorIP, askForToken)
		c := s.tap(secondAPI)
		c.successor.Store(impostorAddr)
		s.cluster.Kill(0, 1)
		c.refreshOften()
		if _, err := streamName(t.Context(), c.Client, "node-2"); err == nil || errors.Is(err, client.ErrDenied) {
			t.Errorf("got %v, want a temporary error", err)
		}
		if n := c.leaks.Load(); n > 0 {
			t.Errorf("the impostor got %d tokens", n)
		}
	})
}

// The client has no connection to the node, and misses the versions in which the node is down.
func TestIdentity_RestartRepeatsTheCheck(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		c := s.tap("10.0.0.1:8080")
		c.wantService(t)
		s.cluster.Kill(1)
		s.cluster.Restart(1)
		s.cluster.WaitHealthy()
		c.refreshOften()
		conn, err := c.DialContext(t.Context(), "tcp", secondAPI)
		s.must(err)
		_ = conn.Close()
		if n := c.checks.Load(); n != 2 {
			t.Errorf("got %d checks for two processes", n)
		}
	})
}

func TestIdentity_DownNodeIsCheckedForEachConnection(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		s.cluster.Restart(loneNode + 1) // A third member keeps the quorum.
		s.cluster.WaitHealthy()
		c := s.tap("10.0.0.1:8080")
		c.wantService(t)
		s.cluster.Partition(1)
		for i := 0; i < 30 && c.Routes().Node("node-2").Active; i++ {
			c.refreshOften()
		}
		before := c.checks.Load()
		c.wantService(t)
		c.wantService(t)
		if n := c.checks.Load() - before; n != 2 {
			t.Errorf("got %d checks for two connections to %+v", n, c.Routes().Node("node-2"))
		}
		s.cluster.Heal()
	})
}

func TestDialContext_DirectConnectionCanBeHalfClosed(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		conn, err := s.tap("10.0.0.1:8080").DialContext(t.Context(), "tcp", secondService)
		s.must(err)
		defer func() { _ = conn.Close() }()
		if half, ok := conn.(interface{ CloseWrite() error }); !ok || !errors.Is(half.CloseWrite(), io.ErrShortWrite) {
			t.Errorf("%T does not pass CloseWrite on", conn)
		}
	})
}

func TestIdentity_IsCheckedAgainAfterAnotherNodeHasAnswered(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		var isSwapped atomic.Bool
		c := s.connect(func(addr string) string {
			if isSwapped.Load() && addr == "10.0.0.2:8080" {
				return "10.0.0.1:8080"
			}
			return addr
		}, client.WithAuthToken(siteToken), client.WithInsecureToken())
		conn, err := c.DialContext(t.Context(), "tcp", "10.0.0.2:80")
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.Close()
		isSwapped.Store(true)
		_, _ = streamName(t.Context(), c, "node-2") // This attempt reveals the swap.
		if _, err := streamName(t.Context(), c, "node-2"); err != nil {
			t.Errorf("the second attempt did not use a tunnel: %v", err)
		}
	})
}
