package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
)

// runCLI runs one command line in this process, and returns its exit code and output.
func runCLI(ctx context.Context, args ...string) (code int, out, stderr string) {
	var outBuf, errBuf bytes.Buffer
	code = run(ctx, args, &outBuf, &errBuf)
	return code, outBuf.String(), errBuf.String()
}

// startFakeNode starts a server that returns the golden responses of package http, and returns
// its address. overrides replaces the handlers of individual paths.
func startFakeNode(t *testing.T, overrides map[string]http.HandlerFunc) string {
	t.Helper()
	mux := http.NewServeMux()
	if overrides["/rebalance"] == nil {
		mux.HandleFunc("/rebalance", respondWith(http.StatusOK, "application/json", `{"pause":null}`))
	}
	if overrides["/tables"] == nil {
		mux.HandleFunc("/tables", respondWith(http.StatusOK, "application/json", `{"tables":[]}`))
	}
	for path, h := range overrides {
		mux.HandleFunc(path, h)
	}
	for path, file := range map[string]string{
		"/cluster": "cluster", "/status": "status", "/partitions/key": "partitions_key", "/partitions": "partitions",
	} {
		if overrides[path] != nil {
			continue
		}
		b, err := os.ReadFile(filepath.Join("..", "..", "http", "testdata", file+".json"))
		if err != nil {
			t.Fatal(err)
		}
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_, _ = w.Write(b)
		})
	}
	s := httptest.NewServer(mux)
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

// respondWith returns a handler that always sends the given response.
func respondWith(status int, contentType, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", contentType)
		w.WriteHeader(status)
		_, _ = fmt.Fprint(w, body)
	}
}

// wantContains fails the test unless got contains every part. what names the output in the message.
func wantContains(t *testing.T, what, got string, parts ...string) {
	t.Helper()
	for _, p := range parts {
		if !strings.Contains(got, p) {
			t.Errorf("%s does not contain %q:\n%s", what, p, got)
		}
	}
}

func TestStatus_PrintsText(t *testing.T) {
	t.Parallel()
	code, out, stderr := runCLI(t.Context(), "status", "--addr", startFakeNode(t, nil))
	if code != exitOK || stderr != "" {
		t.Fatalf("got exit %d, stderr %q; want success", code, stderr)
	}
	wantContains(t, "status", out, "leader      node-1", "primaries   1 to 1 per node (max 1.00x fair share)",
		"replicas    1 to 2", "NODE", "node-2", "nonvoter", "10.0.0.2:8080")
	for line := range strings.Lines(out) {
		if len([]rune(strings.TrimSpace(line))) > 80 && !strings.HasPrefix(line, "degraded") {
			t.Errorf("line is wider than 80 columns: %q", line)
		}
	}
}

func TestStatus_PrintsJSON(t *testing.T) {
	t.Parallel()
	code, out, stderr := runCLI(t.Context(), "status", "--json", "--addr", startFakeNode(t, nil))
	var s httpjson.Status
	if err := json.Unmarshal([]byte(out), &s); code != exitOK || err != nil {
		t.Fatalf("got exit %d, JSON error %v, stderr %q; want success", code, err, stderr)
	}
	if s.Leader != "node-1" || len(s.Nodes) != 2 || s.Nodes[1].Replicas != 2 || s.PartitionCount == 0 {
		t.Errorf("status = %+v, want leader node-1, two nodes and a partition count", s)
	}
}

