// Package certstest generates certificate files for tests of clusters that use TLS.
package certstest

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
)

// Files is a directory that holds a CA certificate (ca.pem) and the certificates and keys that the CA
// issued (NAME.pem and NAME-key.pem).
type Files struct {
	dir string
	ca  authority.Pair
}

// New creates a CA in a temporary directory. It issues a certificate for each node ID, a client
// certificate named "ops", and a certificate named "elsewhere" for a node of another cluster that
// shares the CA. The certificates are valid for one hour. New fails the test on any error.
func New(t *testing.T, nodes ...string) Files {
	t.Helper()
	ca, err := authority.NewCA("test", time.Now(), 24*time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	f := Files{dir: t.TempDir(), ca: ca}
	f.write(t, "ca.pem", ca.Cert)
	for _, id := range nodes {
		f.issue(t, id, authority.Request{
			Role: credential.RoleNode, Domain: credential.DefaultDomain, NodeIDs: []string{id},
		})
	}
	f.issue(t, "ops", authority.Request{Role: credential.RoleClient, Domain: credential.DefaultDomain})
	f.issue(t, "elsewhere", authority.Request{Role: credential.RoleNode, Domain: "elsewhere"})
	return f
}

// IssueRole issues a new client certificate with a role, and returns its name.
func (f Files) IssueRole(t *testing.T, role string) string {
	t.Helper()
	name := role + "-" + rand.Text()
	f.issue(t, name, authority.Request{Role: credential.RoleClient, Domain: credential.DefaultDomain, ClientRole: role})
	return name
}

func (f Files) issue(t *testing.T, name string, r authority.Request) {
	t.Helper()
	r.ValidFrom = time.Now()
	r.ValidFor = time.Hour
	p, err := f.ca.Issue(r)
	if err != nil {
		t.Fatal(err)
	}
	f.write(t, name+".pem", p.Cert)
	f.write(t, name+"-key.pem", p.Key)
}

func (f Files) write(t *testing.T, name string, b []byte) {
	t.Helper()
	if err := os.WriteFile(f.path(name), b, 0o600); err != nil {
		t.Fatal(err)
	}
}

func (f Files) path(name string) string { return filepath.Join(f.dir, name) }

// Paths returns the paths of the CA certificate and of the named certificate and its key.
func (f Files) Paths(name string) (ca, cert, key string) {
	return f.path("ca.pem"), f.path(name + ".pem"), f.path(name + "-key.pem")
}

// TLS returns the TLS options for the given node, with the given security mode for HTTP.
func (f Files) TLS(node string, http clusterkit.HTTPSecurity) *clusterkit.TLS {
	ca, cert, key := f.Paths(node)
	return &clusterkit.TLS{CA: ca, Cert: cert, Key: key, HTTP: http}
}
