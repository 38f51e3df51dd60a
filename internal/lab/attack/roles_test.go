//go:build linux

package attack

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/replica"
)

const (
	tenantToken  = "the-tenants-token-0123"
	asTenant     = "Authorization: Bearer " + tenantToken
	tenantLimit  = 8 // connections
	rolesSetting = `ROLES=[{"name":"tenant","tokens":["` + tenantToken + `"],"limits":{"connections":8},` +
		`"grants":[{"table":"kv","prefix":"tenant/","write":true}]}]`
)

// A client with the token of a role reaches only its own keys, on every path to the data.
func TestRoleClient_StaysWithinItsGrants(t *testing.T) {
	forBothCredentials(t, testRoleClientStaysWithinItsGrants)
}

func testRoleClientStaysWithinItsGrants(t *testing.T, c *credentials) {
	s := startSecureCluster(t, c, 3, rolesSetting)
	attacker, n := s.attackerHost(), s.nodes[0]
	set := func(key string) string { return fmt.Sprintf(`{"key":%q,"value":"private"}`, key) }
	for _, step := range []struct {
		port               cluster.Port
		line, body, header string
		want               int
	}{
		{cluster.KV, "POST /kv/set", set("other/1"), c.asOperator(), 200},
		{cluster.KV, "POST /kv/set", set("tenant/1"), asTenant, 200},
		{cluster.KV, "POST /kv/set", set("other/1"), asTenant, 403},
		{cluster.KV, "GET /kv/get?key=other/1", "", asTenant, 403},
		{cluster.KV, "GET /kv/get?key=other/1", "", "Accept: */*", 401},
		{cluster.HTTP, "GET /tables/kv/keys?prefix=tenant/", "", asTenant, 200},
		{cluster.HTTP, "GET /tables/kv/keys", "", asTenant, 403},
		{cluster.HTTP, "GET /tables/kv/keys?watch=true", "", asTenant, 403},
		{cluster.HTTP, "DELETE /tables/kv/keys?all=true", "", asTenant, 403},
		{cluster.HTTP, "POST /backup/export", "{}", asTenant, 403},
		{cluster.KV, "GET /kv/get?key=other/1", "", c.asOperator(), 200},
	} {
		method, path, _ := strings.Cut(step.line, " ")
		code, body := s.request(attacker, method, s.url(n, step.port, path), step.body, step.header)
		if code != step.want {
			t.Errorf("%+v: status = %d; body: %s", step, code, body)
		}
	}

	options := append(s.withToken(tenantToken), client.WithDialer(attacker.Dial))
	table := s.dialTable([]string{n.Addr(cluster.HTTP)}, options...)
	if _, err := table.Get(s.ctx, "tenant/1"); err != nil {
		t.Errorf("Get of an own key: %v", err)
	}
	if _, err := table.Get(s.ctx, "other/1"); !errors.Is(err, replica.ErrDenied) {
		t.Errorf("Get of another key: %v, want ErrDenied", err)
	}
	if _, err := table.DeletePrefix(s.ctx, ""); !errors.Is(err, replica.ErrDenied) {
		t.Errorf("DeletePrefix of all keys: %v, want ErrDenied", err)
	}
}

// Neither the token nor the certificate of a data role operates the cluster or passes as a node.
func TestRoleClient_CannotOperateOrJoin(t *testing.T) {
	forBothCredentials(t, testRoleClientCannotOperateOrJoin)
}

func testRoleClientCannotOperateOrJoin(t *testing.T, c *credentials) {
	s := startSecureCluster(t, c, 1, rolesSetting)
	attacker, n := s.attackerHost(), s.nodes[0]
	certificate := c.clientCertificate("tenant-1", "tenant")
	for line, want := range map[string]int{
		"GET /tables/kv/keys?prefix=tenant/": http.StatusOK,
		"GET /tables/kv/keys?prefix=other/":  http.StatusForbidden,
		"GET /join-info":                     http.StatusForbidden,
		"POST /nodes/node-1/drain":           http.StatusForbidden,
		"POST /settings":                     http.StatusForbidden,
		"POST /data?key=k":                   http.StatusForbidden,
		"POST /backup":                       http.StatusForbidden,
	} {
		method, path, _ := strings.Cut(line, " ")
		if code, body := s.request(attacker, method, s.url(n, cluster.HTTP, path), "", asTenant); code != want {
			t.Errorf("%s with the token: status = %d, want %d; body: %s", line, code, want, body)
		}
		url := "https://" + n.Addr(cluster.HTTP) + path
		code, body, err := s.send(attacker.Dial, presenting(certificate), method, url, "")
		if code != want {
			t.Errorf("%s with the certificate: status = %d, %v; want %d; body: %s", line, code, err, want, body)
		}
	}
	s.checkClusterPortRefuses(presenting(certificate))
}

// A client that opens connections from several hosts gets only its limit, and the operator is not affected.
func TestRoleClient_ConnectionsAreBounded(t *testing.T) {
	forBothCredentials(t, testRoleClientConnectionsAreBounded)
}

func testRoleClientConnectionsAreBounded(t *testing.T, c *credentials) {
	s := startSecureCluster(t, c, 1, rolesSetting)
	first, second, n := s.attackerHost(), s.attackerHost(), s.nodes[0]
	statuses := make(map[int]int)
	for range tenantLimit {
		for _, dial := range []dialFunc{first.Dial, second.Dial} {
			conn := dialWithDeadline(s.ctx, t, dial, n.Addr(cluster.HTTP))
			if c.secret != "" {
				conn = tls.Client(conn, presenting(noCertificate))
			}
			const request = "GET /tables/kv/keys?key=tenant/1&watch=true HTTP/1.1\r\nHost: localhost\r\n%s\r\n\r\n"
			if _, err := fmt.Fprintf(conn, request, asTenant); err != nil {
				t.Fatal(err)
			}
			response, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Fatal(err)
			}
			statuses[response.StatusCode]++
		}
	}
	if statuses[http.StatusOK] != tenantLimit || statuses[http.StatusTooManyRequests] != tenantLimit {
		t.Errorf("statuses = %v, want %d each of 200 and 429", statuses, tenantLimit)
	}
	if code, body := s.request(first, http.MethodGet, s.url(n, cluster.HTTP, "/tables/kv/keys"), "",
		c.asOperator()); code != http.StatusOK {
		t.Errorf("request of the operator: status = %d, want 200; body: %s", code, body)
	}
}

type dialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

// dialWithDeadline opens a connection that ends with ctx or the test.
func dialWithDeadline(ctx context.Context, t *testing.T, dial dialFunc, addr string) net.Conn {
	t.Helper()
	conn, err := dial(ctx, "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	deadline, _ := ctx.Deadline()
	_ = conn.SetDeadline(deadline)
	return conn
}
