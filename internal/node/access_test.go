package node

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/topology"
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
