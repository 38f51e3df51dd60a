package certs

import (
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
)

const (
	// reloadCheckInterval is the minimum time between two checks for changed files.
	reloadCheckInterval = time.Second
	// maxFileBytes is the size limit for each PEM file.
	maxFileBytes = 1 << 20
)

// Config names the certificate files of a node. All fields are required.
type Config struct {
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

// Store holds the certificates of a node and reloads them when their files change.
// It is safe for concurrent use.
type Store struct {
	config Config
	loaded atomic.Pointer[credentials]

	mu        sync.Mutex // serializes reloads and guards the fields below
	lastCheck time.Time
	lastError string // the last reload error that was logged
}

// credentials is the parsed content of the files at one time. It is immutable.
type credentials struct {
	cert   tls.Certificate
	roots  *x509.CertPool
	rootCA *x509.Certificate // the root CA of cert; if there are several, the one that expires last
	stamps [3]fileStamp      // for CA, Cert and Key
}

// fileStamp identifies a version of a file.
type fileStamp struct {
	modified time.Time
	size     int64
}

// Open loads the files and verifies that they hold a valid node certificate. An error names the
// file and the problem. Open accepts a certificate that is not valid yet, with a warning, because the
// machine's clock may not have been set. Handshakes fail until the certificate is valid.
func Open(c Config) (*Store, error) {
	s := &Store{config: c, lastCheck: time.Now()}
	creds, err := s.loadFiles()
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

// current returns the credentials. It first checks for changed files, at most once per second.
func (s *Store) current() *credentials {
	if s.mu.TryLock() { // do not wait for another goroutine's reload
		if time.Since(s.lastCheck) >= reloadCheckInterval {
			s.reloadIfChanged()
			s.lastCheck = time.Now()
		}
		s.mu.Unlock()
	}
	return s.loaded.Load()
}

// reloadIfChanged reloads the files if they have changed. If they are invalid, it logs the error
// once and keeps the previous credentials.
func (s *Store) reloadIfChanged() {
	if stamps, err := s.statFiles(); err == nil && stamps == s.loaded.Load().stamps {
		return
	}
	creds, err := s.loadFiles()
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
	s.config.Logger.Info("reloaded certificates", "cert", s.config.Cert, "not_after", creds.cert.Leaf.NotAfter)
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

func (s *Store) loadFiles() (*credentials, error) {
	stamps, err := s.statFiles()
	if err != nil {
		return nil, fmt.Errorf("certs: %w", err)
	}
	roots, err := loadCAPool(s.config.CA)
	if err != nil {
		return nil, err
	}
	cert, err := tls.LoadX509KeyPair(s.config.Cert, s.config.Key)
	if err != nil {
		return nil, fmt.Errorf("certs: Cert %s with Key %s: %w", s.config.Cert, s.config.Key, err)
	}
	creds := &credentials{cert: cert, roots: roots, stamps: stamps}
	if err := s.validate(creds); err != nil {
		return nil, fmt.Errorf("certs: Cert %s: %w", s.config.Cert, err)
	}
	return creds, nil
}

func loadCAPool(file string) (*x509.CertPool, error) {
	b, err := os.ReadFile(file) //#nosec G304 -- the path comes from the program's configuration
	if err != nil {
		return nil, fmt.Errorf("certs: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(b) {
		return nil, fmt.Errorf("certs: CA %s holds no certificate in PEM form", file)
	}
	return roots, nil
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
	if !hasRole(leaf, Node, s.config.Domain) {
		return fmt.Errorf("not a node certificate: it has the names %q and not %s: "+
			"create one with `clusterkit cert node`", leaf.DNSNames, Node.Name(s.config.Domain))
	}
	if ids := nodeIDs(leaf, s.config.Domain); len(ids) > 0 && !slices.Contains(ids, s.config.NodeID) {
		return fmt.Errorf("it is for NodeID %s and not for %s: create one with `clusterkit cert node %s`",
			strings.Join(ids, ", "), s.config.NodeID, s.config.NodeID)
	}
	return nil
}

// NodeIDs returns the NodeIDs that cert is restricted to. An empty result means any node.
func (s *Store) NodeIDs(cert *x509.Certificate) []string { return nodeIDs(cert, s.config.Domain) }

// ClientConfig returns the TLS configuration for dialing another node. It presents this node's
// certificate, and requires the node role from the server.
func (s *Store) ClientConfig() *tls.Config {
	creds := s.current()
	return clientConfig(s.config.Domain, creds.roots, creds.cert)
}

// ServerConfig returns the TLS configuration for the cluster port. It accepts only node certificates.
func (s *Store) ServerConfig() *tls.Config {
	return s.serverConfig(tls.RequireAndVerifyClientCert, requireRole(s.config.Domain, Node))
}

// HTTPServerConfig returns the TLS configuration for the HTTP API. It accepts client and node
// certificates. Unless mutual is set, it also accepts clients that present no certificate.
func (s *Store) HTTPServerConfig(mutual bool) *tls.Config {
	verifyRole := func(cs tls.ConnectionState) error {
		if len(cs.PeerCertificates) > 0 && clientRole(cs.PeerCertificates[0], s.config.Domain) != "" {
			return nil
		}
		return requireRole(s.config.Domain, Client, Node)(cs)
	}
	if mutual {
		return s.serverConfig(tls.RequireAndVerifyClientCert, verifyRole)
	}
	return s.serverConfig(tls.VerifyClientCertIfGiven, func(cs tls.ConnectionState) error {
		if len(cs.PeerCertificates) == 0 {
			return nil
		}
		return verifyRole(cs)
	})
}

// serverConfig returns a configuration that uses the current credentials for each handshake.
// It disables session resumption, so that every connection is verified against the current CAs.
func (s *Store) serverConfig(auth tls.ClientAuthType, verify func(tls.ConnectionState) error) *tls.Config {
	configFor := func(creds *credentials) *tls.Config {
		return &tls.Config{
			MinVersion:             tls.VersionTLS13,
			Certificates:           []tls.Certificate{creds.cert},
			ClientCAs:              creds.roots,
			ClientAuth:             auth,
			VerifyConnection:       verify,
			SessionTicketsDisabled: true,
			NextProtos:             []string{"http/1.1"},
		}
	}
	c := configFor(s.loaded.Load())
	c.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return configFor(s.current()), nil }
	return c
}

// requireRole returns a VerifyConnection function that rejects a peer with none of the roles.
func requireRole(domain string, roles ...Role) func(tls.ConnectionState) error {
	return func(cs tls.ConnectionState) error {
		if len(cs.PeerCertificates) == 0 {
			return errors.New("certs: the peer presented no certificate")
		}
		leaf := cs.PeerCertificates[0]
		for _, r := range roles {
			if hasRole(leaf, r, domain) {
				return nil
			}
		}
		return fmt.Errorf("certs: the certificate for %q does not have the %s role in %s",
			leaf.DNSNames, roles[0], domain)
	}
}

// LoadClientConfig returns the TLS configuration for a client outside the cluster. The client trusts the CAs
// in the PEM file ca, and accepts a server at any address if its certificate has the node role.
// cert and key name the PEM files of the client certificate. Both are empty if the client has none.
func LoadClientConfig(ca, cert, key, domain string) (*tls.Config, error) {
	if err := ValidateDomain(domain); err != nil {
		return nil, fmt.Errorf("certs: domain %w", err)
	}
	roots, err := loadCAPool(ca)
	if err != nil {
		return nil, err
	}
	c := clientConfig(domain, roots)
	if cert != "" {
		pair, err := tls.LoadX509KeyPair(cert, key)
		if err != nil {
			return nil, fmt.Errorf("certs: Cert %s with Key %s: %w", cert, key, err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	return c, nil
}

func clientConfig(domain string, roots *x509.CertPool, certificates ...tls.Certificate) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: certificates, RootCAs: roots,
		ServerName: Node.Name(domain), VerifyConnection: requireRole(domain, Node),
	}
}
