package systemtest

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

// The Timeout middleware of chi responds with 504 after a handler that has written nothing.
func TestRoute_LeavesAnUnwrittenStatusToMiddleware(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 2, func(ck *clusterkit.ClusterKit) {
			route := workload.Route(ck, "test", queryKey,
				http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					w.Header().Set("Handler", "ran")
					<-r.Context().Done()
				}))
			ck.Mount(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				ctx, cancel := context.WithTimeout(r.Context(), time.Second)
				defer cancel()
				route.ServeHTTP(w, r.WithContext(ctx))
				w.WriteHeader(http.StatusGatewayTimeout)
			}))
		})
		for node := range c.Len() {
			for _, method := range []string{"GET", "HEAD"} {
				got := c.send(node, method+" /a?key="+c.keyOn(1), "")
				if got.status != http.StatusGatewayTimeout || got.header.Get("Handler") != "ran" {
					t.Errorf("%s through node %d: got %v", method, node, got)
				}
			}
		}
	})
}

func TestRoute_EchoedHeadersMeanNothingToNodes(t *testing.T) {
	handlers := map[string]http.HandlerFunc{
		"/final": func(w http.ResponseWriter, r *http.Request) { maps.Copy(w.Header(), r.Header) },
		"/early": func(w http.ResponseWriter, r *http.Request) {
			maps.Copy(w.Header(), r.Header)
			w.WriteHeader(http.StatusEarlyHints)
		},
		"/lowercase": func(w http.ResponseWriter, r *http.Request) {
			for name, values := range r.Header {
				w.Header()[strings.ToLower(name)] = values
			}
		},
		"/hijacked": func(w http.ResponseWriter, r *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			_ = (&http.Response{StatusCode: http.StatusOK, ProtoMajor: 1, Header: r.Header}).Write(conn)
		},
	}
	bubble.Test(t, func(t *testing.T) {
		var runs atomic.Int32
		c := newRouteCluster(t, func(_ *clusterkit.ClusterKit, w http.ResponseWriter, r *http.Request) {
			runs.Add(1)
			handlers[r.URL.Path](w, r)
		})
		for path := range handlers {
			got := c.send(0, "HEAD "+path+"?key="+c.keyOn(1), "", "Clusterkit-Route: :returned=1")
			if runs := runs.Swap(0); got.status != http.StatusOK || runs != 1 {
				t.Errorf("%s: got %v after %d runs of the handler", path, got, runs)
			}
		}
	})
}

func TestRoute_HandlerDecidesWhetherAnExpectedBodyIsSent(t *testing.T) {
	refuse := func(w http.ResponseWriter) { http.Error(w, "no", http.StatusUnauthorized) }
	tests := map[string]struct {
		handler   http.HandlerFunc
		want      string
		continues bool
	}{
		"/read":   {func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }, "text", true},
		"/refuse": {func(w http.ResponseWriter, _ *http.Request) { refuse(w) }, "no\n", false},
		"/refuse-and-drain": {func(w http.ResponseWriter, r *http.Request) {
			refuse(w)
			_, _ = io.Copy(io.Discard, r.Body)
			_ = r.Body.Close()
		}, "no\n", false},
	}
	bubble.Test(t, func(t *testing.T) {
		c := newRouteCluster(t, func(_ *clusterkit.ClusterKit, w http.ResponseWriter, r *http.Request) {
			tests[r.URL.Path].handler(w, r)
		})
		client := clientOn(c.Network(0))
		client.Transport.(*http.Transport).ExpectContinueTimeout = time.Second
		for path, test := range tests {
			var continued atomic.Bool
			trace := &httptrace.ClientTrace{Got100Continue: func() { continued.Store(true) }}
			r, _ := http.NewRequestWithContext(httptrace.WithClientTrace(t.Context(), trace),
				"POST", "http://10.0.0.1:8080"+path+"?key="+c.keyOn(1), strings.NewReader("text"))
			r.Header.Set("Expect", "100-continue")
			if got := readReply(client.Do(r)); got.body != test.want || continued.Load() != test.continues {
				t.Errorf("%s: got %v, and status 100: %t", path, got, continued.Load())
			}
		}
	})
}

