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
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/certrole"
	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/replica"
)

const (
	tenantToken  = "the-tenants-token-0123"
	asTenant     = "Authorization: Bearer " + tenantToken
	asOperator   = "Authorization: Bearer " + adminToken
	tenantLimit  = 8 // connections
	rolesSetting = `ROLES=[{"name":"tenant","tokens":["` + tenantToken + `"],"limits":{"connections":8},` +
		`"grants":[{"table":"kv","prefix":"tenant/","write":true}]}]`
)

// A client with the token of a role reaches only its own keys, on every path to the data.
func TestRoleClient_StaysWithinItsGrants(t *testing.T) {
	s := startSecureCluster(t, 3, rolesSetting)
	attacker, n := s.attackerHost(), s.Nodes()[0]
	set := func(key string) string { return fmt.Sprintf(`{"key":%q,"value":"private"}`, key) }
	for _, step := range []struct {
		port               cluster.Port
		line, body, header string
		want               int
	}{
		{cluster.KV, "POST /kv/set", set("other/1"), asOperator, 200},
		{cluster.KV, "POST /kv/set", set("tenant/1"), asTenant, 200},
		{cluster.KV, "POST /kv/set", set("other/1"), asTenant, 403},
		{cluster.KV, "GET /kv/get?key=other/1", "", asTenant, 403},
		{cluster.KV, "GET /kv/get?key=other/1", "", "Accept: */*", 401},
		{cluster.HTTP, "GET /tables/kv/keys?prefix=tenant/", "", asTenant, 200},
		{cluster.HTTP, "GET /tables/kv/keys", "", asTenant, 403},
		{cluster.HTTP, "GET /tables/kv/keys?watch=true", "", asTenant, 403},
		{cluster.HTTP, "DELETE /tables/kv/keys?all=true", "", asTenant, 403},
		{cluster.HTTP, "POST /backup/export", "{}", asTenant, 403},
		{cluster.KV, "GET /kv/get?key=other/1", "", asOperator, 200},
	} {
		method, path, _ := strings.Cut(step.line, " ")
		code, body := s.request(attacker, method, n.URL(step.port, path), step.body, step.header)
		if code != step.want {
			t.Errorf("%+v: status = %d; body: %s", step, code, body)
		}
	}

	c, err := client.New([]string{n.Addr(cluster.HTTP)},
		client.WithDialer(attacker.Dial), client.WithAuthToken(tenantToken), client.WithInsecureToken())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	table, err := replica.Dial[string](c, "kv", replica.Options{})
	if err != nil {
		t.Fatal(err)
	}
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
	s := startSecureCluster(t, 1, rolesSetting)
	attacker, n := s.attackerHost(), s.Nodes()[0]
	pair, err := s.ca.Issue(authority.Request{
		Role: certrole.Client, ClientRole: "tenant", Domain: certrole.DefaultDomain,
		ValidFrom: time.Now(), ValidFor: 10 * time.Minute,
	})
	if err != nil {
		t.Fatal(err)
	}
	config, err := clientauth.LoadTLS(s.write("ca.pem", s.ca.Cert), s.write("tenant.pem", pair.Cert),
		s.write("tenant-key.pem", pair.Key), certrole.DefaultDomain)
	if err != nil {
		t.Fatal(err)
	}
	withCertificate := &http.Client{
		Transport: &http.Transport{DialContext: attacker.Dial, TLSClientConfig: config, DisableKeepAlives: true},
	}
	for line, want := range map[string]int{
		"GET /tables/kv/keys?prefix=tenant/": http.StatusOK,
		"GET /join-info":                     http.StatusForbidden,
		"POST /nodes/node-1/drain":           http.StatusForbidden,
		"POST /settings":                     http.StatusForbidden,
		"POST /data?key=k":                   http.StatusForbidden,
		"POST /backup":                       http.StatusForbidden,
	} {
		method, path, _ := strings.Cut(line, " ")
		if code, body := s.request(attacker, method, n.URL(cluster.HTTP, path), "", asTenant); code != want {
			t.Errorf("%s with the token: status = %d, want %d; body: %s", line, code, want, body)
		}
		request, err := http.NewRequestWithContext(s.ctx, method, "https://"+n.Addr(cluster.HTTP)+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		response, err := withCertificate.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		_ = response.Body.Close()
		if response.StatusCode != want {
			t.Errorf("%s with the certificate: status = %d, want %d", line, response.StatusCode, want)
		}
	}

	// In TLS 1.3, a client learns in its first read that the server has rejected its certificate.
	conn := tls.Client(dialWithDeadline(s.ctx, t, attacker.Dial, n.Addr(cluster.Raft)), config)
	if _, err := conn.Read(make([]byte, 1)); err == nil || !strings.Contains(err.Error(), "remote error: tls") {
		t.Errorf("the cluster port did not reject the certificate: %v", err)
	}
}

// A client that opens connections from several hosts gets only its limit, and the operator is not affected.
func TestRoleClient_ConnectionsAreBounded(t *testing.T) {
	s := startSecureCluster(t, 1, rolesSetting)
	first, second, n := s.attackerHost(), s.attackerHost(), s.Nodes()[0]
	statuses := make(map[int]int)
	for range tenantLimit {
		for _, dial := range []dialFunc{first.Dial, second.Dial} {
			conn := dialWithDeadline(s.ctx, t, dial, n.Addr(cluster.HTTP))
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
	if code, body := s.request(first, http.MethodGet, n.URL(cluster.HTTP, "/tables/kv/keys"), "",
		asOperator); code != http.StatusOK {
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
