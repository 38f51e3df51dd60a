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

// A node that is cut off still serves its old custom data, and only refuses the export.
func TestBackup_TakesNoMetadataFromNodeThatRefusesTheExport(t *testing.T) {
	t.Parallel()
	n := startBackupNode(t)
	_, want, _ := runCLI(t.Context(), "backup", "--addr", n.addr)
	var hasRefused atomic.Bool
	addr := startBalancer(t, n.addr, func(w http.ResponseWriter, r *http.Request) bool {
		switch {
		case r.URL.Path == "/data" && !hasRefused.Load():
			respondWith(http.StatusOK, "application/json", `{"keys":[]}`)(w, r)
		case r.URL.Path == "/backup/export" && !hasRefused.Swap(true):
			respondWith(http.StatusServiceUnavailable, "application/json", `{"error":{"code":"no_leader"}}`)(w, r)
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

// withoutDate removes the date of a backup, and the checksum that covers it.
func withoutDate(backup string) string {
	return regexp.MustCompile(`"(created|sha256)":"[^"]*"`).ReplaceAllString(backup, "")
}
