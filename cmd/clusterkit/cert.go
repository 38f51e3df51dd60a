package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/internal/util/setting"
)

// certCmd groups the commands that create the files for Security.TLS.
type certCmd struct {
	CA     certCACmd     `cmd:"" help:"Create the certificate authority (CA) of a cluster."`
	Node   certNodeCmd   `cmd:"" help:"Issue a node certificate."`
	Client certClientCmd `cmd:"" help:"Issue a client certificate for the HTTP API. It cannot act as a node."`
}

// Help implements kong.HelpProvider.
func (*certCmd) Help() string {
	return `A cluster with a secret needs these commands only for client certificates:

    clusterkit cert client billing-1 --role billing --secret-file secret

To use your own authority instead of a secret, run these on a machine that only you can access:

    clusterkit cert ca
    clusterkit cert node node-1 --host 10.0.0.1
    clusterkit cert node node-2 --host 10.0.0.2
    clusterkit cert client billing-1 --role billing
    clusterkit keys generate

` + "Install ca.pem, node-1.pem and node-1-key.pem on node-1 (Security.TLS), and the gossip key on every node " +
		"(Security.GossipKeys). Keep ca-key.pem private: it can issue node certificates, and no node needs it. " +
		"The commands never overwrite existing files."
}

// certDir is the directory that holds the CA and the certificates that it issues.
type certDir struct {
	Dir string `type:"path" default:"certs" placeholder:"DIR" help:"Directory for the CA and the certificates that it issues. Default: certs."`
}

const (
	caCertFile = "ca.pem"
	caKeyFile  = "ca-key.pem"
	oneDay     = 24 * time.Hour
	maxDays    = 36500 // the longest validity period, about 100 years
)

// writePair writes a certificate and its key with owner-only permissions. It never overwrites a file.
func (d certDir) writePair(name string, pair authority.Pair) (certFile, keyFile string, err error) {
	if err := os.MkdirAll(d.Dir, 0o700); err != nil {
		return "", "", err
	}
	certFile, keyFile = filepath.Join(d.Dir, name+".pem"), filepath.Join(d.Dir, name+"-key.pem")
	for _, f := range []string{certFile, keyFile} {
		if _, err := os.Lstat(f); err == nil {
			return "", "", fmt.Errorf("%s exists, so nothing was written: remove it, or use another --dir", f)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return "", "", err
		}
	}
	if err := createFile(keyFile, pair.Key); err != nil {
		return "", "", err
	}
	if err := createFile(certFile, pair.Cert); err != nil {
		return "", "", errors.Join(err, os.Remove(keyFile))
	}
	return certFile, keyFile, nil
}

// createFile writes a new file, and fails if it exists. It removes the file if the write fails.
func createFile(name string, b []byte) error {
	//#nosec G304 -- the operator chooses the output path
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	err = fsutil.RestrictToOwner(name)
	if err == nil {
		_, err = f.Write(b)
	}
	err = errors.Join(err, f.Sync(), f.Close())
	if err != nil {
		return errors.Join(err, os.Remove(name))
	}
	return nil
}

// loadCA reads the CA certificate and its key.
func (d certDir) loadCA() (authority.Pair, error) {
	cert, certErr := certs.ReadCertificates(filepath.Join(d.Dir, caCertFile))
	key, keyErr := setting.ReadFile(filepath.Join(d.Dir, caKeyFile))
	if keyErr != nil {
		keyErr = fmt.Errorf("%s: %w", filepath.Join(d.Dir, caKeyFile), keyErr)
	}
	pair, err := authority.Pair{Cert: cert, Key: []byte(key)}, cmp.Or(certErr, keyErr)
	if errors.Is(err, fs.ErrNotExist) {
		return pair, fmt.Errorf("%w: create a CA with `clusterkit cert ca`, or set --dir to its directory; "+
			"for a client of a cluster with a secret, set --secret-file", err)
	}
	return pair, err
}

// validityPeriod validates the value of --days and converts it to a duration.
func validityPeriod(days int) (time.Duration, error) {
	if days < 1 || days > maxDays {
		return 0, fmt.Errorf("--days %d is out of range: use 1 to %d", days, maxDays)
	}
	return time.Duration(days) * oneDay, nil
}

// certCACmd creates a self-signed CA.
type certCACmd struct {
	certDir
	Name string `default:"ClusterKit" help:"Display name of the CA."`
	Days int    `default:"3650" help:"Validity period in days."`
}

