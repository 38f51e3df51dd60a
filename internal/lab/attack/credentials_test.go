//go:build linux

package attack

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// credentials are what an operator creates for a cluster with the clusterkit command: a secret, or an own authority
// with a gossip key and a token.
type credentials struct {
	t         *testing.T
	dir       string // holds their files
	secret    string // empty with an own authority
	token     string // the operators' token
	gossipKey []byte
}

// forBothCredentials runs a test with a secret, and again with an own authority.
func forBothCredentials(t *testing.T, test func(*testing.T, *credentials)) {
	t.Run("secret", func(t *testing.T) { test(t, newSecret(t)) })
	t.Run("own authority", func(t *testing.T) { test(t, newAuthority(t)) })
}

func newSecret(t *testing.T) *credentials {
	t.Helper()
	return fromSecret(t, mustRunCLI(t, "keys", "generate"))
}

// fromSecret returns everything that the holder of a secret can derive.
func fromSecret(t *testing.T, text string) *credentials {
	t.Helper()
	c := &credentials{t: t, dir: t.TempDir(), secret: text}
	c.write("secret", text)
	c.write("ca.pem", mustRunCLI(t, "keys", "show", "ca", "--secret-file", c.path("secret")))
	c.token = mustRunCLI(t, "keys", "show", "token", "--secret-file", c.path("secret"))
	c.write("token", c.token)
	c.gossipKey = parseSecrets(t, text)[0].GossipKey()
	return c
}

func newAuthority(t *testing.T) *credentials {
	t.Helper()
	c := &credentials{t: t, dir: t.TempDir(), token: rand.Text(), gossipKey: []byte(rand.Text()[:16])}
	mustRunCLI(t, "cert", "ca", "--dir", c.dir)
	c.write("token", c.token)
	return c
}

// unrelated returns new credentials of the same kind.
func (c *credentials) unrelated() *credentials {
	if c.secret != "" {
		return newSecret(c.t)
	}
	return newAuthority(c.t)
}

func parseSecrets(t *testing.T, text string) []credential.Secret {
	t.Helper()
	secrets, err := credential.ParseSecrets(text)
	must(t, err)
	return secrets
}

func (c *credentials) path(name string) string { return filepath.Join(c.dir, name) }

func (c *credentials) write(name, content string) string {
	must(c.t, os.WriteFile(c.path(name), []byte(content+"\n"), 0o600))
	return c.path(name)
}

func (c *credentials) read(name string) string {
	content, err := os.ReadFile(c.path(name))
	must(c.t, err)
	return string(content)
}

// asOperator returns the header with the operators' token.
func (c *credentials) asOperator() string { return "Authorization: Bearer " + c.token }

// issue runs "clusterkit cert" unless the certificate exists, and returns the paths of it and of its key.
func (c *credentials) issue(kind, name string, flags ...string) (cert, key string) {
	cert, key = c.path(name+".pem"), c.path(name+"-key.pem")
	if _, err := os.Stat(cert); err != nil {
		mustRunCLI(c.t, append([]string{"cert", kind, name, "--dir", c.dir}, flags...)...)
	}
	return cert, key
}

// configure gives a node its credentials.
func (c *credentials) configure(n *cluster.Node) {
	if c.secret != "" {
		n.Setenv("CLUSTER_SECRET_FILE", c.path("secret"))
		return
	}
	cert, key := c.issue("node", n.ID)
	n.Setenv("TLS_CA", c.path("ca.pem"))
	n.Setenv("TLS_CERT", cert)
	n.Setenv("TLS_KEY", key)
	n.Setenv("GOSSIP_KEYS", base64.StdEncoding.EncodeToString(c.gossipKey))
	n.Setenv("AUTH_TOKEN", c.token)
	n.Setenv("ENCRYPTED_NETWORK", "true") // Without TLS_HTTP, the API uses plain HTTP.
}

// nodeStore returns the certificates that the node with the given ID has.
func (c *credentials) nodeStore(id string) *certs.Store {
	config := certs.Config{Domain: credential.DefaultDomain, NodeID: id, Logger: slog.New(slog.DiscardHandler)}
	if c.secret != "" {
		config.Secrets = parseSecrets(c.t, c.secret)
	} else {
		config.CA = c.path("ca.pem")
		config.Cert, config.Key = c.issue("node", id)
	}
	store, err := certs.Open(config)
	must(c.t, err)
	return store
}

func (c *credentials) nodeCertificate(id string) tls.Certificate {
	return c.nodeStore(id).ClientConfig().Certificates[0]
}

// clientCertificate returns a certificate from "clusterkit cert client". The role may be empty.
func (c *credentials) clientCertificate(name, role string) tls.Certificate {
	flags := []string{"--role=" + role}
	if c.secret != "" {
		flags = append(flags, "--secret-file", c.path("secret"))
	}
	certificate, err := tls.LoadX509KeyPair(c.issue("client", name, flags...))
	must(c.t, err)
	return certificate
}

// operatorCertificate returns the certificate that the CLI and the Go client derive from the secret.
func (c *credentials) operatorCertificate() tls.Certificate {
	config, err := clientauth.DeriveTLS(parseSecrets(c.t, c.secret), false)
	must(c.t, err)
	return config.Certificates[0]
}

// presenting returns the configuration of a client that does not verify the server, so that every refusal is the
// server's. It presents the certificate even if the server asks for another authority. The zero value stands for none.
func presenting(certificate tls.Certificate) *tls.Config {
	return &tls.Config{
		InsecureSkipVerify:   true, //#nosec G402 -- see above
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certificate, nil },
	}
}

// noCertificate is the argument of presenting for a client that has none.
var noCertificate tls.Certificate

// runCLI runs the clusterkit command, and returns its standard output. The error includes its standard error.
func runCLI(t *testing.T, args ...string) (string, error) {
	t.Helper()
	needProcesses(t)
	program, err := cluster.Build(t.Context(), cluster.CLIProgram)
	must(t, err)
	var stderr bytes.Buffer
	cmd := cluster.Command(t.Context(), program, args...)
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("clusterkit %v: %w: %s", args, err, &stderr)
	}
	return strings.TrimSpace(string(output)), err
}

func mustRunCLI(t *testing.T, args ...string) string {
	t.Helper()
	output, err := runCLI(t, args...)
	must(t, err)
	return output
}
