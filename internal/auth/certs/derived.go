package certs

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
)

const (
	// derivedValidity is how long a certificate from a secret is valid, both before and after it was issued, so the
	// clocks of two hosts may differ by almost that much. A short life would protect nothing, because the key is in the
	// same memory as the secret. Some clients refuse a server's certificate that lasts for years.
	derivedValidity = 90 * day
	// derivedRenewal is how far the clock may move, in either direction, before the node issues new certificates.
	derivedRenewal = day
)

// derive issues the node's certificates from its first secret, and trusts the authorities of all secrets.
//
// A client may limit the authority to the hosts that it needs, and then refuses a certificate that has any other name.
// Each host name therefore gets its own certificate. The IP addresses share one, because a client does not tell the
// server which of them it has dialed.
func (s *Store) derive() (*credentials, error) {
	creds := &credentials{roots: x509.NewCertPool(), byHost: make(map[string]tls.Certificate)}
	for _, trusted := range s.authorities {
		creds.roots.AddCert(trusted.Certificate)
	}
	now, roleName := time.Now(), credential.RoleNode.Name(s.config.Domain)
	issue := func(ips []net.IP, names ...string) (tls.Certificate, error) {
		return s.authorities[0].Issue(&x509.Certificate{
			Subject:  pkix.Name{CommonName: "ClusterKit node " + s.config.NodeID},
			DNSNames: append(names, roleName), IPAddresses: ips,
			NotBefore: now.Add(-derivedValidity), NotAfter: now.Add(derivedValidity),
			KeyUsage:    x509.KeyUsageDigitalSignature,
			ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		})
	}
	var ips []net.IP
	for _, host := range s.config.Hosts {
		name := strings.TrimSuffix(strings.ToLower(host), ".")
		if ip := net.ParseIP(host); ip != nil {
			ips = append(ips, ip)
		} else if cert, err := issue(nil, name); err == nil { // No client asks for a name that X.509 cannot hold.
			creds.byHost[name] = cert
		}
	}
	var errs [3]error
	creds.byHost[""], errs[0] = issue(ips)
	creds.byHost[roleName], errs[1] = issue(nil)
	// The ID lets peers tell this node from others behind one proxy. It may be no valid host name, so clients get none.
	creds.cert, errs[2] = issue(nil, s.config.NodeID+"."+roleName)
	if err := errors.Join(errs[:]...); err != nil {
		return nil, fmt.Errorf("certs: issue a certificate from the secret: %w", err)
	}
	return creds, nil
}

// isRenewalDue reports whether the wall clock has moved too far from the time at which derive issued creds.
func isRenewalDue(creds *credentials) bool {
	return time.Since(creds.cert.Leaf.NotBefore.Add(derivedValidity)).Abs() > derivedRenewal
}
