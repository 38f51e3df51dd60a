//go:build linux

package attack

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster/network"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
)

// A client whose connection the API refuses gets the status of /health and /ready, and nothing else. It has the token
// here, so that only the check of its connection stands in its way.
func TestProbes_TellRefusedClientOnlyTheStatus(t *testing.T) {
	forBothCredentials(t, testProbesTellRefusedClientOnlyTheStatus)
}

func testProbesTellRefusedClientOnlyTheStatus(t *testing.T, c *credentials) {
	https := "TLS_HTTP=https"
	if c.secret != "" {
		https = "TLS_HTTP=" // A secret implies it.
	}
	anonymous, known := presenting(noCertificate), presenting(c.clientCertificate("ops", ""))
	for _, tc := range []struct {
		name, setting     string
		refused, accepted *tls.Config
		refusal           int
	}{
		{"plain HTTP to HTTPS", https, nil, anonymous, http.StatusBadRequest},
		{"plain HTTP to mutual TLS", "TLS_HTTP=mutual", nil, known, http.StatusBadRequest},
		{"no certificate", "TLS_HTTP=mutual", anonymous, known, http.StatusForbidden},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := startSecureCluster(t, c, 1, tc.setting)
			host := s.attackerHost()
			refused, accepted := rawClient{s, host, tc.refused}, rawClient{s, host, tc.accepted}
			refused.checkProbesTellOnlyStatus(c.asOperator())
			refused.checkOtherPathsAreRefused(tc.refusal)
			refused.checkProbesOpenNothing()
			accepted.checkIsAccepted()
		})
	}
}

// With AUTH_READS, a client without the token gets only the status too.
func TestProbes_TellClientWithoutTokenOnlyTheStatus(t *testing.T) {
	forBothCredentials(t, func(t *testing.T, c *credentials) {
		s := startSecureCluster(t, c, 1, "AUTH_READS=true")
		client := rawClient{s, s.attackerHost(), presenting(noCertificate)}
		client.checkProbesTellOnlyStatus("Accept: */*")
		client.checkProbesTellOnlyStatus("Authorization: Bearer a-wrong-token-0123")
		client.checkIsAccepted()
	})
}

// rawClient sends requests to the first node's API exactly as they are written.
type rawClient struct {
	*testCluster
	host   *network.Host
	config *tls.Config // nil for plain HTTP
}

type rawResponse struct {
	status int
	header http.Header
	body   string
}

// rawRequest returns a request without a body. line has its method and its target.
func rawRequest(line string, headers ...string) string {
	return line + " HTTP/1.1\r\n" + strings.Join(append(headers, "Host: localhost"), "\r\n") + "\r\n\r\n"
}

// exchange sends the requests in one write on a new connection. It returns a response for each, until the node
// closes the connection or switches protocols.
func (c rawClient) exchange(requests ...string) []rawResponse {
	c.t.Helper()
	conn := dialWithDeadline(c.ctx, c.t, c.host.Dial, c.nodes[0].Addr(cluster.HTTP))
	defer func() { _ = conn.Close() }()
	if c.config != nil {
		conn = tls.Client(conn, c.config)
	}
	_, err := io.WriteString(conn, strings.Join(requests, ""))
	must(c.t, err)
	var responses []rawResponse
	reader := bufio.NewReader(conn)
	for _, request := range requests {
		method, _, _ := strings.Cut(request, " ")
		response, err := http.ReadResponse(reader, &http.Request{Method: method})
		if err != nil && len(responses) > 0 && c.ctx.Err() == nil {
			break
		}
		must(c.t, err)
		body, err := io.ReadAll(response.Body)
		must(c.t, err)
		text := strings.TrimSpace(string(body))
		responses = append(responses, rawResponse{response.StatusCode, response.Header, text})
	}
	return responses
}

func (c rawClient) checkProbesTellOnlyStatus(header string) {
	c.t.Helper()
	clusterID := c.topology().ID
	for path, want := range map[string]string{"/health": `{"status":"ok"}`, "/ready": `{"ready":true}`} {
		for _, suffix := range []string{"", "/", "?verbose=true"} {
			got := c.exchange(rawRequest("GET "+path+suffix, header))[0]
			if got.status != http.StatusOK || got.body != want {
				c.t.Errorf("GET %s%s = %+v, want 200 and %s", path, suffix, got, want)
			}
			if headers := fmt.Sprint(got.header); strings.Contains(headers, clusterID) ||
				strings.Contains(headers, c.nodes[0].ID) {
				c.t.Errorf("GET %s%s names the node or the cluster: %s", path, suffix, headers)
			}
		}
	}
}

