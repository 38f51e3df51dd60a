package authority

import (
	"crypto"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
)

// NewSecret returns a random secret in the form that credential.ParseSecrets accepts. It is also a valid gossip key.
func NewSecret() string {
	var random [credential.SecretRandomBytes]byte
	_, _ = rand.Read(random[:]) // never fails
	return credential.EncodeSecret(random)
}

// FromSecret returns the authority of a secret, to issue client certificates with it.
func FromSecret(s credential.Secret) (Pair, error) {
	derived, err := s.Authority()
	if err != nil {
		return Pair{}, err
	}
	return encodePair(derived.Certificate.Raw, derived.Key)
}

var (
	// localHosts are always permitted, because a node puts its loopback addresses next to its other IP addresses.
	localHosts = []string{credential.DefaultDomain, "localhost", "127.0.0.0/8", "::1"}
	// privateNetworks are those of RFC 1918, RFC 6598 and RFC 4193. No public site has such an address.
	privateNetworks = []string{"10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"}
)

// Export returns the certificate with which a client verifies the nodes that use a secret, in PEM form. It does not
// reveal the secret, never expires, and is the same on each call.
//
// Every node can sign with the authority, so the certificate has name constraints (RFC 5280, 4.2.1.10). It permits
// only the names of roles, localhost, and hosts. A host is an IP address, a network such as 10.0.0.0/24, or a name with
// its subdomains. The default for hosts is all private networks. The error names an invalid host.
func Export(s credential.Secret, hosts []string) ([]byte, error) {
	derived, err := s.Authority()
	if err != nil {
		return nil, err
	}
	if len(hosts) == 0 {
		hosts = privateNetworks
	}
	template := *derived.Certificate
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	template.PermittedDNSDomainsCritical = true // This flag covers all kinds of constraints.
	for _, host := range slices.Concat(localHosts, hosts) {
		if err := permit(&template, host); err != nil {
			return nil, err
		}
	}
	// Some clients refuse a certificate if they know another with the same issuer and serial number.
	digest := sha256.Sum256([]byte(strings.Join(hosts, " ")))
	template.SerialNumber = new(big.Int).SetBytes(digest[:16])
	signer := deterministicSigner{derived.Key}
	der, err := x509.CreateCertificate(rand.Reader, &template, &template, signer.Public(), signer)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), nil
}

// permit adds a host to the name constraints of a CA.
func permit(ca *x509.Certificate, host string) error {
	network, err := netip.ParsePrefix(host)
	if ip, ipErr := netip.ParseAddr(host); ipErr == nil {
		network, err = ip.Unmap().Prefix(ip.Unmap().BitLen())
	}
	if err == nil {
		ca.PermittedIPRanges = append(ca.PermittedIPRanges, &net.IPNet{
			IP: network.Masked().Addr().AsSlice(), Mask: net.CIDRMask(network.Bits(), network.Addr().BitLen()),
		})
		return nil
	}
	name := strings.TrimSuffix(strings.ToLower(host), ".")
	if credential.ValidateDomain(name) != nil {
		return fmt.Errorf("host %q is invalid: use a name, an IP address or a network, without a port", host)
	}
	ca.PermittedDNSDomains = append(ca.PermittedDNSDomains, name)
	return nil
}

// deterministicSigner signs with an ECDSA key as in RFC 6979, so that the same input gives the same certificate.
type deterministicSigner struct{ crypto.Signer }

// Sign implements crypto.Signer.
func (s deterministicSigner) Sign(_ io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	return s.Signer.Sign(nil, digest, opts)
}
