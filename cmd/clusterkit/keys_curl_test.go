//go:build linux

package main

import (
	"errors"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// The clients of these tests connect to loopback, whatever the host of a URL is.
const (
	listedName   = "shop.example.com"
	unlistedName = "www.example.com"
	privateIP    = "10.1.2.3"
	publicIP     = "203.0.113.7" // reserved for documentation by RFC 5737
)

// verdict is what a client thinks of a node's certificate.
type verdict string

const (
	verdictAccepted           verdict = "accepted"
	verdictUnknownAuthority   verdict = "unknown authority"
	verdictOutsideConstraints verdict = "outside the name constraints"
)

// visitFunc asks a real client to request https://host:port from loopback. The client trusts the authorities in pem,
// which may be empty.
type visitFunc func(t *testing.T, pem, host, port string) verdict

// testPrintedAuthority checks which nodes a client accepts with the output of "keys show ca".
func testPrintedAuthority(t *testing.T, visit visitFunc) {
	old, next := generateSecret(t), generateSecret(t)
	usual := startSecretNode(t, old, listedName, unlistedName, privateIP)
	public := startSecretNode(t, old, publicIP)
	rotated := startSecretNode(t, next+","+old)
	byDefault, both := showKeys(t, old, "ca"), showKeys(t, old+","+next, "ca")
	listed := showKeys(t, old, "ca", "--host", listedName)
	for _, tc := range []struct {
		name, pem, host, port string
		want                  verdict
	}{
		{"loopback address", byDefault, "127.0.0.1", usual, verdictAccepted},
		{"private address", byDefault, privateIP, usual, verdictAccepted},
		{"localhost", byDefault, "localhost", usual, verdictAccepted},
		{"no authority", "", "127.0.0.1", usual, verdictUnknownAuthority},
		{"listed name", listed, listedName, usual, verdictAccepted},
		{"name without --host", byDefault, listedName, usual, verdictOutsideConstraints},
		{"unlisted name", listed, unlistedName, usual, verdictOutsideConstraints},
		{"unlisted private address", listed, privateIP, usual, verdictOutsideConstraints},
		{"public address", byDefault, publicIP, public, verdictOutsideConstraints},
		{"listed public address", showKeys(t, old, "ca", "--host", publicIP), publicIP, public, verdictAccepted},
		{"rotation, old secret first", both, "127.0.0.1", usual, verdictAccepted},
		{"rotation, new secret first", both, "127.0.0.1", rotated, verdictAccepted},
		{"rotation, only the old authority", byDefault, "127.0.0.1", rotated, verdictUnknownAuthority},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := visit(t, tc.pem, tc.host, tc.port); got != tc.want {
				t.Errorf("https://%s: got %q, want %q", tc.host, got, tc.want)
			}
		})
	}
}

func TestKeysShow_CurlVerifiesNodes(t *testing.T) {
	t.Parallel()
	testPrintedAuthority(t, func(t *testing.T, pem, host, port string) verdict {
		output, err := curl(t, pem, "https://"+net.JoinHostPort(host, port)+"/status")
		switch {
		case err == nil:
			return verdictAccepted
		case strings.Contains(output, "unable to get local issuer certificate"):
			return verdictUnknownAuthority
		case strings.Contains(output, "permitted subtree violation"):
			return verdictOutsideConstraints
		}
		return verdict(output)
	})
}

func TestKeysShow_CurlOperatesWithToken(t *testing.T) {
	t.Parallel()
	old, next := generateSecret(t), generateSecret(t)
	url := "https://127.0.0.1:" + startSecretNode(t, next+","+old) + "/data?key=k"
	pem := showKeys(t, next+","+old, "ca")
	for secret, accepted := range map[string]bool{old: true, next: true, generateSecret(t): false} {
		token := strings.TrimSpace(showKeys(t, secret, "token"))
		output, err := curl(t, pem, url, "--data", "v", "--header", "Authorization: Bearer "+token)
		if (err == nil) != accepted || strings.Contains(output, "error: 401") == accepted {
			t.Errorf("curl: %v: %s; want accepted = %v, or else status 401", err, output, accepted)
		}
	}
}

// curl runs curl against loopback, and returns its output. It trusts the machine's authorities if pem is empty.
func curl(t *testing.T, pem string, args ...string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "curl", "--disable", "--silent", "--show-error", "--fail",
		"--max-time", "60", "--noproxy", "*", "--connect-to", "::127.0.0.1:")
	if pem != "" {
		cmd.Args = append(cmd.Args, "--cacert", writeTempFile(t, pem))
	}
	cmd.Args = append(cmd.Args, args...)
	output, err := cmd.CombinedOutput()
	if errors.Is(err, exec.ErrNotFound) {
		t.Fatal("curl is missing: install the package curl")
	}
	return string(output), err
}

func generateSecret(t *testing.T) string {
	t.Helper()
	return strings.TrimSpace(mustRunCLI(t, t.Context(), "keys", "generate"))
}

func showKeys(t *testing.T, secrets string, args ...string) string {
	t.Helper()
	args = append([]string{"keys", "show", "--secret-file", writeTempFile(t, secrets)}, args...)
	return mustRunCLI(t, t.Context(), args...)
}

func writeTempFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// startSecretNode starts a cluster of one node on loopback, and returns the port of its API. The node signs a
// certificate for each of the names, as any holder of the secret could.
func startSecretNode(t *testing.T, secrets string, names ...string) (port string) {
	t.Helper()
	n, err := cluster.NewNode(cluster.Spec{Dir: t.TempDir()}, 1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Close)
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: n.ID, Bootstrap: true, DataDir: n.DataPath(),
		HTTPAddr: n.Addr(cluster.HTTP), RaftAddr: n.Addr(cluster.Raft), GossipAddr: n.Addr(cluster.Gossip),
		Security: clusterkit.Security{Secret: secrets, HTTPNames: names},
		Failover: clusterkit.Failover{Profile: clusterkit.ProfileLocal},
		Logger:   slog.New(slog.DiscardHandler),
	})
	if err == nil {
		err = ck.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ck.Stop() }) // The test has its result by then.
	if err := ck.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	_, port, _ = net.SplitHostPort(n.Addr(cluster.HTTP))
	return port
}