// Run creates the CA and prints the paths of its files.
func (c *certCACmd) Run(e *env) error {
	validity, err := validityPeriod(c.Days)
	if err != nil {
		return err
	}
	pair, err := authority.NewCA(c.Name, e.now(), validity)
	if err != nil {
		return err
	}
	cert, key, err := c.writePair("ca", pair)
	if err != nil {
		return err
	}
	safePrintf(e.stdout, "%s  CA certificate: distribute it to every node and client\n", cert)
	safePrintf(e.stdout, "%s  CA private key: keep it secret\n", key)
	return nil
}

// issueFlags are the flags shared by the commands that issue a certificate.
type issueFlags struct {
	certDir
	Host   []string `type:"list" placeholder:"HOST" help:"Host name or IP address at which browsers reach the HTTP API. Repeatable. Not needed between nodes."`
	Domain string   `default:"clusterkit" help:"DNS suffix of the role names in certificates (Security.TLS.Domain)."`
	Days   int      `default:"365" help:"Validity period in days."`
}

// issue signs one certificate with the CA from loadCA, writes it, and prints the paths of its files.
func (f issueFlags) issue(e *env, loadCA func() (authority.Pair, error), name string, request authority.Request) error {
	validity, err := validityPeriod(f.Days)
	if err != nil {
		return err
	}
	if err := credential.ValidateDomain(f.Domain); err != nil {
		return fmt.Errorf("--domain %w", err)
	}
	ca, err := loadCA()
	if err != nil {
		return err
	}
	request.Domain = f.Domain
	request.Hosts = f.Host
	request.CommonName = name
	request.ValidFrom = e.now()
	request.ValidFor = validity
	pair, err := ca.Issue(request)
	if err != nil {
		return err
	}
	cert, key, err := f.writePair(name, pair)
	if err != nil {
		return err
	}
	safePrintf(e.stdout, "%s  valid until %s\n%s\n", cert, e.now().Add(validity).UTC().Format(time.DateOnly), key)
	return nil
}

// certNodeCmd issues a node certificate.
type certNodeCmd struct {
	issueFlags
	NodeID []string `arg:"" optional:"" name:"node-id" help:"Node ID that the certificate is valid for. List several to share one certificate."`
	Any    bool     `help:"Make the certificate valid for any node ID. Its holder can join under any unused ID."`
}

// Run issues the certificate. Its files are named after the first node ID.
func (c *certNodeCmd) Run(e *env) error {
	if c.Any == (len(c.NodeID) > 0) {
		return errors.New("specify either a NodeID or --any, but not both")
	}
	name := "node"
	for _, id := range c.NodeID {
		// Validate checks a whole node, so fill the other required fields with placeholders.
		node := topology.Node{ID: id, UUID: "probe", Incarnation: 1}
		if err := node.Validate(); err != nil {
			return err
		}
		name = c.NodeID[0]
	}
	return c.issue(e, c.loadCA, name, authority.Request{Role: credential.RoleNode, NodeIDs: c.NodeID})
}

// certClientCmd issues a client certificate.
type certClientCmd struct {
	issueFlags
	secretFlag
	Name string `arg:"" help:"Display name of the client, also used for its file names."`
	Role string `placeholder:"ROLE" help:"Role in Security.Roles that the certificate has. Without it, the certificate has the role \"client\", which may read and write all data if the nodes define no roles."`
}

// Run issues the certificate. Its files are named after the client.
func (c *certClientCmd) Run(e *env) error {
	if c.Name == "" || strings.ContainsAny(c.Name, `/\`) || strings.HasPrefix(c.Name, ".") {
		return fmt.Errorf("invalid client name %q: it is used as a file name, so use no slash and no leading dot",
			c.Name)
	}
	return c.issue(e, c.loadIssuer, c.Name, authority.Request{Role: credential.RoleClient, ClientRole: c.Role})
}

// loadIssuer returns the authority of the first secret, or without a secret the CA in the directory.
func (c *certClientCmd) loadIssuer() (authority.Pair, error) {
	if !c.hasSecret() {
		return c.loadCA()
	}
	if _, err := c.loadCA(); err == nil {
		return authority.Pair{}, fmt.Errorf("both the secret and the CA in %s could sign: "+
			"use another --dir, or remove --secret-file and its variables", c.Dir)
	}
	if c.Domain != credential.DefaultDomain {
		return authority.Pair{}, errors.New("a cluster with a secret has no domain of its own: remove --domain")
	}
	secrets, err := c.loadSecrets()
	if err != nil {
		return authority.Pair{}, err
	}
	return authority.FromSecret(secrets[0])
}
