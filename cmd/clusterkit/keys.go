package main

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/util/setting"
)

// secretFlag gives a command the cluster's secret. It reads the nodes' variables too, so that a command needs no flag
// in a node's container.
type secretFlag struct {
	SecretFile string `env:"CLUSTER_SECRET_FILE" placeholder:"FILE" help:"File with the cluster's secret, or with several during a rotation. CLUSTER_SECRET may hold its content instead."`
}

// hasSecret reports whether the user has given a secret.
func (f secretFlag) hasSecret() bool {
	return f.SecretFile != "" || setting.Trim(os.Getenv("CLUSTER_SECRET")) != ""
}

// loadSecrets returns at least one secret. Its errors omit the path, which may be a misplaced secret.
func (f secretFlag) loadSecrets() ([]credential.Secret, error) {
	if !f.hasSecret() {
		return nil, errors.New("the command needs the cluster's secret: set --secret-file or CLUSTER_SECRET_FILE")
	}
	source := "CLUSTER_SECRET"
	text, err := setting.Variable(source)
	if f.SecretFile != "" {
		source = "--secret-file"
		text, err = setting.ReadFile(f.SecretFile)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", source, err)
	}
	secrets, err := credential.ParseSecrets(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", source, err)
	}
	return secrets, nil
}

// keysCmd groups the commands for the cluster's secret.
type keysCmd struct {
	Generate keysGenerateCmd `cmd:"" help:"Print a new secret for a cluster. It can also serve as a gossip key."`
	Show     keysShowCmd     `cmd:"" help:"Print the authority's certificate and the operators' token of a secret."`
}

type keysGenerateCmd struct{}

// Run prints the secret.
func (c *keysGenerateCmd) Run(e *env) error {
	safePrintf(e.stdout, "%s\n", authority.NewSecret())
	return nil
}

// keysShowCmd prints what a client needs that must not hold the secret.
type keysShowCmd struct {
	secretFlag
	Part string   `arg:"" optional:"" enum:"all,ca,token" default:"all" help:"What to print: all, ca or token."`
	Host []string `type:"list" placeholder:"HOST" help:"Name, IP address or network under which clients reach the nodes. A name includes its subdomains. Repeatable. Default: all private IP addresses."`
}

// Help implements kong.HelpProvider.
func (*keysShowCmd) Help() string {
	return `Prometheus, curl, a browser and people without the secret verify a node with the certificate:

    clusterkit keys show ca --secret-file secret > ca.pem
    clusterkit keys show token --secret-file secret > token
    curl --cacert ca.pem https://10.0.0.1:8080/status

` + "The certificate is public. It is valid only for localhost, node.clusterkit and the hosts in --host, because " +
		"every node can sign with it. Before you import it into a browser, list exactly your nodes there. " +
		"A client that dials an IP address, even 127.0.0.1, needs the node's own IP address in that list.\n\n" +
		"The token allows every operation and all data, but does not let its holder act as a node. Neither reveals " +
		"the secret. For a list of secrets, the command prints all authorities, and the token of the first."
}

// Run prints nothing if it fails.
func (c *keysShowCmd) Run(e *env) error {
	secrets, err := c.loadSecrets()
	if err != nil {
		return err
	}
	var certificates []byte
	for _, s := range secrets {
		certificate, err := authority.Export(s, c.Host)
		if err != nil {
			return err
		}
		certificates = append(certificates, certificate...)
	}
	output := map[string]string{"ca": string(certificates), "token": secrets[0].Token() + "\n"}
	output["all"] = output["ca"] + output["token"]
	_, err = io.WriteString(e.stdout, output[c.Part])
	return err
}
