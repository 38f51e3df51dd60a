package http

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
)

// What an attacker can send to the HTTP address.

// listen serves a handler with all of the server's timeouts and limits on
// loopback, and returns where.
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

// answerTo sends raw bytes and returns the first line of the answer.
func answerTo(t *testing.T, addr, raw string) string {
	t.Helper()
	c := dial(t, addr)
	_ = c.SetDeadline(time.Now().Add(20 * time.Second))
	_, _ = io.WriteString(c, raw)
	line, _ := bufio.NewReader(c).ReadString('\n')
	return strings.TrimSpace(line)
}

// TestSilentAndSlowClientsAreHungUpOn, whether they send nothing, half of the
// headers, or a body drop by drop.
func TestSilentAndSlowClientsAreHungUpOn(t *testing.T) {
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
				h := guarded(&recording{}, Access{Anyone: true})
				p := serve(t, h)
				theirs, ours := net.Pipe()
				defer func() { _ = ours.Close() }()
				p.conns <- theirs
				go func() { _, _ = io.WriteString(ours, tc.send) }()
				began := time.Now()
				if _, err := io.Copy(io.Discard, ours); err != nil {
					t.Error(err)
				}
				// A body that ends early may be answered before the line goes dead.
				if took := time.Since(began); took > tc.within+time.Second {
					t.Errorf("it held a connection for %s", took)
				}
			})
		})
	}
}

// TestLongPollsOutliveTheServersTimeouts as far as they may.
func TestLongPollsOutliveTheServersTimeouts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFake()
		p := serve(t, handler(f))
		theirs, ours := net.Pipe()
		defer func() { _ = ours.Close() }()
		p.conns <- theirs
		began := time.Now()
		go func() {
			_, _ = fmt.Fprintf(ours, "GET /cluster?version=%d&wait=60s HTTP/1.1\r\nHost: localhost\r\n\r\n",
				f.Topology().Version)
		}()
		line, err := bufio.NewReader(ours).ReadString('\n')
		if err != nil || !strings.Contains(line, "304") || time.Since(began) != time.Minute {
			t.Errorf("after %s: %q, %v", time.Since(began), line, err)
		}
	})
}

// TestWhoFillsThePlacesKeepsNobodyOut: a newcomer is answered, and the connection that
// was silent for longest goes.
func TestWhoFillsThePlacesKeepsNobodyOut(t *testing.T) {
	t.Parallel()
	addr := listen(t, handler(newFake()), nil)
	first := dial(t, addr)
	for range maxConns {
		dial(t, addr)
	}
	for _, path := range []string{"/health", "/ready", "/metrics", "/cluster"} {
		if line := answerTo(t, addr, "GET "+path+
			" HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"); !strings.Contains(line, "200") {
			t.Errorf("%s beside %d silent connections: %q", path, maxConns+1, line)
		}
	}
	_ = first.SetReadDeadline(time.Now().Add(5 * time.Second)) // it may be silent for thirty
	if _, err := first.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the first silent connection is open still: %v", err)
	}
}

// TestProbesAndOperatorsWaitForNobody: strangers who have taken all that there is for
// them hold up neither.
func TestProbesAndOperatorsWaitForNobody(t *testing.T) {
	t.Parallel()
	h := guarded(&recording{}, Access{Authorize: BearerTokens(token), Reads: true})
	for _, toll := range []*rateLimiter{&h.limiters.requests, &h.limiters.maps, &h.limiters.probes} {
		toll.reserve(time.Now(), time.Hour, forever)
	}
	addr := listen(t, h, nil)
	const auth = "Authorization: Bearer " + token + "\r\n"
	for _, c := range []struct{ request, header, want string }{
		{"GET /health", "", "200"}, {"HEAD /ready", "", "200"}, {"GET /metrics", auth, "200"},
		{"GET /cluster", auth, "200"},
		{"GET /partitions", auth, "200"}, {"POST /rebalance", auth, "200"}, {"GET /ui", "", "503"},
	} {
		if line := answerTo(t, addr, c.request+" HTTP/1.1\r\nHost: localhost\r\n"+c.header+
			"\r\n"); !strings.Contains(line, c.want) {
			t.Errorf("%s: %q, want %s", c.request, line, c.want)
		}
	}
}

// TestStreamsOfStrangersKeepNobodyOut: as many as there may be of them, and neither an
// operator nor the next stranger goes without; nor do those who wait for a change.
func TestStreamsOfStrangersKeepNobodyOut(t *testing.T) {
	t.Parallel()
	h := guarded(&recording{}, Access{Authorize: BearerTokens(token)})
	addr := listen(t, h, nil)
	patient := func() { // he would come at the pace that the tolls allow
		for _, toll := range []*rateLimiter{&h.limiters.requests, &h.limiters.maps} {
			toll.reserve(time.Now(), -time.Hour, forever)
		}
	}
	const events, poll = "GET /events HTTP/1.1\r\nHost: localhost\r\n", "GET /cluster?version=4&wait=1ms " +
		"HTTP/1.1\r\nHost: localhost\r\n"
	for range max(maxStreams, maxPolls) + 1 {
		_, _ = io.WriteString(dial(t, addr), events+"\r\n")
		// it may be closed again
		_, _ = io.WriteString(dial(t, addr), "GET /cluster?version=99&wait=60s HTTP/1.1\r\nHost: localhost\r\n\r\n")
		patient()
	}
	for _, header := range []string{"", "Authorization: Bearer " + token + "\r\n"} {
		for _, c := range []struct{ request, want string }{{events, "200"}, {poll, "304"}} {
			if line := answerTo(t, addr, c.request+header+"\r\n"); !strings.Contains(line, c.want) {
				t.Errorf("%q %q: %q, want %s", c.request, header, line, c.want)
			}
		}
	}
}