func TestRoute_UnusualRequestIsNoFailureOfTheOwner(t *testing.T) {
	tests := map[string]struct {
		change func(*http.Request)
		status int
		body   string
	}{
		"header of middleware": {func(r *http.Request) { r.Header.Set("User", "a\nb") }, 200, "a\nb"},
		"large form": {func(r *http.Request) {
			r.PostForm = map[string][]string{"text": {strings.Repeat("a", 9<<20)}}
		}, 200, fmt.Sprint(9 << 20)},
		"as many headers as a server accepts": {func(r *http.Request) {
			r.Header["User"] = slices.Repeat([]string{"ann"}, http.DefaultMaxHeaderValueCount)
		}, 200, "ann"},
		"invalid trailer": {func(r *http.Request) { r.Trailer = http.Header{"a b": nil} }, 400, "trailer"},
	}
	bubble.Test(t, func(t *testing.T) {
		var routes []http.Handler
		c := newOwnerCluster(t, 2, func(ck *clusterkit.ClusterKit) {
			describe := func(w http.ResponseWriter, r *http.Request) {
				fmt.Fprint(w, r.Header.Get("User"), len(r.FormValue("text")))
			}
			routes = append(routes, workload.Route(ck, "test", queryKey, http.HandlerFunc(describe)))
		})
		for _, test := range tests {
			r, recorder := httptest.NewRequest("POST", "/?key="+c.keyOn(1), nil), httptest.NewRecorder()
			test.change(r)
			routes[0].ServeHTTP(recorder, r)
			wantReply(t, readReply(recorder.Result(), nil), test.status, test.body)
		}
	})
}

// For http.NewRequest, the length 0 means "unknown", and a request without a body has none at all.
func TestRoute_ServesARequestThatTheProgramHasMade(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var routes []http.Handler
		c := newOwnerCluster(t, 2, func(ck *clusterkit.ClusterKit) {
			echo := func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }
			routes = append(routes, workload.Route(ck, "test", queryKey, http.HandlerFunc(echo)))
		})
		for node, route := range routes {
			for want, body := range map[string]io.Reader{"text": io.MultiReader(strings.NewReader("text")), "": nil} {
				r, _ := http.NewRequest("POST", "/?key="+c.keyOn(1), body)
				recorder := httptest.NewRecorder()
				route.ServeHTTP(recorder, r)
				if got := readReply(recorder.Result(), nil); got.status != http.StatusOK || got.body != want {
					t.Errorf("through node %d: got %v, want %q", node, got, want)
				}
			}
		}
	})
}

// The HTTP client of Java offers this upgrade in each request without TLS.
func TestRoute_DeclinesTheUpgradeToHTTP2(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newRouteCluster(t, func(_ *clusterkit.ClusterKit, w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, r.Header["Upgrade"])
		})
		for node := range c.Len() {
			wantReply(t, c.send(node, "GET /a?key="+c.keyOn(1), "", "Connection: Upgrade", "Upgrade: h2c"), 200, "[]")
		}
	})
}

// Many handlers renew their read deadline for each message. A client may keep sending after the close frame.
func TestRoute_MoveEndsTheSocketOfAClientThatKeepsSending(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var ended atomic.Bool
		c := newRouteCluster(t, func(_ *clusterkit.ClusterKit, w http.ResponseWriter, _ *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack()
			defer ended.Store(true)
			defer conn.Close()
			fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
			for want, reader := byte(0), bufio.NewReader(conn); ; want++ {
				_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
				if got, err := reader.ReadByte(); err != nil {
					return
				} else if got != want {
					t.Errorf("the handler has read byte %d instead of %d", got, want)
					want = got
				}
			}
		})
		key := c.keyOn(1)
		r, _ := http.NewRequest("GET", "http://10.0.0.2:8080/socket?key="+key, nil)
		r.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"websocket"}}
		response, err := clientOn(c.Network(1)).Transport.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		c.move(key, 2)
		for i := 0; i < 250 && err == nil; i++ {
			_, err = response.Body.(io.Writer).Write([]byte{byte(i)})
			time.Sleep(20 * time.Millisecond)
		}
		if err == nil || !ended.Load() {
			t.Error("the socket is still open 5 s after the move")
		}
	})
}
