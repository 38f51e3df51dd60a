package route

import (
	"bufio"
	"bytes"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// carriesAnotherRequest sends a request to a server, and reports whether it then responds to a second one.
func carriesAnotherRequest(t *testing.T, handler http.Handler, method, headers, body string) bool {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	conn, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	responses := bufio.NewReader(conn)
	exchange := func(request string) error {
		if _, err := io.WriteString(conn, request); err != nil {
			return err
		}
		response, err := http.ReadResponse(responses, nil)
		if err == nil {
			_, err = io.Copy(io.Discard, response.Body)
		}
		return err
	}
	if err := exchange(method + " / HTTP/1.1\r\nHost: a\r\n" + headers + "\r\n" + body); err != nil {
		t.Fatalf("the first request failed: %v", err)
	}
	return exchange("GET / HTTP/1.1\r\nHost: a\r\n\r\n") == nil
}

const upgradeHeaders = "Connection: Upgrade\r\nUpgrade: test\r\n"

func TestGuardConnection_ReusesOnlyAfterAnOrdinaryExchange(t *testing.T) {
	const withBody = "Content-Length: 4\r\n"
	nothing := func(http.ResponseWriter, *http.Request) {}
	tests := map[string]struct {
		method, headers, body string
		respond               http.HandlerFunc
		wantReuse             bool
	}{
		"no body":         {"GET", "", "", nothing, true},
		"unread body":     {"POST", withBody, "text", nothing, true},
		"refused upgrade": {"GET", upgradeHeaders, "", nothing, false},
		"CONNECT":         {"CONNECT", "", "", nothing, false},
		"upgrade without a hijack": {"GET", upgradeHeaders, "", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Connection", "Upgrade")
			w.Header().Set("Upgrade", "test")
			w.WriteHeader(http.StatusSwitchingProtocols)
		}, false},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			guarded := guardConnection(test.respond)
			if got := carriesAnotherRequest(t, guarded, test.method, test.headers, test.body); got != test.wantReuse {
				t.Errorf("the connection carries another request: got %t, want %t", got, test.wantReuse)
			}
		})
	}
}

func TestRouter_GuardsItsConnections(t *testing.T) {
	t.Parallel()
	handler := newEmptyRouter(t).server.Handler
	if !carriesAnotherRequest(t, handler, "GET", "", "") {
		t.Error("the connection has closed after an ordinary request")
	}
	if carriesAnotherRequest(t, handler, "GET", upgradeHeaders, "") {
		t.Error("the connection carries another request after an upgrade")
	}
}

func TestSealEnvelope_FramesEveryBody(t *testing.T) {
	for _, method := range []string{"GET", "HEAD", "POST", "CONNECT"} {
		for _, length := range []int64{4, -1} {
			in := httptest.NewRequest(method, "/", strings.NewReader("text"))
			in.ContentLength = length
			out := sealEnvelope(in.Context(), in, target{}, nil)
			(&requestBody{spawn: func(f func()) { f() }}).attach(out, in)
			var wire bytes.Buffer
			if err := out.Write(&wire); err != nil {
				t.Fatal(err)
			}
			stream := bufio.NewReader(&wire)
			received, err := http.ReadRequest(stream)
			if err != nil {
				t.Fatal(err)
			}
			body, _ := io.ReadAll(received.Body)
			if rest, _ := io.ReadAll(stream); string(body) != "text" || len(rest) > 0 {
				t.Errorf("%s with length %d: the body is %q, and %q follows it", method, length, body, rest)
			}
		}
	}
}

// A client whose upgrades are refused must not use up the connections that the owner keeps for others.
func TestRouter_FreesTheConnectionOfARefusedUpgrade(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		host := simnet.New(1).Host("10.0.0.1")
		listener, err := host.Listen("10.0.0.1:1")
		if err != nil {
			t.Fatal(err)
		}
		watched := watchedListener{listener, make(chan struct{})}
		go newEmptyRouter(t).Serve(watched)
		conn, err := host.DialContext(t.Context(), "10.0.0.1:1")
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.WriteString(conn, "GET / HTTP/1.1\r\nHost: a\r\n"+upgradeHeaders+"\r\n")
		if _, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil {
			t.Fatal(err)
		}
		_ = conn.Close()
		closed := time.Now()
		<-watched.closed
		if kept := time.Since(closed); kept >= lingerTimeout/2 {
			t.Errorf("the owner has kept the connection for %v after the sender has closed it", kept)
		}
		time.Sleep(time.Minute) // The server's goroutine sleeps on, and must end before the test.
	})
}

// watchedListener reports when its only connection is closed.
type watchedListener struct {
	net.Listener
	closed chan struct{}
}

func (l watchedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return &watchedConn{Conn: conn, closed: l.closed}, err
}

func newEmptyRouter(t *testing.T) *Router {
	host := attach.WorkloadHost{Lifetime: t.Context(), Logger: slog.New(slog.DiscardHandler)}
	return NewRouter(Config{WorkloadHost: host})
}
