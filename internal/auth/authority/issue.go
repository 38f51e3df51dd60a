// Package authority creates certificates for people to hand out. It is not public API, and a node does not link it.
//
// [NewCA] creates an authority whose key the operator keeps, and [FromSecret] derives one from a cluster's secret.
// Both issue certificates with [Pair.Issue]. [Export] returns what a client needs to verify nodes that use a secret.
package authority

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
)

// clockSkewAllowance backdates a new certificate, so that a host with a slow clock accepts it.
const clockSkewAllowance = time.Hour

// Pair is a certificate and its private key in PEM form.
type Pair struct{ Cert, Key []byte }

// Request describes a certificate to issue.
type Request struct {
	Role credential.Role
	// Domain is the suffix of the role names, usually DefaultDomain.
	Domain string
	// NodeIDs restricts a node certificate to these nodes. If it is empty, any node may use it.
	NodeIDs []string
	// ClientRole restricts a client certificate to this role of Security.Roles. It may be empty.
	ClientRole string
	// Hosts lists the host names and IP addresses at which browsers reach the HTTP API.
	Hosts []string
	// CommonName is informational. Verification ignores it.
	CommonName string
	// ValidFrom is the start of the validity period. Issue backdates it by one hour for clock skew.
	ValidFrom time.Time
	// ValidFor is the length of the validity period.
	ValidFor time.Duration
}

// NewCA creates a self-signed CA with an ECDSA P-256 key. The CA cannot sign intermediate CAs.
func NewCA(name string, from time.Time, lifetime time.Duration) (Pair, error) {
	template := newTemplate(name, from, lifetime)
	template.IsCA = true
	template.BasicConstraintsValid = true
	template.MaxPathLenZero = true
	template.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
	return sign(template, template, nil)
}

// Issue creates a certificate with a new key and signs it with ca. It returns an error if ca is not
// a CA, if the certificate would outlive ca, or if a host lies within the role domain.
func (ca Pair) Issue(r Request) (Pair, error) {
	signer, err := tls.X509KeyPair(ca.Cert, ca.Key)
	if err != nil {
		return Pair{}, fmt.Errorf("certs: load the CA: %w", err)
	}
	parent := signer.Leaf
	if !parent.IsCA {
		return Pair{}, errors.New("certs: the signing certificate is not a CA certificate")
	}
	if r.ValidFrom.Add(r.ValidFor).After(parent.NotAfter) {
		return Pair{}, fmt.Errorf("certs: the CA expires on %s, before the requested certificate: "+
			"request a shorter lifetime, or create a new CA",
			parent.NotAfter.UTC().Format(time.DateOnly))
	}
	template := newTemplate(r.CommonName, r.ValidFrom, r.ValidFor)
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	template.DNSNames = []string{r.Role.Name(r.Domain)}
	if r.Role == credential.RoleClient && r.ClientRole != "" {
		if err := access.ValidateRoleName(r.ClientRole); err != nil {
			return Pair{}, fmt.Errorf("certs: %w", err)
		}
		template.DNSNames = []string{r.ClientRole + "." + credential.RoleClient.Name(r.Domain)}
	}
	if r.Role == credential.RoleNode {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
		for _, id := range r.NodeIDs {
			template.DNSNames = append(template.DNSNames, id+"."+credential.RoleNode.Name(r.Domain))
		}
	}
	for _, host := range r.Hosts {
		if host == r.Domain || strings.HasSuffix(host, "."+r.Domain) {
			return Pair{}, fmt.Errorf("certs: host %s: names under %s are reserved for roles: use another host name",
				host, r.Domain)
		}
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	return sign(template, parent, signer.PrivateKey)
}

func newTemplate(name string, from time.Time, lifetime time.Duration) *x509.Certificate {
	return &x509.Certificate{ // CreateCertificate chooses the serial number
		Subject:   pkix.Name{Organization: []string{"ClusterKit"}, CommonName: name},
		NotBefore: from.Add(-clockSkewAllowance), NotAfter: from.Add(lifetime),
	}
}

// sign creates a certificate with a new key. If signerKey is nil, the certificate is self-signed.
func sign(template, parent *x509.Certificate, signerKey any) (Pair, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return Pair{}, fmt.Errorf("certs: generate a key: %w", err)
	}
	if signerKey == nil {
		signerKey = key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, &key.PublicKey, signerKey)
	if err != nil {
		return Pair{}, fmt.Errorf("certs: sign: %w", err)
	}
	return encodePair(der, key)
}

func encodePair(der []byte, key *ecdsa.PrivateKey) (Pair, error) {
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return Pair{}, fmt.Errorf("certs: encode the key: %w", err)
	}
	return Pair{
		Cert: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		Key:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}),
	}, nil
}
