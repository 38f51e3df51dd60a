package node_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// pki is a test CA with a directory for certificate files.
type pki struct {
	t   *testing.T
	ca  authority.Pair
	dir string
}

func newPKI(t *testing.T) *pki {
	t.Helper()
	ca, err := authority.NewCA("test", time.Now(), 24*time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return &pki{t: t, ca: ca, dir: t.TempDir()}
}

// issue returns a new certificate and key for the role and the node IDs.
func (p *pki) issue(role credential.Role, ids ...string) authority.Pair {
	p.t.Helper()
	pair, err := p.ca.Issue(authority.Request{
		Role: role, Domain: credential.DefaultDomain, NodeIDs: ids, ValidFrom: time.Now(), ValidFor: time.Hour,
	})
	if err != nil {
		p.t.Fatal(err)
	}
	return pair
}

// files writes the CA certificate and the key pair to disk, and returns their paths.
func (p *pki) files(pair authority.Pair) *clusterkit.TLS {
	p.t.Helper()
	dir, err := os.MkdirTemp(p.dir, "node-")
	if err != nil {
		p.t.Fatal(err)
	}
	out := &clusterkit.TLS{
		CA: filepath.Join(dir, "ca.pem"), Cert: filepath.Join(dir, "node.pem"),
		Key: filepath.Join(dir, "node-key.pem"),
	}
	for name, b := range map[string][]byte{out.CA: p.ca.Cert, out.Cert: pair.Cert, out.Key: pair.Key} {
		if err := os.WriteFile(name, b, 0o600); err != nil {
			p.t.Fatal(err)
		}
	}
	return out
}

// secure gives a node its own certificate and the common gossip key.
func (p *pki) secure(o *clusterkit.Options) {
	o.Security = clusterkit.Security{
		TLS: p.files(p.issue(credential.RoleNode, o.NodeID)), GossipKeys: [][]byte{make([]byte, 32)},
	}
}

// client returns an HTTPS client on the network. It presents pair unless pair is nil.
func (p *pki) client(network clusterkit.Network, pair *authority.Pair) *http.Client {
	p.t.Helper()
	serverName := credential.RoleNode.Name(credential.DefaultDomain)
	tlsConfig := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: serverName}
	tlsConfig.RootCAs.AppendCertsFromPEM(p.ca.Cert)
	if pair != nil {
		certificate, err := tls.X509KeyPair(pair.Cert, pair.Key)
		if err != nil {
			p.t.Fatal(err)
		}
		tlsConfig.Certificates = []tls.Certificate{certificate}
	}
	return newHTTPClient(network, tlsConfig)
}

// newHTTPClient returns a client on the network. It uses the given TLS configuration for HTTPS.
func newHTTPClient(network clusterkit.Network, tlsConfig *tls.Config) *http.Client {
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		return network.DialContext(ctx, addr)
	}
	return &http.Client{
		Transport: &http.Transport{DialContext: dial, TLSClientConfig: tlsConfig, DisableKeepAlives: true},
		Timeout:   waitTimeout,
	}
}

func TestTLS_ClusterServesAndFailsOver(t *testing.T) {
	runWithFixedAddresses(t, testTLSClusterServesAndFailsOver)
}

func testTLSClusterServesAndFailsOver(t *testing.T, c *cluster) {
	issuer := newPKI(t)
	for i := range 3 {
		c.set(i, issuer.secure, func(o *clusterkit.Options) { o.Security.TLS.HTTP = clusterkit.HTTPSMutual })
	}
	nodes := c.form(3)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := nodes[1].Operator.Operate(ctx, fsm.PutData{Key: "k", Value: []byte("v")}); err != nil {
		t.Fatal(err)
	}
	url := "https://" + httpAddr(2) + "/cluster"
	clientCert := issuer.issue(credential.RoleClient)
	resp, err := issuer.client(c.Network(2), &clientCert).Get(url)
	if err != nil {
		t.Fatalf("a client with a certificate: %v", err)
	}
	_ = resp.Body.Close()
	if status, _ := fetch(t, issuer.client(c.Network(2), nil), url, ""); status != http.StatusForbidden {
		t.Errorf("a client without a certificate got %d, want 403", status)
	}
	plain := newHTTPClient(c.Network(2), nil)
	if status, _ := fetch(t, plain, "http://"+httpAddr(2)+"/cluster", ""); status != http.StatusBadRequest {
		t.Errorf("plain HTTP got %d, want 400", status)
	}
	if err := nodes[0].Stop(); err != nil {
		t.Fatal(err)
	}
	for _, node := range nodes[1:] {
		awaitTopology(t, node, "new primaries", func(topo *topology.Topology) bool {
			for _, part := range topo.Partitions {
				if part.Primary == "node-1" || part.Primary == "" {
					return false
				}
			}
			return topo.Node("node-1").State == topology.NodeDown
		})
	}
}