func TestAddr_FlagOverridesEnvironmentOverridesDefault(t *testing.T) {
	for _, tc := range []struct {
		env  string
		args []string
		want string
	}{
		{"", []string{"status"}, "localhost:8080"},
		{"env:1", []string{"status"}, "env:1"},
		{"env:1", []string{"status", "--addr", "flag:2"}, "flag:2"},
	} {
		t.Setenv("CLUSTERKIT_ADDR", tc.env)
		if tc.env == "" {
			if err := os.Unsetenv("CLUSTERKIT_ADDR"); err != nil {
				t.Fatal(err)
			}
		}
		parser, err := newParser(io.Discard, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		parsed, err := parser.Parse(tc.args)
		if err != nil {
			t.Fatalf("%+v: %v", tc, err)
		}
		if got := parsed.Selected().Target.Interface().(statusCmd).Addr.Base.Host; got != tc.want {
			t.Errorf("env %q, args %v: address = %s, want %s", tc.env, tc.args, got, tc.want)
		}
	}
}

func TestKey_PrintsPartitionAndPrimary(t *testing.T) {
	t.Parallel()
	requested := make(chan string, 1)
	b, err := os.ReadFile(filepath.Join("..", "..", "http", "testdata", "partitions_key_offline.json"))
	if err != nil {
		t.Fatal(err)
	}
	lookup := func(w http.ResponseWriter, r *http.Request) {
		requested <- r.URL.Query().Get("key")
		respondWith(http.StatusOK, "application/json", string(b))(w, r)
	}
	addr := startFakeNode(t, map[string]http.HandlerFunc{"/partitions/key": lookup})
	code, out, stderr := runCLI(t.Context(), "key", "--addr", addr, "user:1 & more")
	if code != exitOK {
		t.Fatalf("got exit %d, stderr %q; want success", code, stderr)
	}
	if got := <-requested; got != "user:1 & more" {
		t.Errorf("requested key = %q, want it unchanged", got)
	}
	wantContains(t, "key", out, "partition-", "offline", "primary", "none")

	code, out, stderr = runCLI(t.Context(), "key", "--addr", startFakeNode(t, nil), "user:1")
	if code != exitOK {
		t.Fatalf("got exit %d, stderr %q; want success", code, stderr)
	}
	wantContains(t, "key", out, "primary", "node-1 10.0.0.1:8080")
}

func TestToken_SentAfterChallenge(t *testing.T) {
	t.Parallel()
	sent := make(chan string, 2)
	lookup := func(w http.ResponseWriter, r *http.Request) {
		sent <- r.Header.Get("Authorization")
		respondWith(http.StatusUnauthorized,
			"application/json", `{"error":{"code":"unauthorized","message":"this needs the cluster's token"}}`)(w, r)
	}
	addr := startFakeNode(t, map[string]http.HandlerFunc{"/partitions/key": lookup})
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte("from-file\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for flag, want := range map[string]string{
		"--token=from-flag": "Bearer from-flag", "--token-file=" + file: "Bearer from-file",
	} {
		code, _, stderr := runCLI(t.Context(), "key", "--addr", addr, flag, "k")
		// The client sends the token only after the node has rejected a request without one.
		first := <-sent
		second := <-sent
		if first != "" || second != want || code != exitFailed {
			t.Errorf("%s: got Authorization %q then %q, exit %d; want none then %q, exit %d",
				flag, first, second, code, want, exitFailed)
		}
		wantContains(t, "the error", stderr, "returned an error: this needs the cluster's token")
	}
	for flag, want := range map[string]string{
		"--token=a\nb": "one line", "--token-file=" + file + "x": syscall.ENOENT.Error(),
	} {
		code, _, stderr := runCLI(t.Context(), "key", "--addr", addr, flag, "k")
		if code != exitFailed {
			t.Errorf("%q: exit %d, want %d", flag, code, exitFailed)
		}
		wantContains(t, "the error", stderr, "the token", want)
	}
}

// Commands must fail with a clear error if the address is unreachable or is not a working ClusterKit node.
func TestAPIClient_ReportsUnexpectedResponses(t *testing.T) {
	t.Parallel()
	const closed = "127.0.0.1:1" // another test could reuse a recently closed ephemeral port
	const notAPI = "not a ClusterKit API"
	secure := httptest.NewTLSServer(http.NotFoundHandler())
	t.Cleanup(secure.Close)
	serve := func(h http.HandlerFunc) string {
		s := httptest.NewServer(h)
		t.Cleanup(s.Close)
		return s.Listener.Addr().String()
	}
	tests := map[string]struct {
		addr string
		want []string
	}{
		"connection refused": {closed, []string{closed, "cannot be reached", "refused"}},
		"web page":           {serve(respondWith(200, "text/html", "<html>")), []string{notAPI, "text/html"}},
		"not found":          {serve(respondWith(404, "text/plain", "nope")), []string{notAPI, "404"}},
		"HTTPS":              {secure.Listener.Addr().String(), []string{"uses HTTPS", "--ca"}},
		"redirect": {serve(func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "/elsewhere", http.StatusFound)
		}), []string{notAPI, "302"}},
		"unrelated JSON": {serve(respondWith(200, "application/json", `{"hello":"world"}`)),
			[]string{notAPI, "unexpected JSON"}},
		"invalid JSON": {serve(respondWith(200, "application/json", `hello`)),
			[]string{notAPI, "unexpected JSON"}},
		"unknown error format": {serve(respondWith(500, "application/json", `{"error":"boom"}`)),
			[]string{notAPI, "500"}},
		"not ready": {serve(respondWith(503,
			"application/json", `{"error":{"code":"not_ready","message":"it is joining"}}`)),
			[]string{"returned an error: it is joining"}},
	}
	for name, tt := range tests {
		for _, args := range [][]string{{"status"}, {"key", "k"}, {"watch"}} {
			t.Run(name+"/"+args[0], func(t *testing.T) {
				t.Parallel()
				want := tt.want
				if args[0] == "watch" && strings.Contains(name, "JSON") {
					want = []string{notAPI, "application/json"} // watch expects an event stream
				}
				code, out, stderr := runCLI(t.Context(), append(args, "--addr", tt.addr)...)
				if code != exitFailed || out != "" {
					t.Errorf("got exit %d, output %q; want exit %d and no output", code, out, exitFailed)
				}
				wantContains(t, "the error", stderr, want...)
			})
		}
	}
}

