package http

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/transport/connlimit"
)

// This file tests the server's defenses against abusive clients.

// listen serves h on loopback with the production timeouts and limits, and returns the address.
func listen(t *testing.T, h http.Handler, logger *slog.Logger) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := NewServer(h, logger)
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	var served sync.WaitGroup
	served.Go(func() { _ = s.Serve(Listener(l, logger)) })
	t.Cleanup(func() { _ = s.Close(); served.Wait() })
	return l.Addr().String()
}

func dial(t *testing.T, addr string) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// statusLine sends a raw request and returns the first line of the response.
func statusLine(t *testing.T, addr, raw string) string {
	t.Helper()
	c := dial(t, addr)
	_ = c.SetDeadline(time.Now().Add(20 * time.Second))
	_, _ = io.WriteString(c, raw)
	line, _ := bufio.NewReader(c).ReadString('\n')
	return strings.TrimSpace(line)
}

// TestServer_ClosesSlowAndIdleConnections covers clients that stall at each stage of a request.
func TestServer_ClosesSlowAndIdleConnections(t *testing.T) {
	for name, tc := range map[string]struct {
		send   string
		within time.Duration // ReadHeaderTimeout, ReadTimeout or IdleTimeout
	}{
		"silent":              {"", 30 * time.Second},
		"half of the headers": {"GET /health HTTP/1.1\r\nHost: localhost\r\nX-Slow: ", 30 * time.Second},
		"half of the body": {
			"POST /rebalance/pause HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: " +
				"50\r\n\r\n{", 10 * time.Second,
		},
		"idle afterwards": {"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n", 60 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				h := newHandlerWithAccess(&recordingOperator{}, Access{AllowAnyone: true})
				p := servePipes(t, h)
				serverConn, clientConn := net.Pipe()
				defer func() { _ = clientConn.Close() }()
				p.conns <- serverConn
				go func() { _, _ = io.WriteString(clientConn, tc.send) }()
				began := time.Now()
				if _, err := io.Copy(io.Discard, clientConn); err != nil {
					t.Error(err)
				}
				// The server may send an error response for a truncated body before it closes the connection.
				if took := time.Since(began); took > tc.within+time.Second {
					t.Errorf("connection stayed open for %s, want at most %s", took, tc.within)
				}
			})
		})
	}
}

// TestLongPoll_OutlivesServerTimeouts waits for the maximum duration, which exceeds WriteTimeout.
func TestLongPoll_OutlivesServerTimeouts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFakeNode()
		p := servePipes(t, newTestHandler(f))
		serverConn, clientConn := net.Pipe()
		defer func() { _ = clientConn.Close() }()
		p.conns <- serverConn
		began := time.Now()
		go func() {
			_, _ = fmt.Fprintf(clientConn, "GET /cluster?version=%d&wait=60s HTTP/1.1\r\nHost: localhost\r\n\r\n",
				f.Topology().Version)
		}()
		line, err := bufio.NewReader(clientConn).ReadString('\n')
		if err != nil || !strings.Contains(line, "304") || time.Since(began) != time.Minute {
			t.Errorf("after %s: got %q, %v; want 304 after 1m", time.Since(began), line, err)
		}
	})
}

// TestListener_ServesNewClientsAtLimit checks that a full listener evicts its longest-idle connection
// to serve a new client.
func TestListener_ServesNewClientsAtLimit(t *testing.T) {
	t.Parallel()
	addr := listen(t, newTestHandler(newFakeNode()), nil)
	first := dial(t, addr)
	for range maxConns {
		dial(t, addr)
	}
	for _, path := range []string{"/health", "/ready", "/metrics", "/cluster"} {
		line := statusLine(t, addr, "GET "+path+" HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
		if !strings.Contains(line, "200") {
			t.Errorf("%s with %d idle connections: got %q, want 200", path, maxConns+1, line)
		}
	}
	_ = first.SetReadDeadline(time.Now().Add(5 * time.Second)) // well below the 30 s ReadHeaderTimeout
	if _, err := first.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the longest-idle connection is still open: %v", err)
	}
}

