//go:build linux

package attack

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster/network"
	"github.com/skshohagmiah/clusterkit/replica"
)

var binary = flag.String("node", "", "path of the node binary (examples/tableserver); scripts/test.sh attack sets it")

// testNetwork connects this program to the hosts of all tests. It is nil if the tests are skipped.
var testNetwork *network.Network

// ownIP is the address of this program in testNetwork.
const ownIP = "10.99.255.1"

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
		_, err = testNetwork.Join(netip.MustParseAddr(ownIP))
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

func needProcesses(t *testing.T) {
	t.Helper()
	if skipReason != "" {
		t.Skip(skipReason)
	}
}

// testTimeout bounds one test. Each step normally takes a second or two, and the longest test has nine restarts.
const testTimeout = 2 * time.Minute

// testCluster is a cluster with one host per node. The test process acts as its operator.
//
// The tests give nodes credentials that package cluster does not know, so they use it only to run the processes.
type testCluster struct {
	*credentials
	t     *testing.T
	ctx   context.Context
	nodes []*cluster.Node
	// operatorTLS admits the operator whatever TLS_HTTP is. It is nil if the nodes have no certificates.
	operatorTLS *tls.Config
}

// startSecureCluster starts a cluster with the credentials, and otherwise with the default settings. Its API thus uses
// HTTPS only with a secret. Each element of env is an additional NAME=value setting.
func startSecureCluster(t *testing.T, c *credentials, nodes int, env ...string) *testCluster {
	t.Helper()
	s := newSecureCluster(t, c, nodes, env...)
	s.form()
	return s
}

// newSecureCluster configures a cluster as startSecureCluster does, but does not start it.
func newSecureCluster(t *testing.T, c *credentials, nodes int, env ...string) *testCluster {
	t.Helper()
	s := newCluster(t, nodes, env...)
	s.use(c)
	for _, n := range s.nodes {
		c.configure(n)
	}
	return s
}

// use sets the credentials of the operator.
func (s *testCluster) use(c *credentials) {
	s.credentials, s.operatorTLS = c, presenting(c.nodeCertificate("node-1"))
}

// newCluster configures a cluster with only the settings in env. It does not start the nodes.
func newCluster(t *testing.T, nodes int, env ...string) *testCluster {
	t.Helper()
	needProcesses(t)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	spec := cluster.Spec{
		Dir: t.TempDir(), Nodes: nodes, Partitions: 16, Replicas: min(nodes, 3), Network: testNetwork,
		Env: map[string]string{"INSECURE": "false", "AUTH_TOKEN": ""}, // overrides the defaults of cluster.New
	}
	for _, e := range env {
		name, value, _ := strings.Cut(e, "=")
		spec.Env[name] = value
	}
	processes, err := cluster.New(ctx, *binary, spec)
	must(t, err)
	t.Cleanup(processes.Close)
	t.Cleanup(func() {
		for _, n := range processes.Nodes() {
			if t.Failed() {
				t.Logf("end of the log of %s (running: %v):\n%s", n.ID, n.Running(), tail(n.Output()))
			}
		}
	})
	return &testCluster{
		credentials: &credentials{t: t, token: spec.Env["AUTH_TOKEN"]}, t: t, ctx: ctx, nodes: processes.Nodes(),
	}
}

// form starts the nodes that are not running, and waits until the cluster has settled.
func (s *testCluster) form() {
	s.t.Helper()
	for _, n := range s.nodes {
		if !n.Running() {
			s.start(n)
		}
	}
	s.waitSettled()
}

// start starts a node, and waits until it is ready.
func (s *testCluster) start(n *cluster.Node) {
	s.t.Helper()
	must(s.t, n.Start())
	must(s.t, cluster.Poll(s.ctx, n.ID+" to become ready", func() error { return s.get(n, "/ready", new(any)) }))
}

// waitSettled waits until the nodes agree on a healthy topology.
func (s *testCluster) waitSettled() {
	s.t.Helper()
	must(s.t, cluster.Poll(s.ctx, "the cluster to settle", func() error {
		views := make(cluster.Views)
		for _, n := range s.nodes {
			views[n] = new(api.Document)
			if err := s.get(n, "/cluster", views[n]); err != nil {
				return err
			}
		}
		if !views.Settled() {
			return fmt.Errorf("%v", views)
		}
		return nil
	}))
}

