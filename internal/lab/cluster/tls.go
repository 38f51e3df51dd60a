package cluster

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// CLIProgram is the directory of the clusterkit command, which issues the certificates.
const CLIProgram = "cmd/clusterkit"

// TLSConfig returns the configuration for clients of the cluster, or nil unless Spec.TLS is set.
func (c *Cluster) TLSConfig() *tls.Config { return c.transport.TLSClientConfig.Clone() }

func (c *Cluster) pemFile(name string) string { return filepath.Join(c.Spec.Dir, "certs", name+".pem") }

func (c *Cluster) runCertCommand(ctx context.Context, args ...string) error {
	cli, err := Build(ctx, CLIProgram)
	if err != nil {
		return err
	}
	args = append([]string{"cert"}, args...)
	args = append(args, "--dir", filepath.Dir(c.pemFile("ca")))
	output, err := exec.CommandContext(ctx, cli, args...).CombinedOutput() //#nosec G204 -- our own command
	if err != nil {
		return fmt.Errorf("clusterkit %v: %w: %s", args, err, output)
	}
	return nil
}

// createAuthority creates the certificate authority and the gossip key.
func (c *Cluster) createAuthority(ctx context.Context) error {
	if err := c.runCertCommand(ctx, "ca"); err != nil {
		return err
	}
	authority, err := os.ReadFile(c.pemFile("ca"))
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	c.transport.TLSClientConfig = &tls.Config{
		MinVersion: tls.VersionTLS13, RootCAs: roots, ServerName: "node.clusterkit",
	}
	gossipKey := make([]byte, 32)
	_, _ = rand.Read(gossipKey) // never fails
	c.Spec.Env["GOSSIP_KEYS"] = base64.StdEncoding.EncodeToString(gossipKey)
	c.Spec.Env["TLS_CA"] = c.pemFile("ca")
	c.Spec.Env["TLS_HTTP"] = "https"
	return nil
}

func (c *Cluster) issueCertificate(ctx context.Context, n *Node) error {
	n.scheme = "https"
	n.Setenv("TLS_CERT", c.pemFile(n.ID))
	n.Setenv("TLS_KEY", c.pemFile(n.ID+"-key"))
	return c.runCertCommand(ctx, "node", n.ID)
}
