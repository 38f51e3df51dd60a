//go:build linux && chromium

package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

var netError = regexp.MustCompile(`ERR_[A-Z_]+`)

// Chromium loads the dashboard once its user has imported the authority. "scripts/test.sh browser" runs this test.
func TestKeysShow_ChromiumVerifiesNodes(t *testing.T) {
	testPrintedAuthority(t, func(t *testing.T, pem, host, port string) verdict {
		home := t.TempDir()
		importAuthorities(t, home, pem)
		output := runWithHome(t, home, "chromium", "--headless", "--no-sandbox", "--disable-gpu",
			"--disable-dev-shm-usage", "--no-first-run", "--disable-background-networking", "--no-proxy-server",
			"--host-resolver-rules=MAP * 127.0.0.1", "--dump-dom", "https://"+net.JoinHostPort(host, port)+"/ui")
		switch {
		case strings.Contains(output, "ClusterKit</title>"): // The page's script may have added the cluster's name.
			return verdictAccepted
		case strings.Contains(output, "ERR_CERT_AUTHORITY_INVALID"):
			return verdictUnknownAuthority
		case strings.Contains(output, "ERR_CERT_INVALID"): // It has a code for name constraints, but uses this one.
			return verdictOutsideConstraints
		}
		return verdict(fmt.Sprint(netError.FindAllString(output, 3)))
	})
}

// importAuthorities creates the NSS database in which Chromium looks for a user's authorities.
func importAuthorities(t *testing.T, home, pem string) {
	t.Helper()
	database := filepath.Join(home, ".pki", "nssdb")
	if err := os.MkdirAll(database, 0o700); err != nil {
		t.Fatal(err)
	}
	certutil := []string{"certutil", "-d", "sql:" + database}
	runWithHome(t, home, slices.Concat(certutil, []string{"-N", "--empty-password"})...)
	for i, certificate := range strings.SplitAfter(pem, "-----END CERTIFICATE-----\n") { // certutil reads only one.
		if certificate != "" {
			add := []string{"-A", "-t", "C,,", "-n", fmt.Sprint("ClusterKit ", i), "-i", writeTempFile(t, certificate)}
			runWithHome(t, home, slices.Concat(certutil, add)...)
		}
	}
}

// runWithHome runs a command that must succeed, and returns its output. It sees none of the user's settings.
func runWithHome(t *testing.T, home string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env = []string{"HOME=" + home, "PATH=" + os.Getenv("PATH")}
	cmd.WaitDelay = 10 * time.Second
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v (it needs the packages chromium and libnss3-tools)\n%s", args, err, output)
	}
	return string(output)
}
