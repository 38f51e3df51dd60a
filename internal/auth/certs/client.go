package certs

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
)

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
