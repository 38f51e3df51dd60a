package credential

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
)

// DefaultDomain is the default suffix of role names, as in "node.clusterkit".
const DefaultDomain = "clusterkit"

const (
	// maxDomainBytes limits the domain, so that a role name with a NodeID is still a valid DNS name.
	maxDomainBytes = 100
	// maxLabelBytes is the length limit for one label of a DNS name (RFC 1035).
	maxLabelBytes = 63
)

// Role defines what the holder of a certificate may do.
type Role string

// The roles. A node may do everything that a client may. RoleOperator is for a client that holds the cluster's secret.
const (
	RoleNode     Role = "node"
	RoleClient   Role = "client"
	RoleOperator Role = "operator"
)

// Name returns the DNS name that represents the role in a certificate.
func (r Role) Name(domain string) string { return string(r) + "." + domain }

// ValidateDomain returns an error unless domain is a lowercase DNS name of at most 100 characters.
func ValidateDomain(domain string) error {
	if len(domain) > maxDomainBytes {
		return fmt.Errorf("%.40q… has %d characters: use at most 100", domain, len(domain))
	}
	for label := range strings.SplitSeq(domain, ".") {
		ok := label != "" && len(label) <= maxLabelBytes && label[0] != '-' && label[len(label)-1] != '-'
		for _, c := range label {
			ok = ok && ((c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '-')
		}
		if !ok {
			return fmt.Errorf("%q: use a domain name of a-z, 0-9, - and dots, for example orders.clusterkit", domain)
		}
	}
	return nil
}

// HasRole reports whether cert contains the exact name of the role. Wildcards do not match.
func HasRole(cert *x509.Certificate, role Role, domain string) bool {
	return slices.Contains(cert.DNSNames, role.Name(domain))
}

// NodeIDs returns the NodeIDs that cert is restricted to. An empty result means any node.
func NodeIDs(cert *x509.Certificate, domain string) []string {
	var ids []string
	for _, name := range cert.DNSNames {
		if id, ok := strings.CutSuffix(name, "."+RoleNode.Name(domain)); ok && id != "" {
			ids = append(ids, id)
		}
	}
	return ids
}

// clientRole returns the access role that cert names as <role>.client.<domain>. It returns "" unless there is
// exactly one such name, and that name is valid.
//
// Such a certificate lacks the name client.<domain>, so a node that predates roles refuses it.
func clientRole(cert *x509.Certificate, domain string) string {
	var roles []string
	for _, name := range cert.DNSNames {
		if role, ok := strings.CutSuffix(name, "."+RoleClient.Name(domain)); ok {
			roles = append(roles, role)
		}
	}
	if len(roles) != 1 || access.ValidateRoleName(roles[0]) != nil {
		return ""
	}
	return roles[0]
}

// Identify returns the identity of a verified certificate at the HTTP API, or false if it has none.
func Identify(cert *x509.Certificate, domain string) (access.Identity, bool) {
	role := clientRole(cert, domain)
	switch {
	case role != "":
	case HasRole(cert, RoleNode, domain):
		role = access.NodeRole
	case HasRole(cert, RoleOperator, domain):
		role = access.OperatorRole
	case HasRole(cert, RoleClient, domain):
		role = access.DefaultRole
	default:
		return access.Identity{}, false
	}
	return access.Identity{Role: role, Name: access.Fingerprint(cert.RawSubjectPublicKeyInfo)}, true
}
