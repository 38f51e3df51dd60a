package main

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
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

	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// backupNode is a fake node with one metadata key and two chunks. It records all writes.
type backupNode struct {
	addr            string
	hasUnknownStore atomic.Bool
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
			response = fmt.Sprintf(`{"store":"replica","data":{"format":%d,"revision":2}}`, tablebackup.Version)
		case r.URL.Path == "/backup/export" && n.hasUnknownStore.Load():
			response = `{"store":"fake","data":"one"}`
		case r.URL.Path == "/backup/export":
			response = fmt.Sprintf(`{"store":"replica","version":7,"data":{"format":%d},"next":"second"}`,
				tablebackup.Version)
		case r.Method == http.MethodPost:
			n.mu.Lock()
			defer n.mu.Unlock()
			n.writes = append(n.writes, r.URL.Path+" "+key)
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
		strings.Replace(backup, `"revision":2`, `"revision":3`, 1): nil,
		strings.Replace(backup, `"format":2`, `"format":3`, 1):     nil,

		backup:              {"/backup/begin ", "/data flag"},
		compress(t, backup): {"/backup/begin ", "/data flag"},
	} {
		if code, stderr := n.restore(t, content); (code == exitOK) != (writes != nil) {
			t.Errorf("restore from a file: exit %d, %s", code, stderr)
		}
		n.wantWrites(t, writes...)

		command := restoreCmd{File: "-"}
		command.Addr.Base = &url.URL{Scheme: "http", Host: n.addr}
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
	n.hasUnknownStore.Store(true)
	code, backup, stderr := runCLI(t.Context(), "backup", "--addr", n.addr)
	if code != exitOK {
		t.Fatalf("backup: exit %d, %s", code, stderr)
	}
	_, stderr = n.restore(t, backup)
	wantContains(t, "the error", stderr, `unknown store "fake"`)
	n.wantWrites(t)
}

func compress(t *testing.T, content string) string {
	t.Helper()
	var file strings.Builder
	w := gzip.NewWriter(&file)
	_, err := io.WriteString(w, content)
	mustSucceed(t, errors.Join(err, w.Close()))
	return file.String()
}
