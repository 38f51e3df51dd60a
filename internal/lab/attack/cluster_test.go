//go:build linux

package attack

import (
	"context"
	"encoding/base64"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/certrole"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster/network"
)

var binary = flag.String("node", "", "path of the node binary (examples/tableserver); scripts/test.sh attack sets it")

// testNetwork connects this program to the hosts of all tests. It is nil if the tests are skipped.
var testNetwork *network.Network

// skipReason explains why the cluster tests cannot run. It is empty if they can.
var skipReason string

func TestMain(m *testing.M) {
	flag.Parse()
	if err := network.Supported(); *binary == "" {
		skipReason = "no node binary given; run `scripts/test.sh attack`"
	} else if err != nil {
		skipReason = err.Error()
	}
	if skipReason != "" {
		os.Exit(m.Run())
	}
	inside, code, err := network.Isolate()
	if inside && err == nil {
		testNetwork = network.New(1)
		_, err = testNetwork.Join(netip.AddrFrom4([4]byte{10, 99, 255, 1}))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "attack:", err)
		code = 1
	} else if inside {
		code = m.Run()
		_ = testNetwork.Close() // the namespaces are removed when this process exits
	}
	os.Exit(code)
}

// testTimeout bounds one test. Each step normally takes a second or two.
const testTimeout = time.Minute

// testCluster is a cluster with one host per node. The test process acts as its operator.
type testCluster struct {
	*cluster.Cluster
	t       *testing.T
	ctx     context.Context
	*testCA // nil without certificates
}

// testCA is a certificate authority, with a directory for the files that it issues.
type testCA struct {
	dir string
	ca  authority.Pair
}

func newTestCA(t *testing.T) *testCA {
	t.Helper()
	ca, err := authority.NewCA("attack", time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return &testCA{dir: t.TempDir(), ca: ca}
}

// issue creates a certificate. It returns the paths of the CA certificate, the certificate and its
// key.
func (p *testCA) issue(role certrole.Role, name string) (ca, cert, key string) {
	r := authority.Request{
		Role: role, Domain: certrole.DefaultDomain, CommonName: name, ValidFrom: time.Now(), ValidFor: 50 * time.Minute,
	}
	if role == certrole.Node {
		r.NodeIDs = []string{name}
	}
	pair, err := p.ca.Issue(r)
	if err != nil {
		panic(err) // only a bug in the request above can cause this
	}
	return p.write("ca.pem", p.ca.Cert), p.write(name+".pem", pair.Cert), p.write(name+"-key.pem", pair.Key)
}

func (p *testCA) write(name string, b []byte) string {
	path := filepath.Join(p.dir, name)
	if err := os.WriteFile(path, b, 0o600); err != nil {
		panic(err) // the test created this directory, so it is writable
	}
	return path
}

// adminToken is the bearer token that authorizes admin requests.
const adminToken = "the-operators-token-0123"

// startSecureCluster starts a cluster with the settings that docs/security.md recommends:
// certificates, gossip keys and a token. The API uses plain HTTP, as in docker-compose.yml. Each
// element of env is an additional NAME=value setting.
func startSecureCluster(t *testing.T, nodes int, env ...string) *testCluster {
	s := newSecureCluster(t, nodes, env...)
	if err := s.Form(s.ctx); err != nil {
		t.Fatal(err)
	}
	return s
}

// newSecureCluster configures a cluster as startSecureCluster does, but does not start it.
func newSecureCluster(t *testing.T, nodes int, env ...string) *testCluster {
	t.Helper()
	s := newCluster(t, nodes, append([]string{
		"AUTH_TOKEN=" + adminToken, "GOSSIP_KEYS=" + base64.StdEncoding.EncodeToString([]byte("0123456789abcdef")),
	}, env...)...)
	s.testCA = newTestCA(t)
	for _, n := range s.Nodes() {
		ca, cert, key := s.issue(certrole.Node, n.ID)
		n.Setenv("TLS_CA", ca)
		n.Setenv("TLS_CERT", cert)
		n.Setenv("TLS_KEY", key)
	}
	return s
}

// newCluster configures a cluster with only the settings in env. It does not start the nodes.
func newCluster(t *testing.T, nodes int, env ...string) *testCluster {
	t.Helper()
	if skipReason != "" {
		t.Skip(skipReason)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	s := &testCluster{t: t, ctx: ctx}
	spec := cluster.Spec{
		Dir: t.TempDir(), Nodes: nodes, Partitions: 16, Replicas: min(nodes, 3), Network: testNetwork,
		Env: map[string]string{"INSECURE": "false", "AUTH_TOKEN": ""}, // overrides the defaults of cluster.New
	}
	for _, e := range env {
		name, value, _ := strings.Cut(e, "=")
		spec.Env[name] = value
	}
	var err error
	if s.Cluster, err = cluster.New(ctx, *binary, spec); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	t.Cleanup(func() {
		for _, n := range s.Nodes() {
			if t.Failed() {
				t.Logf("end of the log of %s (running: %v):\n%s", n.ID, n.Running(), tail(n.Output()))
			}
		}
	})
	return s
}

// attackerHost adds a host that has no credentials.
func (s *testCluster) attackerHost() *network.Host {
	s.t.Helper()
	h, err := testNetwork.Add(testNetwork.NextAddr())
	if err != nil {
		s.t.Fatal(err)
	}
	return h
}

// request sends an HTTP request from a host and returns the status code and the body. Each header has
// the form "Name: value".
func (s *testCluster) request(from *network.Host, method, url, body string, headers ...string) (int, string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, 10*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		req.Header.Set(name, value)
	}
	resp, err := (&http.Client{Transport: &http.Transport{DialContext: from.Dial, DisableKeepAlives: true}}).Do(req)
	if err != nil {
		s.t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	b, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	if err != nil {
		s.t.Fatal(err)
	}
	return resp.StatusCode, string(b)
}

// checkServing fails the test unless the cluster settles and every node accepts a write.
func (s *testCluster) checkServing() {
	s.t.Helper()
	if err := s.WaitSettled(s.ctx); err != nil {
		s.t.Fatal(err)
	}
	for i, n := range s.Nodes() {
		body := fmt.Sprintf(`{"key":"k%d","value":"v"}`, i)
		code, response := s.request(n.Host, http.MethodPost, n.URL(cluster.KV, "/kv/set"), body)
		if code != http.StatusOK {
			s.t.Errorf("write to %s: status = %d, want 200; body: %s", n.ID, code, response)
		}
	}
}

func tail(s string) string { return s[max(0, len(s)-4000):] }