func (c rawClient) checkOtherPathsAreRefused(refusal int) {
	c.t.Helper()
	lines := []string{
		"GET /", "GET /health/detailed", "GET /health%2Fdetailed", "GET /health/../cluster",
		"GET /ready/..%2Fcluster", "GET /health//", "GET //health", "GET /./ready", "GET /HEALTH", "GET /healthz",
		"GET /health;/../cluster", "GET /cluster/../health", "GET /cluster?/health", "GET /cluster?path=/ready",
		"GET /tables/kv/keys/health", "GET http://localhost/cluster", "GET https://localhost/cluster",
		"GET http://health/cluster", "GET /ready/%2e%2e/cluster", "CONNECT localhost:8080",
	}
	for _, line := range c.endpoints() {
		if line != "GET /health" && line != "GET /ready" {
			lines = append(lines, line)
		}
	}
	for _, line := range lines {
		got := c.exchange(rawRequest(line, c.asOperator(), "X-Forwarded-Proto: https", "X-Original-URL: /health"))[0]
		if got.status != refusal || !strings.Contains(got.body, "this address requires") {
			c.t.Errorf("%s = %+v, want the refusal with status %d", line, got, refusal)
		}
	}
}

// checkProbesOpenNothing sends a probe in unusual ways, each followed by another request on the same connection.
func (c rawClient) checkProbesOpenNothing() {
	c.t.Helper()
	for _, path := range []string{"/health", "/ready"} {
		statusOf := map[string]int{
			rawRequest("HEAD " + path):                            http.StatusOK,
			rawRequest("OPTIONS " + path):                         http.StatusNoContent,
			rawRequest("GET "+path, "Connection: keep-alive"):     http.StatusOK,
			rawRequest("GET "+path, "X-Original-URL: /cluster"):   http.StatusOK,
			rawRequest("GET "+path, streams.ClusterHeader+": id"): http.StatusOK, // It must not test a guess.
		}
		for _, method := range []string{"POST ", "PUT ", "DELETE ", "TRACE ", "CONNECT "} {
			statusOf[rawRequest(method+path, c.asOperator())] = http.StatusMethodNotAllowed
		}
		for _, protocol := range []string{"h2c", "websocket", streams.Upgrade, streams.TunnelUpgrade} {
			upgrade := []string{"Connection: Upgrade", "Upgrade: " + protocol, c.asOperator()}
			statusOf[rawRequest("GET "+path, upgrade...)] = http.StatusOK
			statusOf[rawRequest("POST "+path, upgrade...)] = http.StatusMethodNotAllowed
		}
		for request, want := range statusOf {
			got := c.exchange(request, rawRequest("GET /cluster", c.asOperator()))
			if len(got) != 1 || got[0].status != want || strings.Contains(got[0].body, c.nodes[0].ID) {
				c.t.Errorf("%q = %+v, want status %d without details, and a closed connection", request, got, want)
			}
		}
	}
}

// checkIsAccepted is the control for the other checks: with the token, the client gets details on one connection.
func (c rawClient) checkIsAccepted() {
	c.t.Helper()
	var requests []string
	for _, path := range []string{"/health", "/ready", "/health/detailed", "/cluster"} {
		requests = append(requests, rawRequest("GET "+path, c.asOperator()))
	}
	got := c.exchange(requests...)
	lacksDetails := func(r rawResponse) bool { return r.status != http.StatusOK || !strings.Contains(r.body, "node-1") }
	if len(got) != len(requests) || slices.ContainsFunc(got, lacksDetails) {
		c.t.Errorf("control: got %+v, want %d responses that name the node", got, len(requests))
	}
}

// endpoints returns the method and the path of each endpoint that the API lists, with values for their parameters.
func (s *testCluster) endpoints() []string {
	s.t.Helper()
	var index struct{ Endpoints []string }
	must(s.t, s.get(s.nodes[0], "/", &index))
	if !slices.Contains(index.Endpoints, "/cluster") {
		s.t.Fatalf("endpoints = %q, want paths", index.Endpoints)
	}
	parameters := strings.NewReplacer("{id}", "node-1", "{name}", "kv", "{table}", "kv")
	for i, line := range index.Endpoints {
		if strings.HasPrefix(line, "/") {
			line = "GET " + line
		}
		index.Endpoints[i] = parameters.Replace(line)
	}
	return index.Endpoints
}
