package node_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/topology"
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
func (p *pki) files(pair authority.Pair) *config.TLS {
	p.t.Helper()
	dir, err := os.MkdirTemp(p.dir, "node-")
	if err != nil {
		p.t.Fatal(err)
	}
	out := &config.TLS{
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

// startTLSCluster starts n nodes on loopback. Each has its own certificate, and all share a gossip
// key.
func startTLSCluster(t *testing.T, n int, mode config.HTTPSecurity) (*pki, []*Node) {
	t.Helper()
	p := newPKI(t)
	var nodes []*Node
	for i := 1; i <= n; i++ {
		o := config.Options{NodeID: fmt.Sprintf("node-%d", i), GossipKeys: [][]byte{make([]byte, 32)}}
		o.TLS = p.files(p.issue(credential.RoleNode, o.NodeID))
		o.TLS.HTTP = mode
		if i > 1 {
			o.JoinAddr = nodes[0].HTTPAddr()
		}
		nodes = append(nodes, start(t, o))
	}
	for _, node := range nodes {
		awaitTopology(t, node, "all partitions to be healthy", func(topo *topology.Topology) bool {
			return len(topo.Nodes) == n && healthy(topo, min(n, 3))
		})
	}
	return p, nodes
}

// formWithTLS is like startTLSCluster, in virtual time.
func (c *cluster) formWithTLS(n int, mode config.HTTPSecurity) (*pki, []*Node) {
	c.t.Helper()
	p := newPKI(c.t)
	c.configure = func(_ int, o *clusterkit.Options) {
		f := p.files(p.issue(credential.RoleNode, o.NodeID))
		o.Security = clusterkit.Security{
			TLS:        &clusterkit.TLS{CA: f.CA, Cert: f.Cert, Key: f.Key, HTTP: clusterkit.HTTPSecurity(mode)},
			GossipKeys: [][]byte{make([]byte, 32)},
		}
	}
	return p, c.form(n)
}

// TestTLS_JoinRequiresAllCredentials checks that a node cannot join if any one credential is missing
// or wrong, and that its attempts do not affect the cluster.
func TestTLS_JoinRequiresAllCredentials(t *testing.T) {
	t.Parallel()
	p, nodes := startTLSCluster(t, 1, config.HTTPSMutual)
	foreign := newPKI(t)
	gossipKeys := [][]byte{make([]byte, 32)}
	addr := nodes[0].HTTPAddr()
	var starts sync.WaitGroup // each Start retries for five seconds
	for _, tc := range []struct {
		name string
		o    config.Options
		want string
	}{
		{"no TLS", config.Options{GossipKeys: gossipKeys}, ""},
		{
			"another CA",
			config.Options{TLS: foreign.files(foreign.issue(credential.RoleNode)), GossipKeys: gossipKeys},
			"",
		},
		{"another CA, trusting ours", config.Options{TLS: func() *config.TLS {
			f := foreign.files(foreign.issue(credential.RoleNode))
			if err := os.WriteFile(f.CA, append(p.ca.Cert, foreign.ca.Cert...), 0o600); err != nil {
				t.Fatal(err)
			}
			return f
		}(), GossipKeys: gossipKeys}, ""},
		{
			"a client's certificate",
			config.Options{TLS: p.files(p.issue(credential.RoleClient)), GossipKeys: gossipKeys},
			"not valid for server and client authentication",
		},
		{
			"another node's certificate",
			config.Options{TLS: p.files(p.issue(credential.RoleNode, "node-1")), GossipKeys: gossipKeys},
			"for NodeID node-1 and not for node-2",
		},
		{"no gossip key", config.Options{TLS: p.files(p.issue(credential.RoleNode, "node-2"))}, ""},
		{
			"another gossip key", config.Options{
				TLS: p.files(p.issue(credential.RoleNode, "node-2")), GossipKeys: [][]byte{[]byte("0123456789abcdef")},
			}, "",
		},
	} {
		tc.o.NodeID, tc.o.JoinAddr = "node-2", addr
		if tc.o.TLS != nil {
			tc.o.TLS.HTTP = config.HTTPSMutual
		}
		node := create(t, tc.o)
		starts.Go(func() {
			err := node.Start()
			switch {
			case tc.want != "" && (err == nil || !strings.Contains(err.Error(), tc.want)):
				t.Errorf("%s: Start: %v, want %q", tc.name, err, tc.want)
			case tc.want == "" && err != nil:
				t.Errorf("%s: Start = %v, want nil while the node keeps retrying", tc.name, err)
			case node.Topology().Bootstrapped():
				t.Errorf("%s: the unauthenticated node received the topology", tc.name)
			}
		})
	}
	starts.Wait()
	if topo := nodes[0].Topology(); len(topo.Nodes) != 1 {
		t.Errorf("the cluster has %d nodes, want 1", len(topo.Nodes))
	}
	if n := nodes[0].Gossip().Members(); len(n) != 1 {
		t.Errorf("gossip members = %v, want one", n)
	}
}

func TestMetrics_ReportCertificateExpiry(t *testing.T) {
	t.Parallel()
	_, nodes := startTLSCluster(t, 1, config.HTTPPlain)
	w := httptest.NewRecorder()
	nodes[0].Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://127.0.0.1/metrics", nil))
	for _, file := range []string{nodes[0].Options().TLS.Cert, nodes[0].Options().TLS.CA} {
		want := `clusterkit_certificate_remaining_seconds{file="` + file + `"} `
		if !strings.Contains(w.Body.String(), want) {
			t.Errorf("the metrics do not contain %s", want)
		}
	}
}
