package cluster

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
)

// CLIProgram is the directory of the clusterkit command, which creates certificates and secrets.
const CLIProgram = "cmd/clusterkit"

// TLSConfig returns the configuration for clients of the cluster, or nil unless Spec.IsSecure.
func (c *Cluster) TLSConfig() *tls.Config { return c.transport.TLSClientConfig.Clone() }

// CAFile returns the path of the certificate with which a client verifies the nodes. It exists if Spec.IsSecure.
func (c *Cluster) CAFile() string { return c.pemFile("ca") }

func (c *Cluster) certsDir() string { return filepath.Join(c.Spec.Dir, "certs") }

func (c *Cluster) pemFile(name string) string { return filepath.Join(c.certsDir(), name+".pem") }

// runLocalCommand runs a command of CLIProgram that needs no node, and returns its standard output.
func runLocalCommand(ctx context.Context, args ...string) ([]byte, error) {
	cli, err := Build(ctx, CLIProgram)
	if err != nil {
		return nil, err
	}
	var stderr bytes.Buffer
	cmd := Command(ctx, cli, args...)
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("clusterkit %v: %w: %s", args, err, stderr.Bytes())
	}
	return output, nil
}

// createCredentials creates what all nodes share, and makes this program trust them.
func (c *Cluster) createCredentials(ctx context.Context) error {
	create := c.createAuthority
	if c.Spec.Secret {
		create = c.createSecret
	}
	if err := create(ctx); err != nil {
		return err
	}
	authority, err := os.ReadFile(c.CAFile())
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	c.transport.TLSClientConfig = &tls.Config{
		MinVersion: tls.VersionTLS13, RootCAs: roots, ServerName: "node.clusterkit",
	}
	c.Spec.Env["TLS_HTTP"] = "https"
	return nil
}

// createSecret creates the secret, and CAFile from it.
func (c *Cluster) createSecret(ctx context.Context) error {
	secret, err := runLocalCommand(ctx, "keys", "generate")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(c.certsDir(), 0o700); err != nil {
		return err
	}
	file := filepath.Join(c.certsDir(), "secret")
	if err := os.WriteFile(file, secret, 0o600); err != nil {
		return err
	}
	c.Spec.Env["CLUSTER_SECRET"] = string(bytes.TrimSpace(secret))
	authority, err := runLocalCommand(ctx, "keys", "show", "ca", "--secret-file", file)
	if err != nil {
		return err
	}
	return os.WriteFile(c.CAFile(), authority, 0o600)
}

// createAuthority creates the certificate authority and the gossip key.
func (c *Cluster) createAuthority(ctx context.Context) error {
	gossipKey := make([]byte, 32)
	_, _ = rand.Read(gossipKey) // never fails
	c.Spec.Env["GOSSIP_KEYS"] = base64.StdEncoding.EncodeToString(gossipKey)
	c.Spec.Env["TLS_CA"] = c.CAFile()
	_, err := runLocalCommand(ctx, "cert", "ca", "--dir", c.certsDir())
	return err
}

func (c *Cluster) issueCertificate(ctx context.Context, n *Node) error {
	n.Setenv("TLS_CERT", c.pemFile(n.ID))
	n.Setenv("TLS_KEY", c.pemFile(n.ID+"-key"))
	_, err := runLocalCommand(ctx, "cert", "node", n.ID, "--dir", c.certsDir())
	return err
}
