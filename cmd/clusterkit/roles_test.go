package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/internal/testutil/certstest"
	"github.com/skshohagmiah/clusterkit/replica"
)

// The test can read the node's DataDir, so it also checks that a denied command does not continue as the owner.
func TestCommands_ApplyTheRoleOfTheToken(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	everything := []clusterkit.Grant{{Table: "*", Write: true}}
	options := clusterkit.Options{
		NodeID: "node-1", Config: &clusterkit.Config{PartitionCount: 2, ReplicationFactor: 1},
		Security: clusterkit.Security{
			Roles: []clusterkit.ClientRole{
				{Name: "tenant", Grants: []clusterkit.Grant{{Table: "notes", Prefix: "a/", Write: true}}},
				{Name: "backup", Grants: []clusterkit.Grant{{Table: "*"}}},
				{Name: "on-call", Operate: true},
				{Name: "admin", Operate: true, Grants: everything},
			},
		},
	}
	const tokenPrefix = "the-token-of-the-role-"
	for i, role := range options.Security.Roles {
		options.Security.Roles[i].Tokens = []string{tokenPrefix + role.Name}
	}
	node := startNode(t, options, func(node *clusterkit.ClusterKit) {
		replica.New[string](node, "notes", replica.Options{Timeout: 30 * time.Second})
	})
	if err := node.WaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	run := func(role string, allowed bool, args ...string) (stdout string) {
		t.Helper()
		args = append(args, "--addr", node.Snapshot().Node("node-1").IP, "--token", tokenPrefix+role)
		code, stdout, stderr := runCLI(ctx, args...)
		if (code == exitOK) != allowed || strings.Contains(stderr, "may not") == allowed {
			t.Errorf("%v: got exit %d and %q, want allowed: %t", args, code, stderr, allowed)
		}
		return stdout
	}
	run("tenant", true, "table", "put", "notes", "a/1", "text")
	run("tenant", false, "table", "put", "notes", "b/1", "text")
	run("tenant", false, "table", "scan", "notes")
	run("tenant", false, "table", "watch", "notes", "b/1")
	run("on-call", false, "table", "get", "notes", "a/1")
	run("tenant", false, "cordon", "node-1")
	run("on-call", true, "uncordon", "node-1")

	run("tenant", false, "backup")
	run("on-call", false, "backup")
	file := filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(file, []byte(run("backup", true, "backup")), 0o600); err != nil {
		t.Fatal(err)
	}
	run("backup", false, "restore", file)
	run("on-call", false, "restore", file)
	run("admin", true, "restore", file, "--overwrite")
}

func TestCommands_WithACertificateDoNotContinueAsTheLocalUser(t *testing.T) {
	t.Parallel()
	files := certstest.New(t, "node-1")
	dir := t.TempDir()
	node := startNode(t, clusterkit.Options{
		NodeID: "node-1", DataDir: dir,
		Security: clusterkit.Security{TLS: files.TLS("node-1", clusterkit.HTTPSMutual)},
	})
	ca, cert, key := files.Paths("ops")
	args := []string{"pause", "--addr", node.Snapshot().Node("node-1").IP, "--ca", ca, "--cert", cert, "--key", key}

	_, _, stderr := runCLI(t.Context(), args...)
	wantContains(t, "with only the certificate", stderr, "operator permission required")

	code, _, stderr := runCLI(t.Context(), append(args, "--token-file", filepath.Join(dir, localauth.TokenFile))...)
	if code != exitOK {
		t.Errorf("with the token in DataDir: got exit %d and %q", code, stderr)
	}
}

// The fake node rejects each request with the status, and repeats the token in its message.
func TestToken_FlagPrecedesEnvironment(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte("from-file"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("CLUSTERKIT_TOKEN", "from-environment")
	for _, status := range []int{http.StatusUnauthorized, http.StatusServiceUnavailable} {
		reject := func(w http.ResponseWriter, r *http.Request) {
			body := fmt.Sprintf(`{"error":{"code":"refused","message":%q}}`, r.Header.Get("Authorization"))
			respondWith(status, "application/json", body)(w, r)
		}
		addr := startFakeNode(t, map[string]http.HandlerFunc{"/partitions/key": reject})
		for flag, want := range map[string]string{
			"--token-file=" + file: "from-file", "--token=from-flag": "from-flag", "--": "from-environment",
		} {
			_, _, stderr := runCLI(t.Context(), "key", "--addr", addr, flag, "k")
			wantContains(t, flag, stderr, "Bearer "+want)
		}
	}
}
