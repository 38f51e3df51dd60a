package main

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
)

// saveOutput runs a command that must succeed, and returns its output and the path of a file with it.
func saveOutput(t *testing.T, args ...string) (output, path string) {
	t.Helper()
	code, output, stderr := runCLI(t.Context(), args...)
	if code != exitOK {
		t.Fatalf("%v: %s", args, stderr)
	}
	return output, saveText(t, output)
}

func saveText(t *testing.T, text string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// startNodeWith starts a cluster of one node, and returns the address of its API.
func startNodeWith(t *testing.T, security clusterkit.Security) string {
	t.Helper()
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: t.TempDir(), Security: security,
		Logger: slog.New(slog.DiscardHandler),
	})
	if err == nil {
		err = node.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Stop() })
	if err := node.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return node.Snapshot().Nodes[0].IP
}

func TestSecret_GivesEachUserItsRights(t *testing.T) {
	t.Parallel()
	const readerToken = "the-token-of-a-reader"
	secret, secretFile := saveOutput(t, "keys", "generate")
	other, otherFile := saveOutput(t, "keys", "generate")
	bothFile := saveText(t, other+secret)
	_, ca := saveOutput(t, "keys", "show", "ca", "--secret-file", bothFile)
	_, otherCA := saveOutput(t, "keys", "show", "ca", "--secret-file", otherFile)
	_, token := saveOutput(t, "keys", "show", "token", "--secret-file", secretFile)
	_, otherToken := saveOutput(t, "keys", "show", "token", "--secret-file", bothFile)
	dir := t.TempDir()
	certificateOf := func(role string) []string {
		saveOutput(t, "cert", "client", role, "--role", role, "--secret-file", secretFile, "--dir", dir)
		prefix := filepath.Join(dir, role)
		return []string{"--ca", ca, "--cert", prefix + ".pem", "--key", prefix + "-key.pem"}
	}
	addr := startNodeWith(t, clusterkit.Security{Secret: secret, Roles: []clusterkit.ClientRole{
		{Name: "reader", Tokens: []string{readerToken}}, {Name: "on-call", Operate: true},
	}})
	for name, test := range map[string]struct {
		flags     []string
		wantError string
	}{
		"the secret":              {[]string{"--secret-file", secretFile}, ""},
		"a list with the secret":  {[]string{"--secret-file", bothFile}, ""},
		"the printed token":       {[]string{"--ca", ca, "--token-file", token}, ""},
		"a role that may operate": {certificateOf("on-call"), ""},
		"a role that may not":     {certificateOf("reader"), "may not operate"},
		"the secret and a role":   {[]string{"--secret-file", secretFile, "--token", readerToken}, "may not operate"},
		"another token":           {[]string{"--ca", ca, "--token-file", otherToken}, "invalid token"},
		"another secret":          {[]string{"--secret-file", otherFile}, "does not use this secret"},
		"another authority":       {[]string{"--ca", otherCA}, "has another authority"},
		"a misplaced secret":      {[]string{"--secret-file", strings.TrimSpace(secret)}, "put it in a file"},
		"a missing file":          {[]string{"--secret-file", "missing"}, "a readable file"},
		"nothing":                 {nil, "set --secret-file"},
	} {
		code, _, stderr := runCLI(t.Context(), append([]string{"pause", "--addr", addr}, test.flags...)...)
		if (code == exitOK) != (test.wantError == "") || !strings.Contains(stderr, test.wantError) ||
			strings.Contains(stderr, strings.TrimSpace(secret)) {
			t.Errorf("%s: got exit %d and %q, want the error %q", name, code, stderr, test.wantError)
		}
	}
}

func TestKeysShow_PrintsAllAuthoritiesAndOneToken(t *testing.T) {
	t.Parallel()
	first, firstFile := saveOutput(t, "keys", "generate")
	second, secondFile := saveOutput(t, "keys", "generate")
	var want string
	for _, part := range [][2]string{{"ca", firstFile}, {"ca", secondFile}, {"token", firstFile}} {
		output, _ := saveOutput(t, "keys", "show", part[0], "--secret-file", part[1])
		want += output
	}
	got, _ := saveOutput(t, "keys", "show", "--secret-file", saveText(t, first+second))
	if got != want || strings.Contains(got, "PRIVATE") || strings.Contains(got, strings.TrimSpace(first)) {
		t.Errorf("got %s, want %s without a key or a secret", got, want)
	}
	for _, flags := range [][]string{
		nil, {"--secret-file", saveText(t, "hunter2")}, {"--secret-file", firstFile, "--host", "db-1:8080"},
	} {
		code, output, _ := runCLI(t.Context(), append([]string{"keys", "show"}, flags...)...)
		if code != exitFailed || output != "" {
			t.Errorf("%v: got exit %d and %q, want a failure without output", flags, code, output)
		}
	}
}

func TestCertClient_RefusesToChooseBetweenTwoAuthorities(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, secretFile := saveOutput(t, "keys", "generate")
	saveOutput(t, "cert", "ca", "--dir", dir)
	code, _, stderr := runCLI(t.Context(), "cert", "client", "ops", "--dir", dir, "--secret-file", secretFile)
	if code != exitFailed || !strings.Contains(stderr, "could sign") {
		t.Errorf("got exit %d and %q, want an error that names both", code, stderr)
	}
}
