//go:build linux

package attack

import (
	"bufio"
	"crypto/tls"
	"net/http"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// A client that can connect to every port, but has no credentials, cannot change any state.
func TestUnauthenticatedClient_CannotChangeState(t *testing.T) {
	s := startSecureCluster(t, 3)
	attacker := s.attackerHost()
	n := s.Nodes()[0]
	for path, body := range map[string]string{
		"/rebalance/pause": `{"reason":"x"}`, "/nodes/node-2/drain": "", "/nodes/node-2/remove": "",
		"/data?key=k": "v",
		"/settings":   "{}",

		"/tables/carts/alter": `{"ttl":"1s"}`, "/tables/carts/drop": "",
	} {
		if code, response := s.request(attacker, http.MethodPost, n.URL(cluster.HTTP, path), body,
			"X-Forwarded-For: 127.0.0.1"); code != http.StatusUnauthorized {
			t.Errorf("POST %s: status = %d, want 401; body: %s", path, code, response)
		}
	}
	// As a control, the same kind of request succeeds with the token.
	if code, response := s.request(s.Nodes()[1].Host, http.MethodPost, n.URL(cluster.HTTP, "/rebalance/pause"),
		`{"reason":"test"}`, "Authorization: Bearer "+adminToken); code != http.StatusOK {
		t.Errorf("request with the token: status = %d, want 200; body: %s", code, response)
	}
	for _, addr := range []string{n.Addr(cluster.Raft), n.Addr(cluster.KV)} {
		conn, err := attacker.Dial(s.ctx, "tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		//#nosec G402 -- the attacker does not verify the server
		c := tls.Client(conn, &tls.Config{InsecureSkipVerify: true})
		_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
		_, _ = c.Write([]byte("PROTOCOL nodes\r\n\r\n")) // the node may reject the client before or after this write
		if line, err := bufio.NewReader(c).ReadString('\n'); err == nil && line != "HTTP/1.1 400 Bad Request\r\n" {
			t.Errorf("%s sent %q to an unauthenticated client, want a rejection", addr, line)
		}
		_ = c.Close()
	}
	s.checkServing()
}
