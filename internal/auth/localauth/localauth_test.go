package localauth_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/internal/testutil/filemode"
)

// startNode starts an HTTP server with dir as its DataDir. The response body is "authenticated" if the
// client has completed the handshake, and empty otherwise.
func startNode(t *testing.T, dir string) (addr string) {
	t.Helper()
	authenticator, err := localauth.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{
		ReadHeaderTimeout: 5 * time.Second,
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, c)
		},
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if localauth.Of(r.Context().Value(connKey{}).(net.Conn)).Authenticated() {
				_, _ = io.WriteString(w, "authenticated")
			}
		}),
	}
	var serving sync.WaitGroup
	serving.Go(func() { _ = s.Serve(authenticator.Listener(l)) })
	t.Cleanup(func() { _ = s.Close(); serving.Wait() })
	return l.Addr().String()
}

type connKey struct{}

// get sends a request to addr and returns the response body. It first runs the handshake if authenticate is set.
func get(t *testing.T, addr string, authenticate bool) (string, error) {
	t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
			if err == nil && authenticate {
				err = localauth.Authenticate(ctx, conn)
			}
			return conn, err
		}}}
	resp, err := client.Get("http://" + addr)
	if err != nil {
		return "", err
	}
	defer func() { _ = resp.Body.Close() }()
	b, err := io.ReadAll(resp.Body)
	return string(b), err
}

func TestHandshake_AuthenticatesReaderOfDataDir(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	addr := startNode(t, dir)
	if got, err := get(t, addr, true); got != "authenticated" || err != nil {
		t.Errorf("with the handshake: got %q, %v; want authenticated", got, err)
	}
	if got, err := get(t, addr, false); got != "" || err != nil {
		t.Errorf("without the handshake: got %q, %v; want an empty body", got, err)
	}
	file := filepath.Join(dir, localauth.TokenFile)
	filemode.WantPrivate(t, file)
	if err := os.WriteFile(file, []byte(strings.Repeat("x", 52)), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := get(t, addr, true); err == nil {
		t.Errorf("with a different token: got %q, want an error", got)
	}
}

// A proxy that listens at another address can forward requests, but not a handshake.
func TestHandshake_FailsThroughProxy(t *testing.T) {
	t.Parallel()
	nodeAddr := startNode(t, t.TempDir())
	_, port, _ := net.SplitHostPort(nodeAddr)
	for _, proxyAddr := range []string{"127.0.0.1:0", "[::1]:" + port, "127.0.0.2:" + port} {
		l, err := net.Listen("tcp", proxyAddr)
		if err != nil && proxyAddr != "127.0.0.1:0" {
			t.Logf("%s: %v", proxyAddr, err) // not every machine has this address
			continue
		} else if err != nil {
			t.Fatal(err)
		}
		startProxy(t, l, nodeAddr)
		if got, err := get(t, l.Addr().String(), false); got != "" || err != nil {
			t.Fatalf("plain request through %s: got %q, %v; want an empty body", proxyAddr, got, err)
		}
		if got, err := get(t, l.Addr().String(), true); err == nil || !strings.Contains(err.Error(), "does not know") {
			t.Errorf("handshake through %s: got %q, %v; want a token mismatch", proxyAddr, got, err)
		}
	}
}

// startProxy forwards the connections of l to target until the test finishes.
func startProxy(t *testing.T, l net.Listener, target string) {
	t.Helper()
	var wg sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); wg.Wait() })
	wg.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() {
				defer func() { _ = client.Close() }()
				upstream, err := net.Dial("tcp", target)
				if err != nil {
					return
				}
				wg.Go(func() { _, _ = io.Copy(upstream, client); _ = upstream.Close() })
				_, _ = io.Copy(client, upstream)
			})
		}
	})
}

func TestHandshake_FailsFastAgainstPlainHTTPServer(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{ReadHeaderTimeout: time.Minute}
	var serving sync.WaitGroup
	serving.Go(func() { _ = s.Serve(l) })
	t.Cleanup(func() { _ = s.Close(); serving.Wait() })
	if _, err := get(t, l.Addr().String(), true); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("got %v, want an error other than a timeout", err)
	}
}

func TestOpen_PersistsToken(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first, err := localauth.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	again, err := localauth.Open(dir)
	if err != nil || again.Token() != first.Token() || len(first.Token()) < 50 {
		t.Errorf("token after reopening = %q, %v; want %q", again.Token(), err, first.Token())
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) != 1 {
		t.Errorf("DataDir contains %v, %v; want only the token file", files, err)
	}
	if err := os.WriteFile(filepath.Join(dir, localauth.TokenFile), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := localauth.Open(dir); err == nil || !strings.Contains(err.Error(), "damaged") {
		t.Errorf("empty token file: got %v, want it reported as damaged", err)
	}
}