// TestThrottle_ExemptsProbesAndOperators checks that health probes and authenticated requests succeed
// when every rate limiter is exhausted.
func TestThrottle_ExemptsProbesAndOperators(t *testing.T) {
	t.Parallel()
	h := newHandlerWithAccess(&recordingOperator{}, Access{Authorize: BearerTokens(testToken), ProtectReads: true})
	h.limiters = rateLimiters{
		requests: exhaustedLimiter(), downloads: exhaustedLimiter(),
		scrapes: exhaustedLimiter(), probes: exhaustedLimiter(),
	}
	addr := listen(t, h, nil)
	const auth = "Authorization: Bearer " + testToken + "\r\n"
	for _, c := range []struct{ request, header, want string }{
		{"GET /health", "", "200"}, {"HEAD /ready", "", "200"}, {"GET /metrics", auth, "200"},
		{"GET /cluster", auth, "200"},
		{"GET /partitions", auth, "200"}, {"POST /rebalance", auth, "200"}, {"GET /ui", "", "503"},
	} {
		line := statusLine(t, addr, c.request+" HTTP/1.1\r\nHost: localhost\r\n"+c.header+"\r\n")
		if !strings.Contains(line, c.want) {
			t.Errorf("%s: %q, want %s", c.request, line, c.want)
		}
	}
}

func TestThrottle_ChargesOnlyForTheBodyOfATopology(t *testing.T) {
	t.Parallel()
	h := newTestHandler(newFakeNode())
	elements := len(h.node.Topology().Nodes) + len(h.node.Topology().Partitions)
	h.limiters.requests = exhaustedLimiter()
	h.limiters.downloads = rate.NewLimiter(rate.Every(time.Hour), 2*elements)
	addr := listen(t, h, nil)
	for i, c := range []struct{ query, header, want string }{
		{"", "", "200"}, {"", "", "200"}, {"", "", "503"},
		{"", "If-None-Match: *\r\n", "304"}, {"?version=99&wait=1ms", "", "304"},
	} {
		line := statusLine(t, addr, "GET /cluster"+c.query+" HTTP/1.1\r\nHost: localhost\r\n"+c.header+"\r\n")
		if !strings.Contains(line, c.want) {
			t.Errorf("request %d: %q, want %s", i, line, c.want)
		}
	}
}

// TestListener_ServesNewStreamsAtLimit fills the listener with event streams and long polls.
func TestListener_ServesNewStreamsAtLimit(t *testing.T) {
	t.Parallel()
	h := newHandlerWithAccess(&recordingOperator{}, Access{Authorize: BearerTokens(testToken)})
	h.limiters.requests.SetLimit(rate.Inf)
	addr := listen(t, h, nil)
	const events = "GET /events HTTP/1.1\r\nHost: localhost\r\n"
	const poll = "GET /cluster?version=4&wait=1ms HTTP/1.1\r\nHost: localhost\r\n"
	for range max(maxStreams, maxPolls) + 1 {
		_, _ = io.WriteString(dial(t, addr), events+"\r\n")
		// Ignore write errors: the server may already have evicted the connection.
		_, _ = io.WriteString(dial(t, addr), "GET /cluster?version=99&wait=60s HTTP/1.1\r\nHost: localhost\r\n\r\n")
	}
	for _, header := range []string{"", "Authorization: Bearer " + testToken + "\r\n"} {
		for _, c := range []struct{ request, want string }{{events, "200"}, {poll, "304"}} {
			if line := statusLine(t, addr, c.request+header+"\r\n"); !strings.Contains(line, c.want) {
				t.Errorf("%q %q: %q, want %s", c.request, header, line, c.want)
			}
		}
	}
}

// exhaustedLimiter returns a limiter that has no token for the next hour.
func exhaustedLimiter() *rate.Limiter {
	limiter := rate.NewLimiter(rate.Every(time.Hour), 1)
	limiter.Allow()
	return limiter
}

func TestThrottle_LimitsUnauthenticatedClients(t *testing.T) {
	const requests = 1200
	request := func(path string) func(*Handler, *http.Request) error {
		return func(h *Handler, r *http.Request) error { return h.throttle(r, Endpoint{Path: path}) }
	}
	largeList := func(h *Handler, r *http.Request) error { return h.throttleElements(r, 10*elementsPerToken) }
	for name, tc := range map[string]struct {
		throttle func(*Handler, *http.Request) error
		want     time.Duration
	}{
		"simple requests": {request("/settings"), (requests - requestBurst) * time.Second / requestRate},
		"scrapes":         {request("/metrics"), (requests - scrapeRate) * time.Second / scrapeRate},
		"large lists":     {largeList, (10*requests - requestBurst) * time.Second / requestRate},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				h := newTestHandler(newFakeNode())
				ctx := context.WithValue(t.Context(), connInfoKey{}, connInfo{limit: new(connlimit.Conn)})
				r := new(http.Request).WithContext(ctx)
				start := time.Now()
				for range requests {
					if err := tc.throttle(h, r); err != nil {
						t.Fatal(err)
					}
				}
				if took := time.Since(start); (took - tc.want).Abs() > time.Millisecond {
					t.Errorf("%d requests took %v, want %v", requests, took, tc.want)
				}
			})
		})
	}
}