func TestUsage_ExitCodesAndMessages(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		args []string
		code int
		want string
	}{
		"no command":      {nil, exitUsage, "expected one of"},
		"unknown command": {[]string{"frobnicate"}, exitUsage, "frobnicate"},
		"default address": {[]string{"status", "--help"}, exitOK, "localhost:8080"},
		"bad address":     {[]string{"status", "--addr", "here"}, exitUsage, "HOST:PORT"},
		"bad scheme":      {[]string{"status", "--addr", "ftp://here:1"}, exitUsage, "HOST:PORT"},
		"no key":          {[]string{"key", "--addr", ":1"}, exitUsage, "<key>"},
		"no DataDir":      {[]string{"recover"}, exitUsage, "--data-dir"},
		"bad survivor":    {[]string{"recover", "--data-dir", "x", "--keep", "node-1"}, exitUsage, "NODE=RAFT_ADDR"},
		"empty survivor":  {[]string{"recover", "--data-dir", "x", "--keep", "=a:1"}, exitUsage, "NODE=RAFT_ADDR"},
		"help":            {[]string{"--help"}, exitOK, "recover"},
		"recover help":    {[]string{"recover", "--help"}, exitOK, "recover-backup-"},
		"recover copies":  {[]string{"recover", "--help"}, exitOK, "2. Copy every data directory"},
		"inspect help":    {[]string{"inspect", "--help"}, exitOK, "highest term"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			code, out, stderr := runCLI(t.Context(), tt.args...)
			if code != tt.code {
				t.Errorf("exit %d, want %d", code, tt.code)
			}
			wantContains(t, "output", out+stderr, tt.want)
		})
	}
}

// A compromised node must not be able to send escape sequences or forged lines to the terminal.
func TestOutput_SanitizesControlCharacters(t *testing.T) {
	t.Parallel()
	const name = `a\u001b[31m\u009b2J\nnode-9\u202e`
	for path, body := range map[string]string{
		"an error": `{"error":{"code":"x","message":"` + name + `"}}`,
		"/partitions/key": `{"key":"` + name + `","partition":{"id":"` + name + `","state":"` + name +
			`"},"primary":{"id":"` + name + `","status":"` + name + `"}}`,
	} {
		status := http.StatusOK
		if path == "an error" {
			status = http.StatusBadRequest
		}
		lookup := respondWith(status, "application/json", body)
		addr := startFakeNode(t, map[string]http.HandlerFunc{"/partitions/key": lookup})
		for _, format := range []string{"--json", "--output=text"} {
			_, out, stderr := runCLI(t.Context(), "key", "--addr", addr, format, "k")
			text := out + stderr
			unsafe := strings.ContainsAny(text, "\x1b\u009b\u202e") || strings.Contains(text, "\nnode-9")
			if unsafe || !strings.Contains(text, "[31m") {
				t.Errorf("%s, %s: got %q, want the name without raw control characters", path, format, text)
			}
		}
	}
}

func TestBackup_RefusesUnknownTopologyFormat(t *testing.T) {
	t.Parallel()
	for _, document := range []string{
		`{"format":2,"cluster":{"id":"c"}}`,
		`{"format":2,"cluster":{"id":"c","nodes":{"a field":"of another type"}}}`,
	} {
		addr := startFakeNode(t, map[string]http.HandlerFunc{
			"/cluster": respondWith(http.StatusOK, "application/json", document),
		})
		code, _, stderr := runCLI(t.Context(), "backup", "--addr", addr)
		if code != exitFailed {
			t.Errorf("exit %d, want %d", code, exitFailed)
		}
		wantContains(t, "the error", stderr, "format version 2, but ClusterKit")
	}
}

func TestAPIClient_TreatsEmptyVariablesAsUnset(t *testing.T) {
	for _, name := range []string{"CA", "CERT", "KEY", "TOKEN", "TOKEN_FILE"} {
		t.Setenv("CLUSTERKIT_"+name, "")
	}
	_, _, stderr := runCLI(t.Context(), "status", "--addr", "127.0.0.1:1")
	wantContains(t, "the error", stderr, "cannot be reached")
}
