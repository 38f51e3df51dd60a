package client_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/testutil/certstest"
)

const echoToken = "the-token-of-echo-0123"

// roleOptions returns the options of a node that requires client certificates.
func roleOptions(t *testing.T, files certstest.Files) clusterkit.Options {
	return clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
		DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
		Security: clusterkit.Security{
			TLS: files.TLS("node-1", clusterkit.HTTPSMutual),
			Roles: []clusterkit.ClientRole{
				{Name: "tenant", Grants: []clusterkit.Grant{{Table: "files", Prefix: "a/"}}},
				{Name: "echo", Streams: []string{"echo"}, Tokens: []string{echoToken}},
				{Name: "small", Streams: []string{"echo"}, Limits: clusterkit.ClientLimits{Connections: 2}},
			},
		},
	}
}

func TestDialStream_AppliesRoles(t *testing.T) {
	t.Parallel()
	files := certstest.New(t, "node-1")
	o := roleOptions(t, files)
	o.Security.AuthReads = true
	addr := startEchoNode(t, o)
	// Hide the token file, which another OS user could not read.
	if err := os.Rename(filepath.Join(o.DataDir, "operator-token"), filepath.Join(o.DataDir, "moved")); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		certificate, token, protocol string
		want                         error
	}{
		{files.IssueRole(t, "echo"), "", "echo", nil},
		{files.IssueRole(t, "echo"), "", "other", client.ErrDenied},
		{files.IssueRole(t, "echo"), "", "replica/requests", client.ErrDenied},
		{files.IssueRole(t, "tenant"), "", "echo", client.ErrDenied},
		{files.IssueRole(t, "tenant"), echoToken, "echo", client.ErrDenied},
		{"ops", echoToken, "echo", nil},
		{"ops", echoToken, "other", client.ErrDenied},
	} {
		ca, cert, key := files.Paths(tc.certificate)
		c, err := client.New([]string{addr}, client.WithCertificates(ca, cert, key, ""), client.WithAuthToken(tc.token))
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		conn, err := c.DialStream(ctx, "node-1", tc.protocol)
		for err != nil && !errors.Is(err, client.ErrDenied) && ctx.Err() == nil { // Other errors are temporary.
			time.Sleep(10 * time.Millisecond)
			conn, err = c.DialStream(ctx, "node-1", tc.protocol)
		}
		cancel()
		if !errors.Is(err, tc.want) {
			t.Errorf("%+v: got %v", tc, err)
		}
		if err == nil {
			_ = conn.Close()
		}
		_ = c.Close()
	}
}

func clientTLS(t *testing.T, files certstest.Files, name string) *tls.Config {
	t.Helper()
	ca, cert, key := files.Paths(name)
	config, err := clientauth.LoadTLS(ca, cert, key, credential.DefaultDomain)
	if err != nil {
		t.Fatal(err)
	}
	return config
}

// getWith sends a GET request on a new connection, which stays open until transport closes it.
func getWith(t *testing.T, config *tls.Config, url string) (status int, body string, transport *http.Transport) {
	t.Helper()
	transport = &http.Transport{TLSClientConfig: config}
	t.Cleanup(transport.CloseIdleConnections)
	response, err := (&http.Client{Transport: transport, Timeout: time.Minute}).Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(text), transport
}

func TestHTTP_LimitsConnectionsOfOneCertificate(t *testing.T) {
	t.Parallel()
	files := certstest.New(t, "node-1")
	url := "https://" + startEchoNode(t, roleOptions(t, files)) + "/health"
	small := clientTLS(t, files, files.IssueRole(t, "small"))
	_, _, first := getWith(t, small, url)
	getWith(t, small, url)
	status, body, _ := getWith(t, small, url)
	if status != http.StatusTooManyRequests || !strings.Contains(body, "too_many_connections") {
		t.Errorf("third connection: got %d %s, want 429", status, body)
	}
	if status, body, _ := getWith(t, clientTLS(t, files, files.IssueRole(t, "small")), url); status != http.StatusOK {
		t.Errorf("another certificate of the role: got %d %s, want 200", status, body)
	}
	for deadline := time.Now().Add(time.Minute); status != http.StatusOK; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("after a connection has closed: got %d, want 200", status)
		}
		first.CloseIdleConnections()
		status, _, _ = getWith(t, small, url)
	}
}

func TestServe_AppliesTheRoleOfACertificate(t *testing.T) {
	t.Parallel()
	files := certstest.New(t, "node-1")
	node, err := clusterkit.NewClusterKit(roleOptions(t, files))
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := clusterkit.CheckAccess(r.Context(), "files", r.URL.Path[1:], false); err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
		}
	})}
	var serving sync.WaitGroup
	serving.Go(func() { _ = node.Serve(server, listener) })
	defer serving.Wait()
	defer func() { _ = server.Close() }()
	for _, tc := range []struct {
		certificate, path string
		want              int
	}{
		{files.IssueRole(t, "tenant"), "/a/1", http.StatusOK},
		{files.IssueRole(t, "tenant"), "/b/1", http.StatusForbidden},
		{files.IssueRole(t, "retired"), "/a/1", http.StatusForbidden},
		{"ops", "/a/1", http.StatusUnauthorized},
		{"node-1", "/b/1", http.StatusOK},
	} {
		status, body, _ := getWith(t, clientTLS(t, files, tc.certificate), "https://"+listener.Addr().String()+tc.path)
		if status != tc.want {
			t.Errorf("%+v: got %d %s", tc, status, body)
		}
	}
}
