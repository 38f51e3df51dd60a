package node

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/topology"
)

const testToken = "0123456789abcdef-for-tests"

// TestAuthToken_RequiredForOperationsAndReads checks that a node can join a cluster that sets
// AuthReads, and that HTTP operations, reads and the client all need the token.
func TestAuthToken_RequiredForOperationsAndReads(t *testing.T) {
	t.Parallel()
	o := config.Options{NodeID: "node-1", AuthToken: testToken, AuthReads: true}
	first := start(t, o)
	o.NodeID, o.JoinAddr = "node-2", first.httpAddr
	second := start(t, o)
	awaitTopology(t, second, "both nodes", func(topo *topology.Topology) bool {
		return len(topo.Nodes) == 2 && healthy(topo, 2)
	})

	request := func(method, path, token string) int {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, "http://"+second.httpAddr+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		if token != "" {
			r.Header.Set("Authorization", "Bearer "+token)
		}
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		return resp.StatusCode
	}
	for _, tc := range []struct {
		method, path, token string
		want                int
	}{
		{"POST", "/nodes/node-1/cordon", "", 401}, {"POST", "/nodes/node-1/cordon", testToken + "x", 401},
		{"POST", "/nodes/node-1/cordon", testToken, 200},
		{"GET", "/cluster", "", 401}, {"GET", "/cluster", testToken, 200}, {"GET", "/health", "", 200},
	} {
		if got := request(tc.method, tc.path, tc.token); got != tc.want {
			t.Errorf("%s %s with %q: %d, want %d", tc.method, tc.path, tc.token, got, tc.want)
		}
	}
	if n := second.Topology().Node("node-1"); n.Intent != "cordon" {
		t.Errorf("intent = %q, want cordon", n.Intent)
	}

	c, err := client.New([]string{first.httpAddr}, client.WithAuthToken(testToken))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if m, err := c.Ready(ctx); err != nil || len(m.Nodes) != 2 {
		t.Errorf("Ready with the token = %+v, %v; want two nodes", m, err)
	}
	anonymous, err := client.New([]string{first.httpAddr})
	if err != nil {
		t.Fatal(err)
	}
	defer anonymous.Close()
	ctx, cancel = context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if m, err := anonymous.Ready(ctx); err == nil {
		t.Errorf("Ready without the token = %+v, want an error", m)
	}
}

// TestStart_LogsWhoMayOperate checks that a node logs nothing about access when its API is safe, and
// warns when the API is open or the token travels unencrypted.
func TestStart_LogsWhoMayOperate(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		change func(*config.Options)
		want   string
	}{
		{func(o *config.Options) { o.HTTPAddr = "127.0.0.1:8080" }, ""},
		{func(o *config.Options) { o.HTTPAddr = "localhost:8080" }, ""},
		{func(o *config.Options) { o.HTTPAddr = ":8080" },
			"level=INFO msg=\"operations over HTTP need read access to DataDir"},
		{func(o *config.Options) { o.HTTPAddr, o.Insecure = "10.0.0.5:8080", true },
			"level=WARN msg=\"any client that reaches HTTPAddr can operate the cluster"},
		{func(o *config.Options) { o.HTTPAddr, o.AuthToken = "127.0.0.1:8080", testToken }, ""},
		{func(o *config.Options) { o.HTTPAddr, o.AuthToken = ":8080", testToken },
			"level=WARN msg=\"AuthToken crosses the network unencrypted"},
		{func(o *config.Options) {
			o.HTTPAddr, o.AuthToken, o.TLS = ":8080", testToken, &config.TLS{
				CA: "ca", Cert: "cert", Key: "key", HTTP: config.HTTPS,
			}
		}, ""},
		{func(o *config.Options) { o.HTTPAddr, o.Authorize = ":8080", ckhttp.BearerTokens(testToken) }, ""},
	} {
		var out bytes.Buffer
		o := config.Options{
			NodeID: "node-1", HTTPAddr: "127.0.0.1:1", Logger: slog.New(slog.NewTextHandler(&out, nil)),
		}
		tc.change(&o)
		node, err := newNode(o)
		if err != nil {
			t.Fatal(err)
		}
		node.logHTTPExposure()
		got := out.String()
		if (tc.want == "" && got != "") || !strings.Contains(got, tc.want) || strings.Contains(got, testToken) {
			t.Errorf("%s: %q, want %q", o.HTTPAddr, got, tc.want)
		}
	}
}
