package config

import (
	"bytes"
	"cmp"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

const (
	// minTokenLength and maxTokenLength bound AuthToken. A shorter token could be guessed,
	// and a longer one would waste header space.
	minTokenLength = 16
	maxTokenLength = 512
	// tokenCharacters are the valid characters of a bearer token (RFC 6750, section 2.1).
	tokenCharacters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~+/="
)

// validateAuth validates the options that control access to the HTTP API.
func (c *Config) validateAuth(reject rejectFunc) {
	if c.AuthToken != "" {
		c.validateToken("Security.AuthToken", c.AuthToken, reject)
	}
	c.validateRoles(reject)
	if c.AuthReads && len(c.OperatorTokens()) == 0 && c.Authorize == nil && len(c.Roles) == 0 {
		reject("Security.AuthReads needs AuthToken, Authorize, Roles, or Secret without Insecure: " +
			"otherwise remote clients could not read")
	}
	for i, name := range c.HTTPNames {
		if strings.ContainsAny(name, "*/ ") {
			reject("Security.HTTPNames[%d] %q: use one name such as shop.example.com, without a scheme or wildcards",
				i, name)
		}
	}
	for i, origin := range c.TrustedOrigins {
		if err := access.CheckOrigin(origin); err != nil {
			reject("Security.TrustedOrigins[%d] %q: %v", i, origin, err)
		}
	}
}

// OperatorTokens returns AuthToken, if it is set, and the token of each secret. With Insecure, a secret alone
// requires no token, so that the clients of a running cluster keep working while it is being secured.
func (c *Config) OperatorTokens() []string {
	var tokens []string
	if c.AuthToken != "" {
		tokens = append(tokens, c.AuthToken)
	} else if c.Insecure {
		return nil
	}
	for _, s := range c.Secrets {
		tokens = append(tokens, s.Token())
	}
	return tokens
}

// validateToken validates the token in a field. The errors do not contain the token, because they may be logged.
func (c *Config) validateToken(field, token string, reject rejectFunc) {
	switch n := len(token); {
	case n < minTokenLength || n > maxTokenLength:
		reject("%s has %d characters: use %d to %d, for example from: head -c 32 /dev/urandom | base64",
			field, n, minTokenLength, maxTokenLength)
	case strings.Trim(token, tokenCharacters) != "":
		reject("%s has a character that is invalid in a bearer token: use A-Z a-z 0-9 - . _ ~ + / =", field)
	case strings.Contains(c.Secret, token):
		reject("%s reveals Security.Secret to its holders: generate a separate token", field)
	}
}

// validateRoles validates Roles and the limits of clients.
func (c *Config) validateRoles(reject rejectFunc) {
	if err := c.ClientLimits.Validate(); err != nil {
		reject("Security.ClientLimits: %w", err)
	}
	if err := c.TotalClientLimits.Validate(); err != nil {
		reject("Security.TotalClientLimits: %w", err)
	}
	if len(c.Roles) > 0 && c.Insecure && c.AuthToken == "" && c.Authorize == nil {
		reject("Security.Roles have no effect, because Insecure makes every client an operator: set Security.AuthToken")
	}
	names := make(map[string]bool)
	fieldOfToken := map[string]string{c.AuthToken: "Security.AuthToken"}
	for i, role := range c.Roles {
		if err := role.Validate(); err != nil {
			reject("Security.Roles[%d]: %w", i, err)
		}
		if names[role.Name] {
			reject("Security.Roles[%d] repeats the name %q: define each role once", i, role.Name)
		}
		names[role.Name] = true
		for j, token := range role.Tokens {
			field := fmt.Sprintf("Security.Roles[%d].Tokens[%d]", i, j)
			c.validateToken(field, token, reject)
			if other, taken := fieldOfToken[token]; taken && token != "" {
				reject("%s equals %s: give each role its own tokens", field, other)
			}
			fieldOfToken[token] = field
		}
	}
}

// setSecurity copies and validates Secret, TLS and GossipKeys. Without a secret and Insecure, it requires TLS if
// other machines can reach the cluster port, and GossipKeys if they can reach the gossip port.
func (c *Config) setSecurity(reject rejectFunc) {
	if c.Secret != "" {
		c.setSecret(reject)
		return
	}
	if c.TLS != nil {
		c.setTLS(*c.TLS, reject)
	}
	keys := make([][]byte, len(c.GossipKeys))
	for i, k := range c.GossipKeys {
		if n := len(k); n != 16 && n != 24 && n != 32 {
			reject("Security.GossipKeys[%d] has %d bytes: use 16, 24 or 32 random bytes", i, n)
		}
		keys[i] = bytes.Clone(k)
	}
	c.GossipKeys = keys
	if c.Insecure {
		return
	}
	if exposed := exposedOption("Raft", c.RaftAddr, c.RaftBindAddr); c.TLS == nil && exposed != "" {
		reject("Security.Secret is required: %s is not a loopback address, so other hosts could write to the Raft "+
			"log: create a secret with `clusterkit keys generate`, and give it to every node; "+
			"or set Security.TLS for your own certificates, or Security.Insecure on a trusted network", exposed)
		return // A secret would also supply the gossip key.
	}
	if exposed := exposedOption("Gossip", c.GossipAddr, c.GossipBindAddr); len(c.GossipKeys) == 0 && exposed != "" {
		reject("Security.GossipKeys are required: %s is not a loopback address, so other hosts could declare "+
			"nodes dead: create a key with `clusterkit keys generate` and set Security.GossipKeys, "+
			"or set Security.Insecure on a trusted network",
			exposed)
	}
}

// setSecret parses Secret, and fills in TLS and GossipKeys.
func (c *Config) setSecret(reject rejectFunc) {
	var err error
	if c.Secrets, err = credential.ParseSecrets(c.Secret); err != nil {
		reject("Security.Secret: %w", err)
	}
	t := *cmp.Or(c.TLS, &TLS{})
	if t != (TLS{HTTP: t.HTTP}) || len(c.GossipKeys) > 0 {
		reject("Security.Secret replaces TLS.CA, TLS.Cert, TLS.Key, TLS.Domain and GossipKeys: " +
			"remove either those or the secret")
	}
	c.setTLS(t, reject)
	c.GossipKeys = nil
	for _, s := range c.Secrets {
		c.GossipKeys = append(c.GossipKeys, s.GossipKey())
	}
}

// setTLS stores a validated copy of t, with its defaults filled in.
func (c *Config) setTLS(t TLS, reject rejectFunc) {
	for _, f := range []struct{ name, file string }{{"CA", t.CA}, {"Cert", t.Cert}, {"Key", t.Key}} {
		if f.file == "" && c.Secret == "" {
			reject("Security.TLS.%s is required without Security.Secret: use the path of a PEM file", f.name)
		}
	}
	t.Domain = cmp.Or(t.Domain, credential.DefaultDomain)
	c.TLS = &t
	if err := credential.ValidateDomain(t.Domain); err != nil {
		reject("Security.TLS.Domain: %w", err)
	}
	switch t.HTTP {
	case HTTPPlain, HTTPS, HTTPSMutual:
	default:
		reject("Security.TLS.HTTP %q: use https or mutual, or leave it empty", t.HTTP)
	}
}

// HandlerSecurity returns what the program's handlers require of a connection.
func (c *Config) HandlerSecurity() HTTPSecurity { return cmp.Or(c.TLS, &TLS{}).HTTP }

// APISecurity returns what the node's API requires of a connection. A secret without Insecure implies HTTPS.
func (c *Config) APISecurity() HTTPSecurity {
	if c.Secret != "" && !c.Insecure {
		return cmp.Or(c.HandlerSecurity(), HTTPS)
	}
	return c.HandlerSecurity()
}

// ServesOnlyOwnHost reports whether the node refuses the clients of other hosts at HTTPAddr. It does if it has neither
// Insecure nor any credential by which it could tell such clients apart. The address makes no difference, because
// people write 0.0.0.0 out of habit.
func (c *Config) ServesOnlyOwnHost() bool {
	return !c.Insecure && c.TLS == nil && c.Authorize == nil && c.tokenOption() == ""
}

// IsHTTPExposed reports whether other machines may be able to reach HTTPAddr.
func (c *Config) IsHTTPExposed() bool { return exposedOption("HTTP", c.HTTPAddr, c.HTTPBindAddr) != "" }

// CheckTokensEncrypted returns an error if clients would send their tokens over a network that anyone on it can read.
func (c *Config) CheckTokensEncrypted() error {
	option := c.tokenOption()
	if option == "" || !c.IsHTTPExposed() || c.APISecurity() != HTTPPlain || c.EncryptedNetwork || c.Insecure {
		return nil
	}
	return fmt.Errorf("%w: %s would cross the network unencrypted, because %s is not a loopback address: set "+
		"CLUSTER_SECRET, or TLS_HTTP=https with your own certificates; if a mesh, a VPN or a proxy encrypts that "+
		"traffic, set ENCRYPTED_NETWORK=true (in Options.Security: Secret, TLS.HTTP, EncryptedNetwork)",
		topology.ErrInvalid, option, exposedOption("HTTP", c.HTTPAddr, c.HTTPBindAddr))
}

// tokenOption names an option that lists a token, or returns "" if there is none.
func (c *Config) tokenOption() string {
	switch {
	case c.AuthToken != "":
		return "Security.AuthToken"
	case slices.ContainsFunc(c.Roles, func(r access.Role) bool { return len(r.Tokens) > 0 }):
		return "the tokens of Security.Roles"
	}
	return ""
}

// CertificateHosts returns the names and IP addresses of this node that a certificate from a secret is valid for.
func (c *Config) CertificateHosts() []string {
	machine, _ := os.Hostname() // An error leaves it empty.
	addrs := append([]string{"localhost", "127.0.0.1", "::1", machine, c.HTTPAddr}, c.HTTPNames...)
	if c.httpHost() == "" {
		addrs = append(addrs, c.RaftAddr) // Otherwise it may be on a network that clients neither use nor permit.
	}
	for _, m := range c.BootstrapMembers {
		if m.ID == c.NodeID {
			addrs = append(addrs, m.Addr)
		}
	}
	var hosts []string
	for _, addr := range addrs {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			host = addr
		}
		if host != "" && !net.ParseIP(host).IsUnspecified() && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// IsExposed reports whether other machines may be able to reach a host:port. Every host name except
// localhost counts as exposed, because DNS records can change.
func IsExposed(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil || strings.EqualFold(host, "localhost") {
		return false // setAddresses reports a malformed address.
	}
	ip := net.ParseIP(host)
	return ip == nil || !ip.IsLoopback()
}

// SecurityRisks describes each protection that Insecure disables. It returns nil without Insecure.
func (c *Config) SecurityRisks() []string {
	if !c.Insecure {
		return nil
	}
	var risks []string
	if c.TLS == nil {
		risks = append(risks, "the cluster port does not use TLS")
	} else {
		risks = append(risks, "the cluster port also accepts nodes without TLS")
	}
	if len(c.GossipKeys) == 0 {
		risks = append(risks, "without GossipKeys, gossip accepts any sender that knows the cluster ID")
	}
	return risks
}
