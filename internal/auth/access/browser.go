package access

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strings"
)

// Errors that [BrowserGuard.Check] returns.
var (
	// ErrUnknownHost means that the Host header is not a name of this node. Respond with status 421.
	ErrUnknownHost = errors.New("the Host header is not a known name of this node")
	// ErrCrossOrigin means that a browser sent a state-changing request from another origin. Respond with status 403.
	ErrCrossOrigin = errors.New("cross-origin browser request rejected")
)

// BrowserGuard stops a malicious web page from reaching a node through a visitor's browser.
//
// Suppose that an operator opens evil.example, whose script posts to localhost:8080 (cross-site request
// forgery). The browser marks the request as coming from another origin, so the guard rejects it. If
// the attacker instead points the name evil.example at 127.0.0.1 (DNS rebinding), the origin matches,
// but the guard does not know the name in the Host header.
//
// A request that passes the guard gains no permissions. A BrowserGuard is safe for concurrent use.
type BrowserGuard struct {
	hosts       map[string]bool
	crossOrigin *http.CrossOriginProtection
}

// NewBrowserGuard returns a BrowserGuard that allows the hosts in addrs, each with or without a port.
// It always allows localhost, the machine's host name, and IP addresses.
func NewBrowserGuard(addrs ...string) *BrowserGuard {
	g := &BrowserGuard{hosts: map[string]bool{"localhost": true}, crossOrigin: http.NewCrossOriginProtection()}
	if name, err := os.Hostname(); err == nil {
		addrs = append(addrs, name)
	}
	for _, a := range addrs {
		if name := normalizeHost(a); name != "" {
			g.hosts[name] = true
		}
	}
	return g
}

// TrustOrigins lets pages of the given origins send requests that change state, and returns g. Each origin must pass
// [CheckOrigin]. Call it before Check.
func (g *BrowserGuard) TrustOrigins(origins ...string) *BrowserGuard {
	for _, origin := range origins {
		_ = g.crossOrigin.AddTrustedOrigin(origin) // An invalid origin stays untrusted.
	}
	return g
}

// CheckOrigin returns an error unless a browser can send origin in the Origin header. The comparison is exact, so
// any other spelling would never match.
func CheckOrigin(origin string) error {
	u, err := url.Parse(origin)
	switch {
	case err != nil || u.Hostname() == "" || origin != u.Scheme+"://"+strings.ToLower(u.Host):
		return errors.New("use scheme://host or scheme://host:port in lowercase, such as https://app.example.com")
	case strings.Contains(u.Host, "*"):
		return errors.New("list each origin, without wildcards")
	case (u.Scheme == "https" && u.Port() == "443") || (u.Scheme == "http" && u.Port() == "80"):
		return errors.New("omit the default port, as browsers do")
	}
	return nil
}

// HTTPSOrigin returns the origin of the pages at a host name or host:port over HTTPS.
func HTTPSOrigin(addr string) string {
	return "https://" + strings.TrimSuffix(strings.ToLower(addr), ":443")
}

// AllowsHost reports whether a Host header, with or without a port, is safe from DNS rebinding.
// Besides the configured names and IP addresses, it allows two cases. An empty header comes from an
// HTTP/1.0 client, never from a browser. A name without a dot, such as a container or service name,
// belongs to the local network, so a public site cannot use it.
func (g *BrowserGuard) AllowsHost(hostHeader string) bool {
	name := normalizeHost(hostHeader)
	if g.hosts[name] || !strings.ContainsAny(name, ".:") {
		return true
	}
	_, err := netip.ParseAddr(name)
	return err == nil
}

// Check returns an error if r has an unknown Host header or is a state-changing cross-origin request.
// It skips the Host check if encrypted is set, because the browser has then verified the name
// against the server certificate.
func (g *BrowserGuard) Check(r *http.Request, encrypted bool) error {
	if g.crossOrigin.Check(r) != nil {
		return ErrCrossOrigin // This comes first, because a caller may tolerate ErrUnknownHost.
	}
	if !encrypted && !g.AllowsHost(r.Host) {
		return UnknownHost(r)
	}
	return nil
}

// UnknownHost returns the error for a request whose host the node does not know. It matches ErrUnknownHost.
func UnknownHost(r *http.Request) error {
	return fmt.Errorf("%w: %.100q: add the name to Security.HTTPNames (HTTP_NAMES), or use an IP address or localhost",
		ErrUnknownHost, r.Host)
}

// UnknownHostHeader marks a request for an unknown host. Unlike a value in the context, a header follows the request
// through a route to another node. A client that sends it only gets its own request refused.
const UnknownHostHeader = "Clusterkit-Unknown-Host"

// MarkUnknownHost adds a header to a request that a server accepts although Check has returned ErrUnknownHost.
func MarkUnknownHost(r *http.Request) { r.Header.Set(UnknownHostHeader, "true") }

// normalizeHost returns the host of addr in lowercase, without port, brackets or trailing dot.
func normalizeHost(addr string) string {
	if h, _, err := net.SplitHostPort(addr); err == nil {
		addr = h
	}
	return strings.ToLower(strings.TrimSuffix(strings.Trim(addr, "[]"), "."))
}
