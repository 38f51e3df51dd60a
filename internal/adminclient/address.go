package adminclient

import (
	"fmt"
	"net"
	"net/url"
	"strings"

	"github.com/skshohagmiah/clusterkit/http/api"
)

// Address is the address of a node's HTTP API. Users write it as HOST:PORT, or as a URL
// if the API is served under a path prefix.
type Address struct {
	Base *url.URL
	// IsSchemeOmitted means that the user wrote HOST:PORT, so the credentials choose between HTTP and HTTPS.
	IsSchemeOmitted bool
	// isDiscovered means that the client has found the address in the topology, so the user has not chosen it.
	isDiscovered bool
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (a *Address) UnmarshalText(b []byte) error {
	invalid := fmt.Errorf("invalid address %q: use the HOST:PORT of a node's HTTP API, such as 127.0.0.1:8080", b)
	text := string(b)
	if !strings.Contains(text, "://") {
		if strings.HasPrefix(text, ":") {
			text = "127.0.0.1" + text
		}
		if _, _, err := net.SplitHostPort(text); err != nil {
			return invalid
		}
		text = "http://" + text
		a.IsSchemeOmitted = true
	}
	u, err := url.Parse(text)
	if err != nil {
		return invalid
	}
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	if !isHTTP || u.Host == "" || u.RawQuery != "" || u.Fragment != "" {
		return invalid
	}
	a.Base = u
	return nil
}

// String returns the address as the user has written it, but without a password.
func (a Address) String() string {
	u := *a.Base
	if u.User = nil; a.IsSchemeOmitted {
		return u.Host + u.Path
	}
	return u.String()
}

// IsAdvertisedBy reports whether a is the node's address in the topology.
func (a *Address) IsAdvertisedBy(node api.NodeDocument) bool {
	return CanonicalHost(node.IP) == CanonicalHost(a.Base.Host)
}

// CanonicalHost returns the same text for the common spellings of a loopback address.
func CanonicalHost(host string) string {
	if port, ok := strings.CutPrefix(strings.TrimPrefix(host, "localhost"), ":"); ok {
		return "127.0.0.1:" + port
	}
	return host
}
