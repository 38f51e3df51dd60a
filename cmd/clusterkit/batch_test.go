package main

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
)

// startBalancer starts a proxy in front of a node. intercept returns true if it has handled the request instead.
func startBalancer(t *testing.T, node string, intercept func(http.ResponseWriter, *http.Request) bool) string {
	t.Helper()
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: strings.TrimPrefix(node, "http://")})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !intercept(w, r) {
			proxy.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func TestBackup_WorksThroughBalancerWithDeadNode(t *testing.T) {
	t.Parallel()
	n := startBackupNode(t)
	_, want, _ := runCLI(t.Context(), "backup", "--addr", n.addr)
	var requests atomic.Int64
	n.addr = startBalancer(t, n.addr, func(_ http.ResponseWriter, r *http.Request) bool {
		if requests.Add(1)%2 == 1 {
			panic(http.ErrAbortHandler)
		}
		if r.URL.Path != "/cluster" && r.Header.Get(streams.ClusterHeader) == "" {
			t.Errorf("%s does not name the cluster", r.URL.Path)
		}
		return false
	})
	code, backup, stderr := runCLI(t.Context(), "backup", "--addr", n.addr)
	if code != 0 || withoutDate(backup) != withoutDate(want) {
		t.Fatalf("backup exited with %d and %q, and printed %q, want %q", code, stderr, backup, want)
	}
	if code, stderr := n.restore(t, backup); code != 0 {
		t.Errorf("restore exited with %d: %s", code, stderr)
	}
}

func TestBackup_IgnoresValueFromStaleNode(t *testing.T) {
	t.Parallel()
	n := startBackupNode(t)
	_, want, _ := runCLI(t.Context(), "backup", "--addr", n.addr)
	var reads atomic.Int64
	addr := startBalancer(t, n.addr, func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Query().Get("key") != "flag" {
			return false
		}
		switch reads.Add(1) {
		case 1:
			respondWith(http.StatusNotFound, "application/json", `{"error":{"code":"not_found"}}`)(w, r)
		case 2:
			w.Header().Set("ETag", `"7"`)
			respondWith(http.StatusOK, "text/plain", "another version")(w, r)
		default:
			return false
		}
		return true
	})
	code, backup, stderr := runCLI(t.Context(), "backup", "--addr", addr)
	if code != 0 || withoutDate(backup) != withoutDate(want) {
		t.Errorf("backup exited with %d and %q, and printed %q, want %q", code, stderr, backup, want)
	}
}

func TestBackup_TakesMetadataOnlyFromNodesAsNewAsTheExport(t *testing.T) {
	t.Parallel()
	addr := startBalancer(t, startBackupNode(t).addr, func(_ http.ResponseWriter, r *http.Request) bool {
		readsMetadata := r.URL.Path == "/data" || r.URL.Path == "/settings"
		if got := r.Header.Get(api.MinVersionHeader); readsMetadata && got != "7" {
			t.Errorf("%s requires the version %q, want that of the first page", r.URL, got)
		}
		return false
	})
	if code, _, stderr := runCLI(t.Context(), "backup", "--addr", addr); code != 0 {
		t.Errorf("backup exited with %d and %q", code, stderr)
	}
}

func TestBackup_ReportsWhatTheSurvivorSays(t *testing.T) {
	t.Parallel()
	var hasResponded atomic.Bool
	addr := startBalancer(t, startBackupNode(t).addr, func(w http.ResponseWriter, r *http.Request) bool {
		if hasResponded.Swap(true) {
			panic(http.ErrAbortHandler)
		}
		const refusal = `{"error":{"code":"no_leader","message":"no quorum"}}`
		respondWith(http.StatusServiceUnavailable, "application/json", refusal)(w, r)
		return true
	})
	code, _, stderr := runCLI(t.Context(), "backup", "--addr", addr)
	if code != 1 || !strings.Contains(stderr, "no quorum") {
		t.Errorf("backup exited with %d and %q, want 1 and the node's message", code, stderr)
	}
}

// withoutDate removes the date of a backup, and the checksum that covers it.
func withoutDate(backup string) string {
	return regexp.MustCompile(`"(created|sha256)":"[^"]*"`).ReplaceAllString(backup, "")
}
