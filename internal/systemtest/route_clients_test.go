package systemtest

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

// servedCluster has three nodes with one route. Each serves it on a server of its own, with HTTP/1.1 and HTTP/2.
type servedCluster struct {
	ownerCluster
	query string // selects a key of node 1
}

func newServedCluster(t *testing.T, handler http.HandlerFunc) servedCluster {
	routes := make(map[string]http.Handler)
	c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
		routes[ck.GetMyNodeID()] = workload.Route(ck, "test", queryKey, handler)
	})
	for i := range c.Len() {
		listener, err := c.Network(i).Listen(fmt.Sprintf("10.0.0.%d:80", i+1))
		if err != nil {
			t.Fatal(err)
		}
		server := &http.Server{Handler: routes[nodeID(i)], Protocols: new(http.Protocols)}
		server.Protocols.SetHTTP1(true)
		server.Protocols.SetUnencryptedHTTP2(true)
		go func() { _ = server.Serve(listener) }()
		t.Cleanup(func() { _ = server.Close() })
	}
	return servedCluster{ownerCluster: c, query: "?key=" + c.keyOn(1)}
}

// newClient returns a function that sends requests to node i, on connections of its own.
func (c servedCluster) newClient(i, version int) func(context.Context, string, io.Reader) (*http.Response, error) {
	network := c.Network(i)
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return network.DialContext(ctx, addr) }
	transport := &http.Transport{
		DialContext: dial,
		Protocols:   new(http.Protocols),
		HTTP2:       &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10},
	}
	transport.Protocols.SetHTTP1(version == 1)
	transport.Protocols.SetUnencryptedHTTP2(version == 2)
	return func(ctx context.Context, path string, body io.Reader) (*http.Response, error) {
		r, _ := http.NewRequestWithContext(ctx, "POST", fmt.Sprintf("http://10.0.0.%d%s%s", i+1, path, c.query), body)
		return transport.RoundTrip(r)
	}
}

// A client of a bidirectional stream may send nothing for hours.
func TestRoute_IdleUploadDoesNotDelayTheEnd(t *testing.T) {
	ends := map[string]struct {
		path      string
		interrupt func(servedCluster)
		status    int
	}{
		"handler returns": {"/now", func(servedCluster) {}, 200},
		"owner dies":      {"/wait", func(c servedCluster) { c.Kill(1) }, 502},
		"key moves":       {"/wait", func(c servedCluster) { c.move(c.keyOn(1), 2) }, 502},
	}
	for name, end := range ends {
		for version := 1; version <= 2; version++ {
			t.Run(fmt.Sprintf("%s, HTTP%d", name, version), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					c := newServedCluster(t, func(w http.ResponseWriter, r *http.Request) {
						if r.URL.Path == "/wait" {
							<-r.Context().Done()
						} else if r.ProtoMajor == 1 {
							w.Header().Set("Connection", "close") // The server would otherwise wait for the body.
						}
					})
					const idleTime = 3 * time.Minute
					body, upload := io.Pipe()
					defer upload.Close()
					time.AfterFunc(idleTime, func() { _ = upload.Close() })
					time.AfterFunc(time.Second, func() { end.interrupt(c) })
					started := time.Now()
					wantReply(t, readReply(c.newClient(0, version)(t.Context(), end.path, body)), end.status, "")
					if time.Since(started) >= idleTime {
						t.Error("the response has waited for the end of the request")
					}
				})
			})
		}
	}
}

// The server lets a response begin during a large upload, even on HTTP/1.1.
func TestRoute_RelaysAResponseDuringAnUpload(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newServedCluster(t, func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) })
		body := strings.Repeat("x", 4<<20)
		for node := range c.Len() {
			wantReply(t, readReply(c.newClient(node, 1)(t.Context(), "/", strings.NewReader(body))), 200, body)
		}
		time.Sleep(time.Second) // The servers' goroutines linger, and must end before the test.
	})
}

func TestRoute_OneClientDoesNotDelayAnother(t *testing.T) {
	// Each client does one of these things many times, and then stays connected.
	tests := map[string]struct {
		version, times int
		path           string
		timeout        time.Duration
	}{
		"calls that are given up": {2, 120, "/stuck", 10 * time.Millisecond},
		"unread responses":        {2, 20, "/download", time.Hour},
		"slow HTTP/1.1 requests":  {1, 300, "/stuck", time.Hour},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				proceed := make(chan struct{})
				c := newServedCluster(t, func(w http.ResponseWriter, r *http.Request) {
					switch r.URL.Path {
					case "/stuck":
						<-proceed
					case "/download":
						_, _ = w.Write(make([]byte, 1<<20))
					}
					fmt.Fprint(w, r.Proto)
				})
				var requests sync.WaitGroup
				defer requests.Wait()
				defer close(proceed)
				greedy := c.newClient(0, test.version)
				for range test.times {
					requests.Go(func() {
						ctx, cancel := context.WithTimeout(t.Context(), test.timeout)
						defer cancel()
						_, _ = greedy(ctx, test.path, nil)
						<-proceed
					})
					time.Sleep(20 * time.Millisecond)
				}
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
				defer cancel()
				got := readReply(c.newClient(0, test.version)(ctx, "/", strings.NewReader("text")))
				wantReply(t, got, 200, fmt.Sprint("HTTP/", test.version))
			})
		})
	}
}

func TestRoute_OffersTheSameWriterOnEveryNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newServedCluster(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusEarlyHints)
			controller := http.NewResponseController(w)
			fmt.Fprint(w, controller.SetReadDeadline(time.Now()), controller.SetWriteDeadline(time.Now()),
				controller.EnableFullDuplex(), controller.Flush())
		})
		ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{
			Got1xxResponse: func(status int, _ textproto.MIMEHeader) error {
				return fmt.Errorf("the client got status %d", status)
			},
		})
		for version, duplexErr := range map[int]error{1: http.ErrNotSupported, 2: nil} {
			want := fmt.Sprint(http.ErrNotSupported, http.ErrNotSupported, duplexErr, nil)
			for node := range c.Len() {
				wantReply(t, readReply(c.newClient(node, version)(ctx, "/", strings.NewReader("text"))), 200, want)
			}
		}
	})
}

// A client that reconnects after a lost owner must not find a part of a frame before the close frame.
func TestRoute_WebSocketEndsAtAFrameBoundary(t *testing.T) {
	const hello, goingAway = "\x81\x05hello", "\x88\x02\x03\xe9"
	bubble.Test(t, func(t *testing.T) {
		c := newRouteCluster(t, func(_ *clusterkit.ClusterKit, w http.ResponseWriter, r *http.Request) {
			conn, buffered, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			fmt.Fprint(buffered, "HTTP/1.1 101 Switching Protocols\r\n",
				"Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n", hello, "\x81\x05he")
			_ = buffered.Flush()
			<-r.Context().Done()
		})
		got := readReply(func() (*http.Response, error) {
			defer c.Kill(1)
			r, _ := http.NewRequest("GET", "http://10.0.0.1:8080/socket?key="+c.keyOn(1), nil)
			r.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"websocket"}}
			return clientOn(c.Network(0)).Transport.RoundTrip(r)
		}())
		if got.body != hello+goingAway {
			t.Errorf("got %q, want %q", got.body, hello+goingAway)
		}
	})
}
