package certs

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/transport/connlimit"
)

const (
	// reloadCheckInterval is the minimum time between two checks for changed files.
	reloadCheckInterval = time.Second
	// maxFileBytes is the size limit for each PEM file.
	maxFileBytes = 1 << 20
	// parsedPerByte is the memory that one byte of a certificate can take once it is parsed.
	parsedPerByte = 128
)

// Config says where the certificates of a node come from: either from Secrets, or from the files CA, Cert and Key.
type Config struct {
	// Secrets are the cluster's secrets. The first issues the node's certificates, and all are trusted.
	Secrets []credential.Secret
	// Hosts are the names and IP addresses under which HTTP clients verify a certificate from Secrets.
	Hosts []string
	// CA is the PEM file with the trusted CA certificates.
	CA string
	// Cert is the PEM file with the node certificate, followed by any intermediate certificates.
	Cert string
	// Key is the PEM file with the private key for Cert.
	Key string
	// Domain is the suffix of the role names, usually DefaultDomain.
	Domain string
	// NodeID must be listed in the certificate, if the certificate is restricted to certain nodes.
	NodeID string
	Logger *slog.Logger
}

// Store holds the certificates of a node. It renews them, or reloads them when their files change.
// It is safe for concurrent use.
type Store struct {
	config      Config
	authorities []credential.Authority // those of config.Secrets
	loaded      atomic.Pointer[credentials]

	mu        sync.Mutex // serializes reloads and guards the fields below
	lastCheck time.Time
	lastError string // the last reload error that was logged
}

// credentials are the node's certificates and trusted CAs at one time. They are immutable.
type credentials struct {
	cert  tls.Certificate
	roots *x509.CertPool
	// byHost replaces cert for a client that asks for one of Config.Hosts. The key "" stands for an IP address.
	byHost map[string]tls.Certificate

	// Only files have these.
	rootCA *x509.Certificate // the root CA of cert; if there are several, the one that expires last
	stamps [3]fileStamp      // for CA, Cert and Key
}

// fileStamp identifies a version of a file.
type fileStamp struct {
	modified time.Time
	size     int64
}

// Open issues the node's certificates, or loads the files and verifies that they hold a valid node certificate.
// An error names the file and the problem. Open accepts a certificate that is not valid yet, with a warning, because
// the machine's clock may not have been set. Handshakes fail until the certificate is valid.
func Open(c Config) (*Store, error) {
	s := &Store{config: c, lastCheck: time.Now()}
	for _, each := range c.Secrets {
		authority, err := each.Authority()
		if err != nil {
			return nil, fmt.Errorf("certs: derive an authority from the secret: %w", err)
		}
		s.authorities = append(s.authorities, authority)
	}
	creds, err := s.load()
	if err != nil {
		return nil, err
	}
	if notBefore := creds.cert.Leaf.NotBefore; notBefore.After(time.Now()) {
		c.Logger.Warn("the node certificate is not valid yet: check this machine's clock",
			"cert", c.Cert, "not_before", notBefore)
	}
	s.loaded.Store(creds)
	return s, nil
}

// current returns the credentials. It first checks whether they are outdated, at most once per second.
func (s *Store) current() *credentials {
	if s.isDerived() {
		s.mu.Lock() // A renewal is quick, and after a jump of the clock the previous certificates are invalid.
	} else if !s.mu.TryLock() {
		return s.loaded.Load() // Another goroutine reads the files, which may take long.
	}
	defer s.mu.Unlock()
	if time.Since(s.lastCheck) >= reloadCheckInterval {
		s.reloadIfOutdated()
		s.lastCheck = time.Now()
	}
	return s.loaded.Load()
}

// isDerived reports whether the certificates come from a secret.
func (s *Store) isDerived() bool { return len(s.authorities) > 0 }

func (s *Store) isOutdated(creds *credentials) bool {
	if s.isDerived() {
		return isRenewalDue(creds)
	}
	stamps, err := s.statFiles()
	return err != nil || stamps != creds.stamps
}

// reloadIfOutdated replaces outdated credentials. If that fails, it logs the error once and keeps them.
func (s *Store) reloadIfOutdated() {
	if !s.isOutdated(s.loaded.Load()) {
		return
	}
	creds, err := s.load()
	if err != nil {
		if err.Error() != s.lastError {
			s.lastError = err.Error()
			s.config.Logger.Error("the certificates have changed and cannot be used: keeping the previous ones",
				"error", err)
		}
		return
	}
	s.lastError = ""
	s.loaded.Store(creds)
	s.config.Logger.Info("reloaded certificates", "cert", cmp.Or(s.config.Cert, "from the secret"),
		"not_after", creds.cert.Leaf.NotAfter)
}

// statFiles returns the stamps of the CA, Cert and Key files, in that order.
func (s *Store) statFiles() (stamps [3]fileStamp, err error) {
	for i, name := range []string{s.config.CA, s.config.Cert, s.config.Key} {
		info, err := os.Stat(name)
		if err != nil {
			return stamps, err
		}
		if info.Size() > maxFileBytes {
			return stamps, fmt.Errorf("%s has %d bytes, above the limit of %d: check that it is a PEM file",
				name, info.Size(), maxFileBytes)
		}
		stamps[i] = fileStamp{info.ModTime(), info.Size()}
	}
	return stamps, nil
}

func (s *Store) load() (*credentials, error) {
	if s.isDerived() {
		return s.derive()
	}
	stamps, err := s.statFiles()
	if err != nil {
		return nil, fmt.Errorf("certs: %w", err)
	}
	roots, err := LoadCAPool(s.config.CA)
	if err != nil {
		return nil, err
	}
	cert, err := LoadKeyPair(s.config.Cert, s.config.Key)
	if err != nil {
		return nil, err
	}
	creds := &credentials{cert: cert, roots: roots, stamps: stamps}
	if err := s.validate(creds); err != nil {
		return nil, fmt.Errorf("certs: Cert %s: %w", s.config.Cert, err)
	}
	return creds, nil
}

