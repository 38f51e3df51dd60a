//go:build linux

package attack

import (
	"bufio"
	"crypto/sha256"
	"crypto/tls"
	"net/http"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster/network"
)

// A client that can connect to every port, but has no credentials, cannot change any state.
func TestUnauthenticatedClient_CannotChangeState(t *testing.T) {
	forBothCredentials(t, testUnauthenticatedClientCannotChangeState)
}

func testUnauthenticatedClientCannotChangeState(t *testing.T, c *credentials) {
	s := startSecureCluster(t, c, 3)
	attacker := s.attackerHost()
	n := s.nodes[0]
	for path, body := range map[string]string{
		"/rebalance/pause": `{"reason":"x"}`, "/nodes/node-2/drain": "", "/nodes/node-2/remove": "",
		"/data?key=k": "v",
		"/settings":   "{}",

		"/tables/carts/alter": `{"ttl":"1s"}`, "/tables/carts/drop": "",
	} {
		for _, from := range []*network.Host{attacker, n.Host} { // Another OS user connects from the node's host.
			if code, response := s.request(from, http.MethodPost, s.url(n, cluster.HTTP, path), body,
				"X-Forwarded-For: 127.0.0.1"); code != http.StatusUnauthorized {
				t.Errorf("POST %s from %v: status = %d, want 401; body: %s", path, from.Addr(), code, response)
			}
		}
	}
	for header, want := range map[string]int{"Accept: */*": http.StatusUnauthorized, c.asOperator(): http.StatusOK} {
		code, response := s.request(attacker, http.MethodGet, s.url(n, cluster.HTTP, "/tables/kv/keys"), "", header)
		if code != want {
			t.Errorf("reading a table with %q: status = %d, want %d; body: %s", header, code, want, response)
		}
	}
	// As a control, the same kind of request succeeds with the token.
	if code, response := s.request(s.nodes[1].Host, http.MethodPost, s.url(n, cluster.HTTP, "/rebalance/pause"),
		`{"reason":"test"}`, c.asOperator()); code != http.StatusOK {
		t.Errorf("request with the token: status = %d, want 200; body: %s", code, response)
	}
	for _, addr := range []string{n.Addr(cluster.Raft), n.Addr(cluster.KV)} {
		conn, err := attacker.Dial(s.ctx, "tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		conn = tls.Client(conn, presenting(noCertificate))
		_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
		_, _ = conn.Write([]byte("PROTOCOL nodes\r\n\r\n")) // the node may reject the client before or after this write
		if line, err := bufio.NewReader(conn).ReadString('\n'); err == nil && line != "HTTP/1.1 400 Bad Request\r\n" {
			t.Errorf("%s sent %q to an unauthenticated client, want a rejection", addr, line)
		}
		_ = conn.Close()
	}
	s.checkClusterPortRefuses(nil, presenting(noCertificate))
	defaultKey := sha256.Sum256([]byte("clusterkit gossip " + s.topology().ID)) // what a cluster without a key uses
	s.checkGossipRefuses(defaultKey[:])
	s.checkAccess("unrelated credentials", c.unrelated(), false)
	s.checkServing()
}
