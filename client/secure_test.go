package client_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
)

// A real node that requires a client certificate and a token rejects a client with only one of them.
func TestReady_RequiresCertificateAndToken(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := func(name string) string { return filepath.Join(dir, name) }
	ca, err := authority.NewCA("test", time.Now(), 24*time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string][]byte{"ca.pem": ca.Cert}
	for name, role := range map[string]credential.Role{"node": credential.RoleNode, "ops": credential.RoleClient} {
		pair, err := ca.Issue(authority.Request{
			Role: role, Domain: credential.DefaultDomain, ValidFrom: time.Now(), ValidFor: time.Hour,
		})
		if err != nil {
			t.Fatal(err)
		}
		files[name+".pem"], files[name+"-key.pem"] = pair.Cert, pair.Key
	}
	for name, b := range files {
		if err := os.WriteFile(path(name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const token = "0123456789abcdef"
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0", Bootstrap: true,
		DataDir: path("data"),
		Logger:  slog.New(slog.DiscardHandler),
		Security: clusterkit.Security{
			TLS: &clusterkit.TLS{
				CA: path("ca.pem"), Cert: path("node.pem"), Key: path("node-key.pem"), HTTP: clusterkit.HTTPSMutual,
			},
			AuthToken: token,
			AuthReads: true,
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Stop() })
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if err := node.WaitVersion(ctx, 1); err != nil {
		t.Fatal(err)
	}
	addr := node.Snapshot().Nodes[0].IP
	ready := func(ctx context.Context, opts ...client.Option) error {
		c, err := client.New([]string{addr}, opts...)
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.Ready(ctx)
		return err
	}
	withClientCert := client.WithCertificates(path("ca.pem"), path("ops.pem"), path("ops-key.pem"), "")
	if err := ready(ctx, withClientCert, client.WithAuthToken(token)); err != nil {
		t.Errorf("with both: got %v, want nil", err)
	}
	err = ready(ctx, withClientCert)
	if !errors.Is(err, client.ErrNoRoutes) || !strings.Contains(err.Error(), "WithAuthToken") {
		t.Errorf("without the token: got %v, want ErrNoRoutes that names WithAuthToken", err)
	}
	shortCtx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if err := ready(shortCtx, client.WithCertificates(path("ca.pem"), "", "", ""),
		client.WithAuthToken(token)); !errors.Is(err, client.ErrNoRoutes) {
		t.Errorf("without a certificate: got %v, want ErrNoRoutes", err)
	}
	for want, opts := range map[string][]client.Option{
		"cert and key":         {client.WithCertificates(path("ca.pem"), path("ops.pem"), "", "")},
		"exclude each other":   {withClientCert, client.WithTLS(&tls.Config{})},
		path("missing.pem"):    {client.WithCertificates(path("missing.pem"), "", "", "")},
		"holds no certificate": {client.WithCertificates(path("ops-key.pem"), "", "", "")},
	} {
		if err := ready(ctx, opts...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error that contains %q", err, want)
		}
	}
}

// startSecretNode starts a cluster of one node, with a mounted handler and a service "plain" that knows no TLS.
// Both respond with their scheme. It returns the address of the node's API.
func startSecretNode(t *testing.T, security clusterkit.Security) string {
	t.Helper()
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Uses-Tls", strconv.FormatBool(r.TLS != nil))
	})
	plain := httptest.NewServer(handler)
	t.Cleanup(plain.Close)
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
		Services: map[string]string{"plain": plain.Listener.Addr().String()}, Security: security,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Stop() })
	node.Mount(handler)
	if err := errors.Join(node.Start(), node.WaitReady(t.Context())); err != nil {
		t.Fatal(err)
	}
	return node.Snapshot().Nodes[0].IP
}

func TestWithSecret_VerifiesAndAuthenticates(t *testing.T) {
	t.Parallel()
	secret, other := authority.NewSecret(), authority.NewSecret()
	addr := startSecretNode(t, clusterkit.Security{
		Secret: secret, AuthReads: true, TLS: &clusterkit.TLS{HTTP: clusterkit.HTTPSMutual},
	})
	for name, test := range map[string]struct {
		options   []client.Option
		wantError string
	}{
		"the secret":     {[]client.Option{client.WithSecret(secret + "\n")}, ""},
		"a list":         {[]client.Option{client.WithSecret(other + "," + secret)}, ""},
		"another secret": {[]client.Option{client.WithSecret(other)}, "different secret"},
		"with a token":   {[]client.Option{client.WithSecret(secret), client.WithAuthToken("a")}, "excludes"},
		"an empty text":  {[]client.Option{client.WithSecret("")}, "WithSecret: it is empty"},
		"with WithTLS":   {[]client.Option{client.WithSecret(secret), client.WithTLS(&tls.Config{})}, "excludes"},
		"nothing":        {nil, "WithSecret"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			c, err := client.New([]string{addr}, test.options...)
			if err == nil {
				defer c.Close()
				_, err = c.Ready(ctx)
			}
			if (err == nil) != (test.wantError == "") || !strings.Contains(fmt.Sprint(err), test.wantError) {
				t.Errorf("got %v, want the error %q", err, test.wantError)
			}
		})
	}
}

func TestWithSecret_TransportReachesEachKindOfServer(t *testing.T) {
	t.Parallel()
	secret := authority.NewSecret()
	addr := startSecretNode(t, clusterkit.Security{Secret: secret, Roles: []clusterkit.ClientRole{{Name: "shop"}}})
	for service, wantTLS := range map[string]string{"": "true", "plain": "false"} {
		c, err := client.New([]string{addr}, client.WithSecret(secret), client.WithService(service))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://cluster/carts", nil)
		request.RequestURI = ""
		response, err := c.Transport(func(*http.Request) string { return "key" }).RoundTrip(request)
		if err != nil {
			t.Fatalf("service %q: %v", service, err)
		}
		_ = response.Body.Close()
		if got := response.Header.Get("Uses-Tls"); got != wantTLS {
			t.Errorf("service %q: got %s with TLS %q, want TLS %s", service, response.Status, got, wantTLS)
		}
	}
}