// validate returns an error if other nodes would reject the certificate. It also sets creds.rootCA.
func (s *Store) validate(creds *credentials) error {
	leaf := creds.cert.Leaf
	presented, err := x509.ParseCertificates(slices.Concat(creds.cert.Certificate...))
	if err != nil {
		return err
	}
	now := time.Now()
	if isFirstLoad := s.loaded.Load() == nil; isFirstLoad && leaf.NotBefore.After(now) {
		now = leaf.NotBefore // See Open.
	}
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		chains, err := verifyChains(presented, creds.roots, usage, now)
		if err != nil {
			return fmt.Errorf("not valid for server and client authentication under CA %s: %w", s.config.CA, err)
		}
		for _, chain := range chains {
			root := chain[len(chain)-1]
			if creds.rootCA == nil || root.NotAfter.After(creds.rootCA.NotAfter) {
				creds.rootCA = root
			}
		}
	}
	if !credential.HasRole(leaf, credential.RoleNode, s.config.Domain) {
		return fmt.Errorf("not a node certificate: it has the names %q and not %s: "+
			"create one with `clusterkit cert node`", leaf.DNSNames, credential.RoleNode.Name(s.config.Domain))
	}
	if ids := credential.NodeIDs(leaf, s.config.Domain); len(ids) > 0 && !slices.Contains(ids, s.config.NodeID) {
		return fmt.Errorf("it is for NodeID %s and not for %s: create one with `clusterkit cert node %s`",
			strings.Join(ids, ", "), s.config.NodeID, s.config.NodeID)
	}
	return nil
}

// NodeIDs returns the NodeIDs that cert is restricted to. An empty result means any node.
func (s *Store) NodeIDs(cert *x509.Certificate) []string {
	return credential.NodeIDs(cert, s.config.Domain)
}

// ClientConfig returns the TLS configuration for dialing another node. It presents this node's
// certificate, and requires the node role from the server.
func (s *Store) ClientConfig() *tls.Config {
	creds := s.current()
	return ClientConfig(s.config.Domain, creds.roots, creds.cert)
}

// ServerConfig returns the TLS configuration for the cluster port. It accepts only node certificates.
func (s *Store) ServerConfig() *tls.Config {
	return s.serverConfig(tls.RequireAndVerifyClientCert, requireRole(s.config.Domain, credential.RoleNode), "http/1.1")
}

// HTTPServerConfig returns the TLS configuration for the HTTP API. It accepts a certificate with any role.
// Unless mutual is set, it also accepts clients that present no certificate. It offers protocols through ALPN.
func (s *Store) HTTPServerConfig(mutual bool, protocols ...string) *tls.Config {
	verifyRole := func(cs tls.ConnectionState) error {
		if len(cs.PeerCertificates) == 0 {
			return nil // crypto/tls has checked whether that is allowed.
		}
		if _, ok := credential.Identify(cs.PeerCertificates[0], s.config.Domain); ok {
			return nil
		}
		return requireRole(s.config.Domain, credential.RoleClient)(cs)
	}
	if mutual {
		return s.serverConfig(tls.RequireAndVerifyClientCert, verifyRole, protocols...)
	}
	return s.serverConfig(tls.VerifyClientCertIfGiven, verifyRole, protocols...)
}

// serverConfig returns a configuration that uses the current credentials for each handshake.
// It disables session resumption, so that every connection is verified against the current CAs.
func (s *Store) serverConfig(
	auth tls.ClientAuthType, verify func(tls.ConnectionState) error, protocols ...string,
) *tls.Config {
	configFor := func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		creds := s.current()
		cert, ok := creds.byHost[strings.ToLower(hello.ServerName)]
		if !ok {
			cert = creds.cert
		}
		return &tls.Config{
			MinVersion:             tls.VersionTLS13,
			Certificates:           []tls.Certificate{cert},
			ClientCAs:              creds.roots,
			ClientAuth:             auth,
			SessionTicketsDisabled: true,
			NextProtos:             protocols,
			VerifyConnection: func(cs tls.ConnectionState) error {
				// The client has yet to prove that it has the key, and no CA vouches for what it adds to a chain.
				for _, presented := range cs.PeerCertificates {
					if !slices.ContainsFunc(cs.VerifiedChains[0], presented.Equal) {
						connlimit.Of(hello.Conn).Charge(parsedPerByte * len(presented.Raw))
					}
				}
				return verify(cs)
			},
		}, nil
	}
	return &tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: configFor}
}

// requireRole returns a VerifyConnection function that rejects a peer without the role.
func requireRole(domain string, role credential.Role) func(tls.ConnectionState) error {
	return func(cs tls.ConnectionState) error {
		if len(cs.PeerCertificates) == 0 {
			return errors.New("certs: the peer presented no certificate")
		}
		leaf := cs.PeerCertificates[0]
		if credential.HasRole(leaf, role, domain) {
			return nil
		}
		return fmt.Errorf("certs: the certificate for %q does not have the %s role in %s", leaf.DNSNames, role, domain)
	}
}

// ClientConfig returns the TLS configuration of a client that trusts roots. It accepts a server at any address if its
// certificate has the node role. The client presents the first of its certificates whose CA the server trusts.
func ClientConfig(domain string, roots *x509.CertPool, certificates ...tls.Certificate) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: certificates, RootCAs: roots,
		ServerName: credential.RoleNode.Name(domain), VerifyConnection: requireRole(domain, credential.RoleNode),
	}
}
