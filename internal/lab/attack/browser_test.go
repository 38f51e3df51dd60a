//go:build linux

package attack

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const (
	ownName     = "cluster.example.com"
	foreignName = "page.example.net"
)

// A page of another site makes a browser send an operation. The node refuses it even with the token, which a proxy
// may have added.
func TestWebPage_CannotPostAcrossOrigins(t *testing.T) {
	forBothCredentials(t, testWebPageCannotPostAcrossOrigins)
}

func testWebPageCannotPostAcrossOrigins(t *testing.T, c *credentials) {
	s := startSecureCluster(t, c, 1)
	browser, n := s.attackerHost(), s.nodes[0]
	for port, path := range map[cluster.Port]string{cluster.HTTP: "/data?key=k", cluster.KV: "/kv/set"} {
		for header, want := range map[string]int{
			"Origin: https://" + foreignName: http.StatusForbidden,
			"Sec-Fetch-Site: cross-site":     http.StatusForbidden,
			"Origin: " + s.url(n, port, ""):  http.StatusOK,
			"Sec-Fetch-Site: same-origin":    http.StatusOK,
		} {
			const body = `{"key":"k","value":"v"}`
			code, response := s.request(browser, http.MethodPost, s.url(n, port, path), body, header, c.asOperator())
			if code != want {
				t.Errorf("POST %s with %q: status = %d, want %d; body: %s", path, header, code, want, response)
			}
		}
	}
}

// A page points its own host name at a node. The node refuses that name in plain HTTP, and has no certificate for it.
func TestWebPage_CannotReadUnderItsOwnName(t *testing.T) {
	forBothCredentials(t, testWebPageCannotReadUnderItsOwnName)
}

func testWebPageCannotReadUnderItsOwnName(t *testing.T, c *credentials) {
	s := startSecureCluster(t, c, 1, "HTTP_NAMES="+ownName)
	browser, n := s.attackerHost(), s.nodes[0]
	get := func(port cluster.Port, path, host string) (int, string) {
		return s.request(browser, http.MethodGet, "http://"+n.Addr(port)+path, "", "Host: "+host)
	}
	plainAPI := map[string]int{foreignName: http.StatusMisdirectedRequest, ownName: http.StatusOK}
	if c.secret != "" {
		plainAPI = map[string]int{foreignName: http.StatusBadRequest, ownName: http.StatusBadRequest}
	}
	for host, want := range plainAPI {
		if code, body := get(cluster.HTTP, "/cluster", host); code != want {
			t.Errorf("the API as %s: status = %d, want %d; body: %s", host, code, want, body)
		}
	}
	for host, want := range map[string]int{foreignName: http.StatusMisdirectedRequest, ownName: http.StatusNotFound} {
		if code, body := get(cluster.KV, "/kv/get?key=missing", host); code != want {
			t.Errorf("the store as %s: status = %d, want %d; body: %s", host, code, want, body)
		}
	}
	for _, probe := range []string{"/health", "/ready"} {
		if code, body := get(cluster.HTTP, probe, foreignName); code != http.StatusOK || strings.Contains(body, n.ID) {
			t.Errorf("%s as %s: status = %d, body = %s; want 200 and only the status", probe, foreignName, code, body)
		}
	}

	// Even an authority that permits both names does not help the page.
	authority, validName := c.read("ca.pem"), "node.clusterkit"
	if c.secret != "" {
		authority = mustRunCLI(t, "keys", "show", "ca", "--secret-file", c.path("secret"),
			"--host", ownName, "--host", foreignName)
		validName = ownName
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(authority))
	verifyAs := func(name string) error {
		conn := dialWithDeadline(s.ctx, t, browser.Dial, n.Addr(cluster.HTTP))
		return tls.Client(conn, &tls.Config{RootCAs: roots, ServerName: name}).HandshakeContext(s.ctx)
	}
	must(t, verifyAs(validName))
	if err := verifyAs(foreignName); !errors.As(err, new(x509.HostnameError)) {
		t.Errorf("HTTPS as %s = %v, want a certificate for another name", foreignName, err)
	}
}
