package system

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	asyncclient "github.com/skshohagmiah/clusterkit/examples/async/client"
	syncclient "github.com/skshohagmiah/clusterkit/examples/sync/client"
	tableserver "github.com/skshohagmiah/clusterkit/examples/tableserver/client"
	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
	"github.com/skshohagmiah/clusterkit/internal/testutil/certstest"
)

const securedKeys = 40

// newSecuredCluster prepares nodes that have certificates.
func newSecuredCluster(t *testing.T, s cluster.System, nodes int) (context.Context, *cluster.Cluster, certstest.Files) {
	t.Helper()
	if testing.Short() {
		t.Skip("starts processes")
	}
	program, err := cluster.Build(t.Context(), s.Programs[0])
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	files := certstest.New(t, "node-1", "node-2", "node-3")
	spec := cluster.Spec{Dir: t.TempDir(), Nodes: nodes, Partitions: 8, Replicas: nodes}
	spec.Prepare = func(n *cluster.Node) error {
		ca, cert, key := files.Paths(n.ID)
		n.Setenv("TLS_CA", ca)
		n.Setenv("TLS_CERT", cert)
		n.Setenv("TLS_KEY", key)
		return nil
	}
	c, err := cluster.New(ctx, program, spec)
	must(t, err)
	t.Cleanup(func() {
		c.Close()
		for _, n := range c.Nodes() {
			if t.Failed() {
				t.Logf("%s logged:\n%s", n.ID, n.Output())
			}
		}
	})
	return ctx, c, files
}

// dialWithCertificate returns a client that authenticates with a client certificate.
func dialWithCertificate(t *testing.T, s cluster.System, c *cluster.Cluster, files certstest.Files) cluster.Client {
	t.Helper()
	ca, cert, key := files.Paths("ops")
	option := client.WithCertificates(ca, cert, key, "")
	result := exampleClient{errNotFound: errors.ErrUnsupported} // an absent key remains an error
	var err error
	switch s.Name {
	case Sync.Name:
		result.contextClient, err = syncclient.NewClient(seeds(c), option)
	case Async.Name:
		result.contextClient, err = asyncclient.NewClient(seeds(c), option)
	case ServerSide.Name:
		return HTTPClient(c.Nodes()[:1])
	default:
		result.contextClient, err = tableserver.NewClient(seeds(c), option)
	}
	must(t, err)
	t.Cleanup(func() { _ = result.Close() })
	return result
}

// fetch returns status 0 and the error's text if there is no response.
func fetch(url string, config *tls.Config) (status int, body string) {
	transport := &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}
	resp, err := (&http.Client{Timeout: 10 * time.Second, Transport: transport}).Get(url)
	if err != nil {
		return 0, err.Error()
	}
	defer func() { _ = resp.Body.Close() }()
	content, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(content)
}

func TestExamples_ReplicateWithCertificatesAndProtectInternalPaths(t *testing.T) {
	for _, s := range []cluster.System{Sync, Async, ServerSide, TableServer} {
		t.Run(s.Name, func(t *testing.T) {
			ctx, c, files := newSecuredCluster(t, s, 3)
			must(t, c.Form(ctx))
			store := dialWithCertificate(t, s, c, files)
			must(t, workload.ForEach(ctx, 64, securedKeys, func(ctx context.Context, i int) error {
				return store.Set(ctx, "key-"+strconv.Itoa(i), workload.Value(i, 0))
			}))
			for _, n := range c.Nodes() {
				for path, want := range map[string]int{
					"/kv/get?key=key-0":                       http.StatusOK,
					"/kv/internal/stream":                     http.StatusForbidden,
					"/kv/internal/register":                   http.StatusForbidden,
					"/kv/internal/copy?partition=0&version=1": http.StatusForbidden,
				} {
					if status, body := fetch(n.URL(cluster.KV, path), nil); status != want {
						t.Errorf("%s %s: got %d %s, want %d", n.ID, path, status, body, want)
					}
				}
			}
			if s.Asynchronous {
				must(t, check.ReplicasAgree(ctx, c))
			}
			must(t, c.Nodes()[1].Kill())
			for i := range securedKeys {
				if value, err := store.Get(ctx, fmt.Sprint("key-", i)); err != nil || value != fmt.Sprint(i) {
					t.Errorf("key %d without node-2: got %q, %v", i, value, err)
				}
			}
		})
	}
}

func TestTableServer_MutualTLSCoversStoreAndHealthCheck(t *testing.T) {
	ctx, c, files := newSecuredCluster(t, TableServer, 1)
	n := c.Nodes()[0]
	n.Setenv("TLS_HTTP", "mutual")
	must(t, n.Start())
	ca, cert, key := files.Paths("ops")
	config, err := clientauth.LoadTLS(ca, cert, key, credential.DefaultDomain)
	must(t, err)
	health := n.Addr(cluster.HTTP) + "/health"
	must(t, cluster.Poll(ctx, "the health check", func() error {
		if status, body := fetch("https://"+health, config); status != http.StatusOK {
			return fmt.Errorf("got %d %s", status, body)
		}
		return nil
	}))
	if status, _ := fetch("http://"+health, nil); status == http.StatusOK {
		t.Error("a health check without TLS succeeded")
	}
	must(t, dialWithCertificate(t, TableServer, c, files).Set(ctx, "key", "value"))

	target := n.Addr(cluster.KV) + "/kv/get?key=key"
	status, body := fetch("https://"+target, config)
	if status != http.StatusOK || body != `{"key":"key","value":"value"}`+"\n" {
		t.Errorf("with a certificate: got %d %s", status, body)
	}
	config.Certificates = nil
	if status, body := fetch("https://"+target, config); status != 0 {
		t.Errorf("without a certificate: got %d %s", status, body)
	}
	status, body = fetch("http://"+target, nil)
	if status != http.StatusBadRequest || !strings.Contains(body, "HTTPS") {
		t.Errorf("without TLS: got %d %s", status, body)
	}
}
