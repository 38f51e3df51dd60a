package main

import (
	"log/slog"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/testutil/filemode"
)

// The generated files must have owner-only permissions, and a node must be able to load them.
func TestCert_WritesFilesThatNodesAccept(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "certs")
	for _, args := range [][]string{
		{"ca"}, {"node", "node-1", "--host", "10.0.0.1", "--host", "db-1"}, {"node", "--any", "--days", "30"},
		{"client", "ops"},
	} {
		code, out, stderr := runCLI(t.Context(), append(append([]string{"cert"}, args...), "--dir", dir)...)
		if code != exitOK || stderr != "" || !strings.Contains(out, dir) {
			t.Fatalf("%v: got exit %d, stdout %q, stderr %q; want success", args, code, out, stderr)
		}
	}
	for _, name := range []string{"ca", "node-1", "node", "ops"} {
		for _, file := range []string{name + ".pem", name + "-key.pem"} {
			filemode.WantPrivate(t, filepath.Join(dir, file))
		}
	}
	filemode.WantPrivate(t, dir)
	for id, want := range map[string]string{
		"node-1": "", "node": "", "ops": "not valid for server and client authentication",
	} {
		_, err := certs.Open(certs.Config{
			CA: filepath.Join(dir, "ca.pem"), Cert: filepath.Join(dir, id+".pem"),
			Key:    filepath.Join(dir, id+"-key.pem"),
			Domain: credential.DefaultDomain, NodeID: "node-1", Logger: slog.New(slog.DiscardHandler),
		})
		if (want == "" && err != nil) || (want != "" && (err == nil || !strings.Contains(err.Error(), want))) {
			t.Errorf("open certificate %s: got error %v, want %q", id, err, want)
		}
	}
}

func TestCert_RejectsInvalidInput(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if code, _, stderr := runCLI(t.Context(), "cert", "ca", "--dir", dir); code != exitOK {
		t.Fatal(stderr)
	}
	before, err := os.ReadFile(filepath.Join(dir, "ca-key.pem"))
	if err != nil {
		t.Fatal(err)
	}
	for want, args := range map[string][]string{
		"ca.pem exists":              {"cert", "ca", "--dir", dir},
		"clusterkit cert ca":         {"cert", "node", "node-1", "--dir", filepath.Join(dir, "nothing")},
		"NodeID":                     {"cert", "node", "--dir", dir},
		"--any":                      {"cert", "node", "node-1", "--any", "--dir", dir},
		"../x":                       {"cert", "node", "../x", "--dir", dir},
		"no slash":                   {"cert", "client", "a/b", "--dir", dir},
		"the role name":              {"cert", "client", "a", "--role", "A.b", "--dir", dir},
		"--days 0":                   {"cert", "client", "a", "--days", "0", "--dir", dir},
		"--domain":                   {"cert", "client", "a", "--domain", "A b", "--dir", dir},
		"the CA expires":             {"cert", "node", "node-1", "--days", "5000", "--dir", dir},
		"names under clusterkit are": {"cert", "client", "a", "--host", "node.clusterkit", "--dir", dir},
	} {
		code, out, stderr := runCLI(t.Context(), args...)
		if code != exitFailed || out != "" || !strings.Contains(stderr, want) {
			t.Errorf("%v: got exit %d, stdout %q, stderr %q; want a failure with %q", args, code, out, stderr, want)
		}
	}
	if after, err := os.ReadFile(filepath.Join(dir, "ca-key.pem")); err != nil || string(after) != string(before) {
		t.Errorf("the CA key was overwritten: %v", err)
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) != 2 {
		t.Errorf("directory contains %v, %v; want only the two CA files", files, err)
	}
}

// The client verifies the server's node role, and the server requires a client certificate.
func TestStatus_UsesMutualTLS(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, args := range [][]string{{"ca"}, {"node", "node-1"}, {"client", "ops"}} {
		if code, _, stderr := runCLI(t.Context(),
			append(append([]string{"cert"}, args...), "--dir", dir)...); code != exitOK {
			t.Fatal(stderr)
		}
	}
	inDir := func(name string) string { return filepath.Join(dir, name) }
	store, err := certs.Open(certs.Config{
		CA: inDir("ca.pem"), Cert: inDir("node-1.pem"), Key: inDir("node-1-key.pem"), Domain: credential.DefaultDomain,
		NodeID: "node-1", Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	plain, err := url.Parse("http://" + startFakeNode(t, nil))
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(httputil.NewSingleHostReverseProxy(plain))
	server.TLS = store.HTTPServerConfig(true)
	server.StartTLS()
	t.Cleanup(server.Close)
	addr := server.Listener.Addr().String()
	code, out, stderr := runCLI(t.Context(), "status", "--addr", addr,
		"--ca", inDir("ca.pem"), "--cert", inDir("ops.pem"), "--key", inDir("ops-key.pem"))
	if code != exitOK {
		t.Errorf("got exit %d, stderr %q; want success", code, stderr)
	}
	wantContains(t, "status", out, "leader      node-1")
	for _, args := range [][]string{
		{},
		{"--ca", inDir("ca.pem")},
		{"--ca", inDir("ops.pem"), "--cert", inDir("ops.pem"), "--key", inDir("ops-key.pem")},
		{"--cert", inDir("ops.pem")},
	} {
		if code, out, _ := runCLI(t.Context(),
			append([]string{"status", "--addr", addr}, args...)...); code != exitFailed || out != "" {
			t.Errorf("%v: got exit %d, %s; want exit %d and no output", args, code, out, exitFailed)
		}
	}
}
