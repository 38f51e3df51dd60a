package main

import (
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
)

// newAPI starts a real single-node cluster and returns its HTTP handler.
func newAPI(t *testing.T) http.Handler {
	t.Helper()
	o := clusterkit.Options{DataDir: t.TempDir(), Config: &clusterkit.Config{PartitionCount: 4}}
	var a http.Handler
	nodetest.Start(t, o, func(ck *clusterkit.ClusterKit) {
		a = newHandler(ck, slog.New(slog.DiscardHandler))
	})
	return a
}

func serveRequest(h http.Handler, method, target, body string) (status int, response string) {
	w := httptest.NewRecorder()
	r := httptest.NewRequest(method, target, strings.NewReader(body))
	h.ServeHTTP(w, r)
	return w.Code, strings.TrimSpace(w.Body.String())
}

// The only node of a cluster is the primary of every partition.
func TestPrimaries_SingleNodeOwnsAll(t *testing.T) {
	t.Parallel()
	h := newAPI(t)
	var c claims
	status, response := serveRequest(h, http.MethodGet, "/kv/primaries", "")
	if err := json.Unmarshal([]byte(response), &c); err != nil || status != http.StatusOK {
		t.Fatalf("%d %s: %v", status, response, err)
	}
	if len(c.Primaries) != 4 || c.Primaries["partition-0"] == 0 || c.Node != "node-1" || c.Version == 0 {
		t.Errorf("got %+v, want node-1 as the primary of 4 partitions", c)
	}
}

func TestAPI_Responses(t *testing.T) {
	t.Parallel()
	h := newAPI(t)
	long := strings.Repeat("k", 4<<10+1)
	const set, del = "POST /kv/set", "POST /kv/delete"
	for _, c := range []struct {
		request, body string
		status        int
		contains      string
	}{
		{
			set, `{"key":"user:123","value":"John <Doe> & \u00e9"}`, 200,
			`"status":"ok","role":"primary","node":"node-1","partition":"partition-`,
		},
		{"GET /kv/get?key=user:123", "", 200, `{"key":"user:123","value":"John <Doe> & é"}`},
		{set, `{"key":"user:123","value":""}`, 200, `"ok"`},
		{"GET /kv/get?key=user:123", "", 200, `{"key":"user:123","value":""}`},
		{"GET /kv/stats", "", 200, `"keys":1,"keys_as_primary":1,"disk_bytes":`},
		{del, `{"key":"user:123"}`, 200, `"ok"`},
		{del, `{"key":"user:123"}`, 200, `"ok"`},
		{"GET /kv/get?key=user:123", "", 404, `"code":"key_not_found"`},
		{"GET /kv/get?key=%c3%a9%20%2f%00", "", 404, `"code":"key_not_found"`},
		{"GET /kv/internal/copy?partition=0", "", 403, `"code":"forbidden"`},

		{set, ``, 400, `the body is empty`},
		{set, `{`, 400, `"code":"invalid_body"`},
		{set, `[]`, 400, `"code":"invalid_body"`},
		{set, `null`, 400, `"field":"key"`},
		{set, `{"value":"v"}`, 400, `"field":"key"`},
		{set, `{"key":"","value":"v"}`, 400, `"field":"key"`},
		{set, `{"key":"` + long + `","value":"v"}`, 400, `"field":"key"`},
		{set, `{"key":7,"value":"v"}`, 400, `"field":"key"`},
		{set, `{"key":"k"}`, 400, `"field":"value"`},
		{set, `{"key":"k","value":{}}`, 400, `"field":"value"`},
		{set, `{"key":"k","value":"v","ttl":5}`, 400, `ttl`},
		{set, `{"key":"k","value":"v"} {}`, 400, `unexpected data`},
		{set, "{\"key\":\"\xff\",\"value\":\"v\"}", 400, `not UTF-8`},
		{set, `{"key":"k","value":"` + strings.Repeat("v", (1<<20)) + `"}`, 413, `"code":"body_too_large"`},
		{del, `{"key":"k","value":"v"}`, 400, `"field":"value"`},
		{"GET /kv/get", "", 400, `"field":"key"`},
		{"GET /kv/get?key=" + long, "", 400, `"field":"key"`},
		{"GET /kv/get?key=%ff", "", 400, `"field":"key"`},
		{"GET /kv/set", "", 405, `use POST`},
		{"DELETE /kv/get?key=k", "", 405, `use GET`},
		{"GET /", "", 404, `use POST /kv/set`},
	} {
		method, target, _ := strings.Cut(c.request, " ")
		status, response := serveRequest(h, method, target, c.body)
		if status != c.status || !strings.Contains(response, c.contains) {
			t.Errorf("%.60s %.60s: got %d %.300s, want %d %s",
				c.request, c.body, status, response, c.status, c.contains)
		}
		if !json.Valid([]byte(response)) {
			t.Errorf("%.60s: the response is not JSON: %.200s", c.request, response)
		}
	}
}

// A value just below the body limit can be written and read back.
func TestAPI_LargestValue(t *testing.T) {
	t.Parallel()
	h := newAPI(t)
	value := strings.Repeat("v", (1<<20)-100)
	if status, response := serveRequest(h, "POST", "/kv/set", `{"key":"large","value":"`+value+`"}`); status != 200 {
		t.Fatalf("got %d %.200s", status, response)
	}
	if status, response := serveRequest(h, "GET", "/kv/get?key=large", ""); status != 200 ||
		response != `{"key":"large","value":"`+value+`"}` {
		t.Errorf("got %d and %d bytes", status, len(response))
	}
}

// The test starts a node as main does. Canceling the context stands in for a signal.
func TestRun_KeepsDataAcrossRestart(t *testing.T) {
	addr := freeAddr(t)
	for name, value := range map[string]string{
		"NODE_ID": "node-1", "WITHDRAW": "0s", "HTTP_ADDR": freeAddr(t), "RAFT_ADDR": "127.0.0.1:0",
		"GOSSIP_ADDR": "127.0.0.1:0", "KV_ADDR": addr,
		"DATA_DIR": t.TempDir(), "BOOTSTRAP": "true", "PARTITION_COUNT": "4", "LOG_LEVEL": "error",
	} {
		t.Setenv(name, value)
	}
	for round := range 2 { // the second run must find the key that the first one stored
		ctx, stop := contextWithTestTimeout(t)
		exited := make(chan error, 1)
		go func() { exited <- run(ctx) }()
		if round == 0 {
			postUntilOK(t, "http://"+addr+"/kv/set", `{"key":"k","value":"v"}`)
		}
		for {
			resp, err := http.Get("http://" + addr + "/kv/get?key=k")
			if err == nil {
				body, _ := io.ReadAll(resp.Body)
				_ = resp.Body.Close()
				if resp.StatusCode == http.StatusOK && string(body) == "{\"key\":\"k\",\"value\":\"v\"}\n" {
					break
				}
			}
			<-time.After(5 * time.Millisecond)
		}
		stop()
		if err := <-exited; err != nil {
			t.Error(err)
		}
	}
}