// A burst gets the stored tokens and those of the next 10 s.
func TestThrottle_AdmitsTheDocumentedBurst(t *testing.T) {
	for path, tc := range map[string]struct {
		requests, rejected int64
		took               time.Duration
	}{
		"/settings": {400 + 80*10 + 1, 1, 10 * time.Second},
		"/metrics":  {20 + 20*10 + 1, 1, 10 * time.Second},
		"/health":   {1300, 0, 100 * time.Millisecond},
		"/ready":    {1300, 0, 100 * time.Millisecond},
	} {
		bubble.Test(t, func(t *testing.T) {
			h := newTestHandler(newFakeNode())
			ctx := context.WithValue(t.Context(), connInfoKey{}, connInfo{limit: new(connlimit.Conn)})
			r := new(http.Request).WithContext(ctx)
			start := time.Now()
			var rejected atomic.Int64
			var requests sync.WaitGroup
			for range tc.requests {
				requests.Go(func() {
					// The last token arrives exactly at the deadline, so only immediate rejections count.
					if err := h.throttle(r, Endpoint{Path: path}); err != nil && time.Since(start) == 0 {
						rejected.Add(1)
					}
				})
			}
			requests.Wait()
			if took := time.Since(start); rejected.Load() != tc.rejected || took != tc.took {
				t.Errorf("%s: got %d rejections in %v, want %d in %v",
					path, rejected.Load(), took, tc.rejected, tc.took)
			}
		})
	}
}

func TestServer_WaitsThirtySecondsForAReader(t *testing.T) {
	for pause, served := range map[time.Duration]bool{29 * time.Second: true, 31 * time.Second: false} {
		bubble.Test(t, func(t *testing.T) {
			p := servePipes(t, newTestHandler(newFakeNode()))
			serverConn, clientConn := net.Pipe()
			defer func() { _ = clientConn.Close() }()
			p.conns <- serverConn
			_, _ = io.WriteString(clientConn, "GET /cluster HTTP/1.1\r\nHost: localhost\r\n\r\n")
			time.Sleep(pause)
			_, err := clientConn.Read(make([]byte, 1))
			if (err == nil) != served {
				t.Errorf("after %v: got %v, want a response: %t", pause, err, served)
			}
		})
	}
}

// stubSocket records what a server does to a connection.
type stubSocket struct {
	net.Conn
	sendBuffer int
	closed     bool
}

func (s *stubSocket) SetWriteBuffer(bytes int) error {
	s.sendBuffer = bytes
	return nil
}

func (s *stubSocket) Close() error {
	s.closed = true
	return nil
}

// stubListener always has another connection.
type stubListener struct {
	net.Listener
	accepted []*stubSocket
}

func (l *stubListener) Accept() (net.Conn, error) {
	conn, _ := net.Pipe()
	socket := &stubSocket{Conn: conn}
	l.accepted = append(l.accepted, socket)
	return socket, nil
}

func TestListener_HasTheDocumentedLimits(t *testing.T) {
	t.Parallel()
	stub := &stubListener{}
	var log bytes.Buffer
	l := Listener(stub, slog.New(slog.NewTextHandler(&log, nil)))
	for count := 1; count <= 2049; count++ {
		conn, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		ConnContext(t.Context(), conn)
		evicted := slices.ContainsFunc(stub.accepted, func(s *stubSocket) bool { return s.closed })
		if strings.Contains(log.String(), "ulimit") {
			t.Skip("the limit on open files lowers the limit on connections")
		}
		if evicted != (count > 2048) {
			t.Fatalf("with %d connections: got evicted: %t", count, evicted)
		}
	}
	if got := stub.accepted[0].sendBuffer; got != 128<<10 {
		t.Errorf("the send buffer has %d bytes, want 128 KiB", got)
	}
}

func TestThrottle_ServesScrapesDuringRequestFlood(t *testing.T) {
	t.Parallel()
	h := newTestHandler(newFakeNode())
	h.limiters.requests = exhaustedLimiter()
	addr := listen(t, h, nil)
	for path, want := range map[string]string{"/metrics": "200", "/cluster": "200", "/settings": "503"} {
		line := statusLine(t, addr, "GET "+path+" HTTP/1.1\r\nHost: localhost\r\n\r\n")
		if !strings.Contains(line, want) {
			t.Errorf("%s: %q, want %s", path, line, want)
		}
	}
}

