package node

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
)

// FuzzHTTP sends arbitrary loopback requests to a running node. Each response must be a success or a
// JSON error, the topology must stay valid, and the node must keep running. All inputs share one node,
// so an input sees the changes of earlier ones.
func FuzzHTTP(f *testing.F) {
	for _, s := range []string{
		"GET /cluster", "GET /cluster?version=1&wait=5ms", "GET /nodes?offset=1&limit=1", "GET /nodes/node-1",
		"GET /nodes/node-1/drain", "GET /nodes/node-1/safe-to-stop",
		"GET /partitions", "GET /partitions/stats", "GET /partitions/key?key=k", "GET /rebalance", "GET /data",
		"GET /data?key=k", "GET /consensus/leader", "GET /consensus/stats",
		"GET /health", "GET /health/detailed", "GET /ready", "GET /events?from=2", "GET /metrics", "GET /openapi.yaml",
		"GET /ui", "GET /",
		"POST /nodes/node-1/cordon", "POST /nodes/node-1/uncordon", "POST /nodes/node-1/drain",
		"POST /nodes/node-1/undrain", "POST /nodes/node-1/leave", "POST /nodes/node-1/remove {\"force\":true}",
		"POST /nodes/node-1/restart-intent {\"ttl\":\"2m\"}", "POST /nodes/node-1/weight {\"weight\":3}",
		"POST /partitions/partition-0/move {\"to\":\"node-1\"}",
		"POST /partitions/partition-99/move {\"to\":\"node-2\"}",
		"POST /partitions/partition-0/reset {\"node\":\"node-1\"}", "POST /rebalance",
		"POST /rebalance/pause {\"ttl\":\"1s\",\"reason\":\"a test\"}", "POST /rebalance/resume",
		"POST /rebalance/plan {\"add\":[{\"id\":\"n\",\"weight\":2}],\"remove\":[\"node-1\"]}",
		"POST /data?key=k value", "POST /data/delete?key=k", "POST /data/delete?key=%ff",
	} {
		method, rest, _ := strings.Cut(s, " ")
		target, body, _ := strings.Cut(rest, " ")
		path, query, _ := strings.Cut(target, "?")
		f.Add(method, path, query, body)
	}
	node, err := newNode(config.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: fuzz.Dir(f), Profile: config.ProfileLocal,
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		f.Fatal(err)
	}
	if err := node.Start(); err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = node.Stop() })
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	if err := node.WaitVersion(ctx, 1); err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, method, path, query, body string) {
		timeout := 20 * time.Millisecond // streams and long polls run until the deadline
		if method == http.MethodPost {
			timeout = 5 * time.Second
		}
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		r, err := http.NewRequestWithContext(ctx, method, "http://127.0.0.1", strings.NewReader(body))
		if err != nil {
			return
		}
		r.URL.Path, r.URL.RawQuery, r.RequestURI, r.RemoteAddr = path, query, path, "127.0.0.1:9"
		r.Header.Set("Content-Type", "application/json")
		r.Header.Set("Authorization", "Bearer "+node.credentials.operatorToken())
		w := httptest.NewRecorder()
		node.Handler().ServeHTTP(w, r)
		var errorBody struct {
			Error *struct{ Code, Message string } `json:"error"`
			Ready *bool                           `json:"ready"`
		}
		switch {
		case w.Code < 200 || w.Code == http.StatusInternalServerError:
			t.Errorf("%s %q?%q %q: %d %s", method, path, query, body, w.Code, w.Body)
		case w.Code >= 400:
			if err := json.Unmarshal(w.Body.Bytes(), &errorBody); err != nil ||
				(errorBody.Ready == nil &&
					(errorBody.Error == nil || errorBody.Error.Code == "" || errorBody.Error.Message == "")) {
				t.Errorf("%s %q?%q %q: %d without an error: %s", method, path, query, body, w.Code, w.Body)
			}
		}
		if err := fsm.Check(node.Topology()); err != nil {
			t.Fatal(err)
		}
		if err := node.Err(); err != nil {
			t.Fatalf("the node has stopped: %v", err)
		}
	})
}

// cannedNetwork serves one fixed HTTP response on every connection, and then closes the connection.
type cannedNetwork struct {
	config.Network
	response string
}

func (n cannedNetwork) DialContext(context.Context, string) (net.Conn, error) {
	clientConn, serverConn := net.Pipe()
	go func() {
		defer func() { _ = serverConn.Close() }()
		if _, err := http.ReadRequest(bufio.NewReader(serverConn)); err == nil {
			_, _ = io.WriteString(serverConn, n.response)
		}
	}()
	return clientConn, nil
}

// FuzzJoin sends arbitrary responses to a joining node. The node must obtain a valid cluster ID and
// seed addresses, or return an error of reasonable length.
func FuzzJoin(f *testing.F) {
	const okHeader = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n"
	const validBody = `{"node_id":"node-1","cluster_id":"c-1","gossip_addrs":["10.0.0.1:9"],` +
		`"config":{"cluster_name":"default","partition_count":16,"replication_factor":3},"hash":"xxhash64"}`
	f.Add(okHeader + validBody)
	for old, changed := range map[string]string{
		"c-1": "../../c", `"c-1"`: `"` + strings.Repeat("c", 300) + `"`, "16": "-1", "xxhash64": "sha1",
		"default":    strings.Repeat("name", 40),
		"10.0.0.1:9": "nowhere", `["10.0.0.1:9"]`: "null", `"config"`: `"x"`, "node-1": "",
	} {
		f.Add(okHeader + strings.Replace(validBody, old, changed, 1))
	}
	f.Add("HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n")
	f.Add("HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n")
	f.Add("HTTP/1.1 302 Found\r\nLocation: http://10.0.0.3/\r\nContent-Length: 0\r\n\r\n")
	f.Add("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\n{}")
	f.Add("SSH-2.0-x\r\n")
	f.Fuzz(func(t *testing.T, response string) {
		network := cannedNetwork{response: response}
		node, err := newNode(config.Options{
			NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: "unused", Network: network,
			AuthToken: "t0ken-t0ken-t0ken", Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		target, err := node.newJoiner().join(t.Context(), "127.0.0.1:1")
		switch {
		case err != nil && (len(err.Error()) < 20 || len(err.Error()) > 1000):
			t.Errorf("the error has %d bytes: %.2000s", len(err.Error()), err)
		case err == nil && (!validClusterID(target.clusterID) || len(target.seeds) == 0):
			t.Errorf("accepted cluster ID %q with seeds %q", target.clusterID, target.seeds)
		}
		fuzz.CheckAllocations(t, len(response), 1000, func() {
			_, _ = node.newJoiner().join(t.Context(), "127.0.0.1:1")
		})
	})
}

// validClusterID reports whether s is safe to use as a file name.
func validClusterID(s string) bool {
	return s != "" && len(s) <= 64 &&
		strings.Trim(s, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-") == ""
}