// waitVoters waits until every node votes. Before that, the cluster may not survive the loss of one.
func (s *testCluster) waitVoters() {
	s.t.Helper()
	for _, n := range s.nodes {
		must(s.t, cluster.Poll(s.ctx, "every node to vote", func() error {
			var stats struct{ Voters []string }
			err := s.get(n, "/consensus/stats", &stats)
			if err == nil && len(stats.Voters) < len(s.nodes) {
				return fmt.Errorf("%s knows the voters %v", n.ID, stats.Voters)
			}
			return err
		}))
	}
}

// get fetches a JSON document from a node's API as the operator.
func (s *testCluster) get(n *cluster.Node, path string, document any) error {
	scheme := "http://"
	if s.operatorTLS != nil {
		scheme = "https://"
	}
	url := scheme + n.Addr(cluster.HTTP) + path
	code, body, err := s.send(new(net.Dialer).DialContext, s.operatorTLS, http.MethodGet, url, "", s.asOperator())
	if err != nil {
		return err
	}
	if code != http.StatusOK {
		return fmt.Errorf("GET %s on %s: status %d: %s", path, n.ID, code, body)
	}
	return json.Unmarshal([]byte(body), document)
}

// topology returns the cluster as its first node sees it.
func (s *testCluster) topology() api.ClusterDocument {
	s.t.Helper()
	var document api.Document
	must(s.t, s.get(s.nodes[0], "/cluster", &document))
	return document.Cluster
}

// attackerHost adds a host that has no credentials.
func (s *testCluster) attackerHost() *network.Host {
	s.t.Helper()
	h, err := testNetwork.Add(testNetwork.NextAddr())
	must(s.t, err)
	return h
}

// url returns the URL of a path on a node's port, with the scheme that the port has without TLS_HTTP.
func (s *testCluster) url(n *cluster.Node, port cluster.Port, path string) string {
	if port == cluster.HTTP && s.secret != "" {
		return "https://" + n.Addr(port) + path
	}
	return "http://" + n.Addr(port) + path
}

// request sends an HTTP request from a host without a certificate, and returns the status code and the body. Each
// header has the form "Name: value".
func (s *testCluster) request(from *network.Host, method, url, body string, headers ...string) (int, string) {
	s.t.Helper()
	code, response, err := s.send(from.Dial, presenting(noCertificate), method, url, body, headers...)
	must(s.t, err)
	return code, response
}

// send is like request, with any TLS configuration. It returns an error if there is no complete response.
func (s *testCluster) send(
	dial dialFunc, config *tls.Config, method, url, body string, headers ...string,
) (int, string, error) {
	ctx, cancel := context.WithTimeout(s.ctx, 10*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	req.Header.Set("Content-Type", "application/json")
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		req.Header.Set(name, value)
	}
	req.Host = req.Header.Get("Host")
	resp, err := (&http.Transport{DialContext: dial, TLSClientConfig: config, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return 0, "", err
	}
	defer func() { _ = resp.Body.Close() }()
	b, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	return resp.StatusCode, string(b), err
}

// withToken returns the options of a Go client that has a token, but not the secret. Without a secret, the API uses
// plain HTTP.
func (s *testCluster) withToken(token string) []client.Option {
	if s.secret == "" {
		return []client.Option{client.WithAuthToken(token), client.WithInsecureToken()}
	}
	return []client.Option{client.WithAuthToken(token), client.WithCertificates(s.path("ca.pem"), "", "", "")}
}

// dialTable opens the nodes' table with a new Go client, which ends with the test.
func (s *testCluster) dialTable(seeds []string, options ...client.Option) *replica.Table[string] {
	s.t.Helper()
	c, err := client.New(seeds, options...)
	must(s.t, err)
	s.t.Cleanup(func() { _ = c.Close() })
	table, err := replica.Dial[string](c, "kv", replica.Options{})
	must(s.t, err)
	return table
}

// checkServing fails the test unless the cluster settles and every node accepts a write.
func (s *testCluster) checkServing() {
	s.t.Helper()
	s.waitSettled()
	for i, n := range s.nodes {
		body := fmt.Sprintf(`{"key":"k%d","value":"v"}`, i)
		code, response := s.request(n.Host, http.MethodPost, s.url(n, cluster.KV, "/kv/set"), body)
		if code != http.StatusOK {
			s.t.Errorf("write to %s: status = %d, want 200; body: %s", n.ID, code, response)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func tail(s string) string { return s[max(0, len(s)-4000):] }