// TestServer_RejectsHugeAndMalformedRequests writes raw bytes, because http.Client would not send
// these requests.
func TestServer_RejectsHugeAndMalformedRequests(t *testing.T) {
	t.Parallel()
	o := &recordingOperator{}
	addr := listen(t, newHandlerWithAccess(o, Access{OwnerToken: func() string { return testToken }}), nil)
	// headers ends the request line and adds the Host and Authorization headers.
	const headers = " HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer " + testToken + "\r\n"
	for name, tc := range map[string]struct{ send, want string }{
		"Content-Length of 64 MiB": {
			"POST /rebalance/pause" + headers + "Content-Type: application/json\r\nContent-Length: 67108864\r\n\r\n" +
				strings.Repeat("x", 128<<10), "413",
		},
		"unterminated chunked body": {
			"POST /rebalance/pause" + headers + "Content-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n" +
				strings.Repeat("4000\r\n"+strings.Repeat(" ", 0x4000)+"\r\n", 8), "413",
		},
		"GET with a huge body": {"GET /cluster" + headers + "Content-Length: 67108864\r\n\r\n", "413"},
		"a huge header":        {"GET /health" + headers + "X: " + strings.Repeat("x", 64<<10) + "\r\n\r\n", "431"},
		"many headers":         {"GET /health" + headers + strings.Repeat("X: x\r\n", 10_000) + "\r\n", "431"},
		"a huge path":          {"GET /" + strings.Repeat("x", 15<<10) + headers + "\r\n", "414"},
		"JSON array instead of an object": {
			"POST /rebalance/plan" + headers + "Content-Type: application/json\r\nContent-Length: 2\r\n\r\n[]", "400",
		},
		"no host":                  {"GET /health HTTP/1.1\r\n\r\n", "400"},
		"a line break in a header": {"GET /health" + headers + "X: a\rb\r\n\r\n", "400"},
		"no HTTP":                  {"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\r\n\r\n", "400"},
		"a path above the root":    {"GET /../../etc/passwd" + headers + "\r\n", "404"},
		"a path with a NUL byte":   {"GET /nodes/a%00b" + headers + "\r\n", "404"},
		"CONNECT":                  {"CONNECT 10.0.0.1:80" + headers + "\r\n", "405"},
		"an absolute address":      {"GET http://10.0.0.1/cluster" + headers + "\r\n", "200"}, // not proxied
		"an upgrade to HTTP/2":     {"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "40"},
		"a token in the query only": {
			"POST /rebalance?token=" + testToken + " HTTP/1.1\r\nHost: localhost\r\nX-Forwarded-For: 127.0.0.1\r\n\r\n",
			"403",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			began := time.Now()
			if line := statusLine(t, addr, tc.send); !strings.Contains(line, " "+tc.want) {
				t.Errorf("got %q, want %s", line, tc.want)
			}
			if took := time.Since(began); took > 8*time.Second { // ReadTimeout is 10 s
				t.Errorf("the response took %s, want less than 8s", took)
			}
			if o.lastCall != "" {
				t.Errorf("got operator call %q, want none", o.lastCall)
			}
		})
	}
}

// TestHandler_PreventsLogInjection checks that requests can neither forge log lines nor create metric
// labels.
func TestHandler_PreventsLogInjection(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	f := newFakeNode()
	h := New(Config{
		Names: allowedTestHosts, Node: f, Started: time.Now(), Logger: slog.New(slog.NewTextHandler(&out, nil)),
	})
	_ = get(h, "/partitions/key?key=panic", "X-Forged", "a\nlevel=ERROR msg=forged") // panics, and is logged
	for i := range 1000 {
		_ = get(h, fmt.Sprintf("/nowhere/%d%%0alevel=ERROR", i))
		_ = get(h, fmt.Sprintf("/nodes/invented-%d", i))
		_ = do(h, fmt.Sprintf("METHOD%d", i), "/cluster", "")
	}
	for line := range strings.Lines(out.String()) {
		if !strings.HasPrefix(line, "time=") {
			t.Errorf("injected log line: %q", line)
		}
	}
	if out.Len() == 0 {
		t.Error("the panic was not logged: the test checked no log output")
	}
	metrics := get(h, "/metrics").Body.String()
	if n := strings.Count(metrics, "\nclusterkit_http_requests_total{"); n > 20 ||
		strings.Contains(metrics, "invented") || strings.Contains(metrics, "METHOD1") {
		t.Errorf("3,000 distinct requests created %d series, want at most 20 and no client input in labels", n)
	}
}
