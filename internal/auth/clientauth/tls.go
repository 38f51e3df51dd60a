package clientauth

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
)

// LoadTLS returns the TLS configuration for a client outside the cluster. The client trusts the CAs
// in the PEM file ca, and accepts a server at any address if its certificate has the node role.
// cert and key name the PEM files of the client certificate. Both are empty if the client has none.
func LoadTLS(ca, cert, key, domain string) (*tls.Config, error) {
	if err := credential.ValidateDomain(domain); err != nil {
		return nil, fmt.Errorf("certs: domain %w", err)
	}
	roots, err := certs.LoadCAPool(ca)
	if err != nil {
		return nil, err
	}
	c := certs.ClientConfig(domain, roots)
	if cert != "" {
		pair, err := certs.LoadKeyPair(cert, key)
		if err != nil {
			return nil, err
		}
		c.Certificates = []tls.Certificate{pair}
	}
	return c, nil
}

// DeriveTLS returns the TLS configuration for a client that holds the secrets. It accepts a node that uses any of
// them, and proves itself with a certificate from one that the node trusts. It thus sends nothing that a server could
// reuse, and one list of secrets works throughout a rotation.
//
// The client is an operator, unless hasToken is set. It then has the rights of its token.
func DeriveTLS(secrets []credential.Secret, hasToken bool) (*tls.Config, error) {
	role := credential.RoleOperator
	if hasToken {
		role = credential.RoleClient
	}
	c := certs.ClientConfig(credential.DefaultDomain, x509.NewCertPool())
	for _, s := range secrets {
		authority, err := s.Authority()
		if err != nil {
			return nil, err
		}
		// The key never leaves the memory that holds the secret, so an expiry would protect nothing.
		cert, err := authority.Issue(&x509.Certificate{
			Subject:   pkix.Name{CommonName: "ClusterKit " + string(role)},
			DNSNames:  []string{role.Name(credential.DefaultDomain)},
			NotBefore: authority.Certificate.NotBefore, NotAfter: authority.Certificate.NotAfter,
			KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		})
		if err != nil {
			return nil, err
		}
		c.RootCAs.AddCert(authority.Certificate)
		c.Certificates = append(c.Certificates, cert)
	}
	return c, nil
}
