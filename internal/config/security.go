package config

import (
	"bytes"
	"cmp"
	"fmt"
	"net"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/httpauth"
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
		validateToken("Security.AuthToken", c.AuthToken, reject)
	}
	c.validateRoles(reject)
	if c.AuthReads && c.AuthToken == "" && c.Authorize == nil && len(c.Roles) == 0 {
		reject("Security.AuthReads needs AuthToken, Authorize or Roles: without one, remote clients could not read")
	}
	for i, name := range c.HTTPNames {
		if strings.ContainsAny(name, "*/ ") {
			reject("Security.HTTPNames[%d] %q: use one name such as shop.example.com, without a scheme or wildcards",
				i, name)
		}
	}
	for i, origin := range c.TrustedOrigins {
		if err := httpauth.CheckOrigin(origin); err != nil {
			reject("Security.TrustedOrigins[%d] %q: %v", i, origin, err)
		}
	}
}

// validateToken validates the token in a field. The errors do not contain the token, because they may be logged.
func validateToken(field, token string, reject rejectFunc) {
	switch n := len(token); {
	case n < minTokenLength || n > maxTokenLength:
		reject("%s has %d characters: use %d to %d, for example from: head -c 32 /dev/urandom | base64",
			field, n, minTokenLength, maxTokenLength)
	case strings.Trim(token, tokenCharacters) != "":
		reject("%s has a character that is invalid in a bearer token: use A-Z a-z 0-9 - . _ ~ + / =", field)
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
			validateToken(field, token, reject)
			if other, taken := fieldOfToken[token]; taken && token != "" {
				reject("%s equals %s: give each role its own tokens", field, other)
			}
			fieldOfToken[token] = field
		}
	}
}

// setSecurity copies and validates TLS and GossipKeys. Unless Insecure is set, it requires TLS if
// other machines can reach the cluster port, and GossipKeys if they can reach the gossip port.
func (c *Config) setSecurity(reject rejectFunc) {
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
		reject("Security.TLS is required: %s is not a loopback address, so other hosts could write to the Raft "+
			"log: create certificates with `clusterkit cert` and set Security.TLS, or set Security.Insecure on a trusted network",
			exposed)
	}
	if exposed := exposedOption("Gossip", c.GossipAddr, c.GossipBindAddr); len(c.GossipKeys) == 0 && exposed != "" {
		reject("Security.GossipKeys are required: %s is not a loopback address, so other hosts could declare "+
			"nodes dead: create a key with `clusterkit keys generate` and set Security.GossipKeys, "+
			"or set Security.Insecure on a trusted network",
			exposed)
	}
}

// setTLS stores a validated copy of t, with its defaults filled in.
func (c *Config) setTLS(t TLS, reject rejectFunc) {
	for _, f := range []struct{ name, file string }{{"CA", t.CA}, {"Cert", t.Cert}, {"Key", t.Key}} {
		if f.file == "" {
			reject("Security.TLS.%s is required: use the path of a PEM file, such as one from `clusterkit cert`", f.name)
		}
	}
	t.Domain = cmp.Or(t.Domain, certs.DefaultDomain)
	c.TLS = &t
	if err := certs.ValidateDomain(t.Domain); err != nil {
		reject("Security.TLS.Domain: %w", err)
	}
	switch t.HTTP {
	case HTTPPlain, HTTPS, HTTPSMutual:
	default:
		reject("Security.TLS.HTTP %q: use https or mutual, or leave it empty", t.HTTP)
	}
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