func TestTollsLeaveAShare(t *testing.T) {
	t.Parallel()
	var all rateLimiter
	now, taken := time.Unix(1, 0), time.Duration(0)
	for range 60_000 { // a minute in which somebody asks each millisecond
		now = now.Add(time.Millisecond)
		for all.reserve(now, time.Millisecond, 0) == 0 {
			taken += time.Millisecond
		}
	}
	if most := time.Minute/share + burst + time.Millisecond; taken > most || taken < most*9/10 {
		t.Errorf("strangers had %v of a minute, want %v", taken, most)
	}
	if wait := all.reserve(now, time.Millisecond, time.Second); wait <= 0 || wait > time.Second {
		t.Errorf("the next one waits for %v", wait)
	}
}

// TestHugeAndMalformedRequests over a socket, as no client would send them.
func TestHugeAndMalformedRequests(t *testing.T) {
	t.Parallel()
	o := &recording{}
	addr := listen(t, guarded(o, Access{Own: func() string { return token }}), nil)
	const host = " HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer " + token + "\r\n"
	for name, tc := range map[string]struct{ send, want string }{
		"64 MiB are announced": {
			"POST /rebalance/pause" + host + "Content-Type: application/json\r\nContent-Length: 67108864\r\n\r\n" +
				strings.Repeat("x", 128<<10), "413",
		},
		"a body without an end": {
			"POST /rebalance/pause" + host + "Content-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n" +
				strings.Repeat("4000\r\n"+strings.Repeat(" ", 0x4000)+"\r\n", 8), "413",
		},
		"GET with a huge body": {"GET /cluster" + host + "Content-Length: 67108864\r\n\r\n", "413"},
		"a huge header":        {"GET /health" + host + "X: " + strings.Repeat("x", 64<<10) + "\r\n\r\n", "431"},
		"many headers":         {"GET /health" + host + strings.Repeat("X: x\r\n", 10_000) + "\r\n", "431"},
		"a huge path":          {"GET /" + strings.Repeat("x", 15<<10) + host + "\r\n", "414"},
		"a list for a question": {
			"POST /rebalance/plan" + host + "Content-Type: application/json\r\nContent-Length: 2\r\n\r\n[]", "400",
		},
		"no host":                  {"GET /health HTTP/1.1\r\n\r\n", "400"},
		"a line break in a header": {"GET /health" + host + "X: a\rb\r\n\r\n", "400"},
		"no HTTP":                  {"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\r\n\r\n", "400"},
		"a path above the root":    {"GET /../../etc/passwd" + host + "\r\n", "404"},
		"a path with a zero":       {"GET /nodes/a%00b" + host + "\r\n", "404"},
		"CONNECT":                  {"CONNECT 10.0.0.1:80" + host + "\r\n", "405"},
		"an absolute address":      {"GET http://10.0.0.1/cluster" + host + "\r\n", "200"}, // is served, not fetched
		"an upgrade to HTTP/2":     {"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "40"},
		"a token in the query only": {
			"POST /rebalance?token=" + token + " HTTP/1.1\r\nHost: localhost\r\nX-Forwarded-For: 127.0.0.1\r\n\r\n",
			"403",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			began := time.Now()
			if line := answerTo(t, addr, tc.send); !strings.Contains(line, " "+tc.want) {
				t.Errorf("answered %q, want %s", line, tc.want)
			}
			if took := time.Since(began); took > 8*time.Second { // ReadTimeout is 10 s
				t.Errorf("it held a connection for %s", took)
			}
			if o.asked != "" {
				t.Errorf("the operator was asked %q", o.asked)
			}
		})
	}
}

// TestNoRequestForgesALogLine, nor makes a metric of its own.
func TestNoRequestForgesALogLine(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	f := newFake()
	h := New(Config{
		Names: testNames, Node: f, Started: time.Now(), Logger: slog.New(slog.NewTextHandler(&out, nil)),
	})
	_ = get(h, "/partitions/key?key=panic", "X-Forged", "a\nlevel=ERROR msg=forged") // panics, and is logged
	for i := range 1000 {
		_ = get(h, fmt.Sprintf("/nowhere/%d%%0alevel=ERROR", i))
		_ = get(h, fmt.Sprintf("/nodes/invented-%d", i))
		_ = do(h, fmt.Sprintf("METHOD%d", i), "/cluster", "")
	}
	for line := range strings.Lines(out.String()) {
		if !strings.HasPrefix(line, "time=") {
			t.Errorf("a line of its own: %q", line)
		}
	}
	if out.Len() == 0 {
		t.Error("the panic was not logged: this test shows nothing")
	}
	metrics := get(h, "/metrics").Body.String()
	if n := strings.Count(metrics, "\nclusterkit_http_requests_total{"); n > 20 ||
		strings.Contains(metrics, "invented") || strings.Contains(metrics, "METHOD1") {
		t.Errorf("3,000 inventions made %d counters", n)
	}
}
