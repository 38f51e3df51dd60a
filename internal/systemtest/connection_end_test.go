package systemtest

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/certstest"
	"github.com/skshohagmiah/clusterkit/workload"
)

// mountAddr is the HTTPAddr of the first simulated host.
const mountAddr = "10.0.0.1:8080"

// sendRaw sends the head of a request on a new connection, which has TLS unless config is nil.
func (c ownerCluster) sendRaw(addr string, config *tls.Config, head string) net.Conn {
	c.t.Helper()
	conn, err := c.Dial(c.t.Context(), addr)
	must(c.t, err)
	if config != nil {
		conn = tls.Client(conn, config)
	}
	_, err = fmt.Fprintf(conn, "%s\r\nHost: localhost\r\n\r\n", head)
	must(c.t, err)
	return conn
}

func TestWithdraw_EachResponseEndsItsConnection(t *testing.T) {
	// The handlers take a second, so a request can begin before the stop and respond after it.
	handlers := map[string]func(http.ResponseWriter){
		"nothing": func(http.ResponseWriter) {},
		"write":   func(w http.ResponseWriter) { fmt.Fprint(w, "ok") },
		"copy":    func(w http.ResponseWriter) { _, _ = io.CopyN(w, strings.NewReader("ok"), 2) },
		"flush":   func(w http.ResponseWriter) { w.(http.Flusher).Flush() },
		"keep": func(w http.ResponseWriter) {
			w.Header().Set("Connection", "keep-alive")
			w.WriteHeader(http.StatusOK)
		},
	}
	setup := func(ck *clusterkit.ClusterKit) {
		mux := http.NewServeMux()
		slow := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(time.Second)
			handlers[r.URL.Query().Get("do")](w)
		})
		mux.Handle("/local", slow)
		mux.Handle("/routed", workload.Route(ck, "routed",
			func(r *http.Request) string { return r.URL.RawQuery }, slow))
		mux.HandleFunc("/upgrade", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Connection", "Upgrade")
			w.WriteHeader(http.StatusSwitchingProtocols)
			w.(http.Flusher).Flush()
		})
		ck.Mount(mux)
		clustertest.Serve(ck, mux)
	}
	for name, stop := range map[string]func(*clusterkit.ClusterKit, context.Context) error{
		"Shutdown": (*clusterkit.ClusterKit).Shutdown, "Leave": (*clusterkit.ClusterKit).Leave,
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newOwnerCluster(t, 3, setup, func(_ int, o *clusterkit.Options) {
					o.Withdraw, o.Storage = 4*time.Second, clusterkit.StorageNone
				})
				sendAll := func() map[string]net.Conn {
					conns := make(map[string]net.Conn)
					for _, addr := range []string{mountAddr, programAddr} {
						for do := range handlers {
							for _, path := range []string{"/local?do=" + do, "/routed?do=" + do} {
								conns[addr+path] = c.sendRaw(addr, nil, "POST "+path+" HTTP/1.1")
							}
						}
					}
					return conns
				}
				wantClose := func(conns map[string]net.Conn, want bool) {
					t.Helper()
					for url, conn := range conns {
						response, err := http.ReadResponse(bufio.NewReader(conn), nil)
						if err != nil || response.StatusCode != http.StatusOK || response.Close != want {
							t.Errorf("%s: got %+v, %v; want status 200 and Close %t", url, response, err, want)
						}
					}
				}
				wantClose(sendAll(), false)

				earlier := sendAll()
				time.Sleep(10 * time.Millisecond)
				stopped := make(chan error, 1)
				go func() { stopped <- stop(c.Node(0), t.Context()) }()
				if name == "Shutdown" { // A node that leaves stays ready until its requests have let it drain.
					wantClose(earlier, true)
				}
				eventually(t, "the node is not ready", func() bool { return c.send(0, "GET /ready", "").status != 200 })
				later := sendAll()
				later["the API"] = c.sendRaw(mountAddr, nil, "GET /health HTTP/1.1")
				wantClose(later, true)

				conn := c.sendRaw(programAddr, nil, "GET /upgrade HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: chat")
				response, err := http.ReadResponse(bufio.NewReader(conn), nil)
				if err != nil || response.Header.Get("Connection") != "Upgrade" {
					t.Errorf("the upgrade got %+v, %v", response, err)
				}
				must(t, <-stopped)
			})
		})
	}
}

// download is a response to a client of HTTP/1.0.
type download struct {
	handler http.HandlerFunc
	// wantBody is empty for a response that breaks.
	wantBody  string
	hasLength bool
}

// check reads the response until its connection ends.
func (d download) check(t *testing.T, name string, conn net.Conn) {
	received, err := io.ReadAll(conn)
	head, body, _ := strings.Cut(string(received), "\r\n\r\n")
	switch {
	case d.wantBody == "" && err == nil:
		t.Errorf("%s: %d bytes look complete", name, len(body))
	case d.wantBody != "" && (err != nil || body != d.wantBody || strings.Contains(head, "Length") != d.hasLength):
		t.Errorf("%s: got %q, %d bytes and %v", name, head, len(body), err)
	}
}

