package systemtest

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/certstest"
	"github.com/skshohagmiah/clusterkit/internal/transport/connlimit"
)

// serveApplication calls Serve on a node that has not started. The handler responds with 202
// if the request has a verified client certificate, and with 200 otherwise.
func serveApplication(t *testing.T, files *clusterkit.TLS) (addr string, result <-chan error) {
	t.Helper()
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
		DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
		Services: map[string]string{"kv": "kv.example:80"},
		Security: clusterkit.Security{
			TLS: files, HTTPNames: []string{"balancer.example"}, TrustedOrigins: []string{"https://app.example"},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
			w.WriteHeader(http.StatusAccepted)
		}
	})}
	served := make(chan error, 1)
	go func() {
		served <- ck.Serve(server, listener)
		close(served)
	}()
	t.Cleanup(func() {
		_ = server.Close()
		if err, ok := <-served; ok && !errors.Is(err, http.ErrServerClosed) {
			t.Errorf("Serve = %v, want ErrServerClosed", err)
		}
	})
	return listener.Addr().String(), served
}

// responseStatus sends one request and returns its status, or 0 if it got no response.
func responseStatus(t *testing.T, config *tls.Config, method, url, host, origin string) int {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Host = host
	if origin != "" {
		req.Header.Set("Origin", origin)
	}
	resp, err := (&http.Transport{TLSClientConfig: config, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return 0
	}
	_ = resp.Body.Close()
	return resp.StatusCode
}

func TestServe_RejectsForeignPages(t *testing.T) {
	t.Parallel()
	addr, _ := serveApplication(t, nil)
	for _, tc := range []struct {
		method, host, origin string
		want                 int
	}{
		{"POST", addr, "", 200},
		{"POST", addr, "http://" + addr, 200},
		{"POST", "balancer.example", "", 200},
		{"POST", "kv.example", "", 200},
		{"GET", addr, "https://page.example", 200},
		{"POST", addr, "https://page.example", 403},
		{"POST", addr, "https://app.example", 200},
		{"GET", "page.example", "", 421},
		{"POST", "page.example", "http://page.example", 421},
	} {
		if got := responseStatus(t, nil, tc.method, "http://"+addr, tc.host, tc.origin); got != tc.want {
			t.Errorf("%s with Host %q and Origin %q: status = %d, want %d",
				tc.method, tc.host, tc.origin, got, tc.want)
		}
	}
}

func TestServe_FollowsTLSMode(t *testing.T) {
	t.Parallel()
	files := certstest.New(t, "node-1")
	ca, cert, key := files.Paths("node-1")
	anonymous, err := clientauth.LoadTLS(ca, "", "", credential.DefaultDomain)
	if err != nil {
		t.Fatal(err)
	}
	authenticated, err := clientauth.LoadTLS(ca, cert, key, credential.DefaultDomain)
	if err != nil {
		t.Fatal(err)
	}
	// The statuses are for plain HTTP, TLS without a client certificate, and TLS with one.
	// 0 means that the request got no response.
	for mode, want := range map[clusterkit.HTTPSecurity][3]int{
		clusterkit.HTTPPlain: {200, 200, 202}, clusterkit.HTTPS: {400, 200, 202}, clusterkit.HTTPSMutual: {400, 0, 202},
	} {
		addr, _ := serveApplication(t, &clusterkit.TLS{CA: ca, Cert: cert, Key: key, HTTP: mode})
		got := [3]int{
			responseStatus(t, nil, "GET", "http://"+addr, addr, ""),
			responseStatus(t, anonymous, "GET", "https://"+addr, "any.example", ""),
			responseStatus(t, authenticated, "GET", "https://"+addr, addr, ""),
		}
		if got != want {
			t.Errorf("TLS.HTTP %q: statuses = %v, want %v", mode, got, want)
		}
	}
}

func TestServe_ReportsMissingCertificate(t *testing.T) {
	t.Parallel()
	_, result := serveApplication(t, &clusterkit.TLS{CA: "missing.pem", Cert: "missing.pem", Key: "missing.pem"})
	if err := <-result; !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Serve = %v, want ErrNotExist", err)
	}
}

// A load balancer looks like one client, and its WebSockets are idle for most of the time.
func TestServe_KeepsThousandsOfConnectionsFromOneAddress(t *testing.T) {
	const count = 2100
	if connlimit.WithinFileLimit(count) < count {
		// Go has already raised the limit to the hard one, and only a privileged process can raise that.
		t.Skipf("Serve takes an eighth of the open files: raise the hard limit to %d", 8*count)
	}
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 1, noSetup)
		listener, err := c.Network(0).Listen("10.0.0.1:80")
		if err != nil {
			t.Fatal(err)
		}
		var closed atomic.Int32
		server := &http.Server{ConnState: func(_ net.Conn, state http.ConnState) {
			if state == http.StateClosed {
				closed.Add(1)
			}
		}}
		go func() { _ = c.Node(0).Serve(server, listener) }()
		defer server.Close()
		for range count {
			conn, err := c.Network(0).DialContext(t.Context(), "10.0.0.1:80")
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
		}
		synctest.Wait()
		if closed.Load() > 0 {
			t.Errorf("the server has closed %d of %d connections", closed.Load(), count)
		}
	})
}
