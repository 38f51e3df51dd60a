package main

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// backupNode is a fake node with one metadata key and two chunks. It records all writes.
type backupNode struct {
	addr       string
	lacksStore atomic.Bool
	// isNew makes the node stand for a new cluster, which has no metadata.
	isNew  atomic.Bool
	mu     sync.Mutex
	writes []string
}

func startBackupNode(t *testing.T) *backupNode {
	t.Helper()
	n := &backupNode{}
	serve := func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		key := r.URL.Query().Get("key")
		response := "{}"
		switch {
		case r.URL.Path == "/backup/export" && bytes.Contains(body, []byte("second")):
			response = `{"store":"fake","data":"two"}`
		case r.URL.Path == "/backup/export":
			response = `{"store":"fake","data":"one","next":"fake/second"}`
		case r.Method == http.MethodPost:
			var chunk struct{ Store, Data json.RawMessage }
			_ = json.Unmarshal(body, &chunk) // Other requests leave the chunk empty.
			if string(chunk.Store) == `"fake"` && n.lacksStore.Load() {
				respondWith(http.StatusNotFound, "application/json",
					`{"error":{"code":"not_found","message":"this node has no backup store"}}`)(w, r)
				return
			}
			if chunk.Store != nil && chunk.Data == nil {
				break // Such a request only checks that the store exists.
			}
			n.mu.Lock()
			defer n.mu.Unlock()
			n.writes = append(n.writes, r.URL.Path+" "+key+string(chunk.Store)+string(chunk.Data))
		case r.URL.Path == "/data" && key == "" && !n.isNew.Load():
			response = `{"keys":[{"key":"flag"}]}`
		}
		respondWith(http.StatusOK, "application/json", response)(w, r)
	}
	n.addr = startFakeNode(t, map[string]http.HandlerFunc{
		"/settings": serve, "/data": serve, "/backup": serve, "/backup/begin": serve, "/backup/export": serve,
	})
	return n
}

func (n *backupNode) wantWrites(t *testing.T, want ...string) {
	t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	if !slices.Equal(n.writes, want) {
		t.Errorf("got the writes %q, want %q", n.writes, want)
	}
	n.writes = nil
}

func (n *backupNode) restore(t *testing.T, content string) (code int, stderr string) {
	t.Helper()
	n.isNew.Store(true)
	file := filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	code, _, stderr = runCLI(t.Context(), "restore", file, "--addr", n.addr)
	return code, stderr
}

func TestRestore_VerifiesBeforeItWrites(t *testing.T) {
	t.Parallel()
	n := startBackupNode(t)
	code, backup, stderr := runCLI(t.Context(), "backup", "--addr", n.addr)
	if code != exitOK {
		t.Fatalf("backup: exit %d, %s", code, stderr)
	}
	for content, writes := range map[string][]string{
		strings.Replace(backup, `"two"`, `"too"`, 1):           nil,
		strings.Replace(backup, `"format":2`, `"format":3`, 1): nil,

		backup: {"/backup/begin ", "/data flag", `/backup "fake""one"`, `/backup "fake""two"`},
	} {
		if code, stderr := n.restore(t, content); (code == exitOK) != (writes != nil) {
			t.Errorf("restore from a file: exit %d, %s", code, stderr)
		}
		n.wantWrites(t, writes...)

		command := restoreCmd{File: "-"}
		command.Addr.base = &url.URL{Scheme: "http", Host: n.addr}
		err := command.Run(&env{now: fixedNow, ctx: t.Context(), stdin: strings.NewReader(content), stdout: io.Discard})
		if (err == nil) != (writes != nil) {
			t.Errorf("restore from standard input: got error %v", err)
		}
		n.wantWrites(t, writes...)
	}
}

func TestRestore_RefusesUnknownStoreBeforeItWrites(t *testing.T) {
	t.Parallel()
	n := startBackupNode(t)
	code, backup, stderr := runCLI(t.Context(), "backup", "--addr", n.addr)
	if code != exitOK {
		t.Fatalf("backup: exit %d, %s", code, stderr)
	}
	n.lacksStore.Store(true)
	_, stderr = n.restore(t, backup)
	wantContains(t, "the error", stderr, "no backup store")
	n.wantWrites(t)
}