// nginx speaks HTTP/1.0 by default, in which a body without a length ends when its connection closes.
func TestHTTP10_OnlyABrokenResponseEndsWithAReset(t *testing.T) {
	long := strings.Repeat("x", 10_000)
	flushPart := func(w http.ResponseWriter) {
		fmt.Fprint(w, "a part")
		w.(http.Flusher).Flush()
	}
	downloads := map[string]download{
		"/short": {func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, long[:2048]) }, long[:2048], true},
		"/long":  {func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, long) }, long, false},
		"/flush": {func(w http.ResponseWriter, _ *http.Request) { flushPart(w) }, "a part", false},
		"/hijack": {func(w http.ResponseWriter, _ *http.Request) {
			flushPart(w)
			conn, _, _ := w.(http.Hijacker).Hijack()
			fmt.Fprint(conn, " and the rest")
			_ = conn.Close()
		}, "a part and the rest", false},
		"/panic-after-its-length": {func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "6")
			flushPart(w)
			panic(http.ErrAbortHandler)
		}, "a part", true},
		"/panic": {handler: func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.CopyN(w, strings.NewReader(long), int64(len(long))) // It calls ReadFrom.
			panic(http.ErrAbortHandler)
		}},
		"/lose-the-tail": {handler: func(w http.ResponseWriter, _ *http.Request) {
			flushPart(w)
			fmt.Fprint(w, " and the rest")
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(-time.Second))
		}},
		"/give-up": {handler: func(w http.ResponseWriter, r *http.Request) {
			flushPart(w)
			<-r.Context().Done()
		}},
		"/hang": {handler: func(w http.ResponseWriter, _ *http.Request) {
			flushPart(w)
			time.Sleep(time.Minute)
		}},
	}
	setup := func(ck *clusterkit.ClusterKit) {
		mux := http.NewServeMux()
		for path, d := range downloads {
			mux.Handle(path, d.handler)
		}
		ck.Mount(mux)
		clustertest.Serve(ck, mux)
	}
	for name, tc := range map[string]struct{ hasTLS, isKilled bool }{
		"stop": {}, "stop with TLS": {hasTLS: true}, "kill": {isKilled: true}, "kill with TLS": {true, true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var files *clusterkit.TLS
				var config *tls.Config
				if tc.hasTLS {
					issued := certstest.New(t, nodeID(0))
					files = issued.TLS(nodeID(0), clusterkit.HTTPPlain)
					ca, cert, key := issued.Paths("ops")
					var err error
					config, err = clientauth.LoadTLS(ca, cert, key, credential.DefaultDomain)
					must(t, err)
				}
				c := newOwnerCluster(t, 1, setup, func(_ int, o *clusterkit.Options) { o.Security.TLS = files })
				var clients sync.WaitGroup
				for _, addr := range []string{mountAddr, programAddr} {
					for path, d := range downloads {
						conn := c.sendRaw(addr, config, "GET "+path+" HTTP/1.0")
						clients.Go(func() { d.check(t, addr+path, conn) })
					}
				}
				time.Sleep(time.Second) // The requests reach their handlers.
				if tc.isKilled {
					c.Kill(0)
				} else {
					must(t, c.Stop(0))
				}
				clients.Wait()
				time.Sleep(time.Minute) // The hanging handlers return.
			})
		})
	}
}

// Middleware that recovers would complete the response that a route has broken.
func TestHTTP10_RouteResetsBehindMiddlewareThatRecovers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var log warningLog
		c := newOwnerCluster(t, 1, func(ck *clusterkit.ClusterKit) {
			route := workload.Route(ck, "download", func(*http.Request) string { return "k" },
				http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
					fmt.Fprint(w, "a part")
					w.(http.Flusher).Flush()
					panic(http.ErrAbortHandler)
				}))
			ck.Mount(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				defer func() { _ = recover() }()
				if r.URL.Path == "/without-unwrap" {
					w = struct {
						http.ResponseWriter
						http.Flusher
					}{w, w.(http.Flusher)}
				}
				route.ServeHTTP(w, r)
			}))
		}, func(_ int, o *clusterkit.Options) {
			o.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))
		})
		for _, path := range []string{"/download", "/without-unwrap"} {
			if received, err := io.ReadAll(c.sendRaw(mountAddr, nil, "GET "+path+" HTTP/1.0")); err == nil {
				t.Errorf("%s: %q looks complete", path, received)
			}
		}
		synctest.Wait()
		for _, line := range log.take() {
			if strings.Contains(line, "panic") {
				t.Errorf("the node has logged %s", line)
			}
		}
	})
}
