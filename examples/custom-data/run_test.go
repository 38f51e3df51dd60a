//go:build unix

package main

import (
	"os/exec"
	"strings"
	"testing"
)

func TestRunScript_VerifiesSmallCluster(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("run.sh needs curl")
	}
	out, err := exec.CommandContext(t.Context(), "./run.sh", "3", "60").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "all 60 numbers are distinct") {
		t.Errorf("run.sh: %v\n%s", err, out)
	}
}

func TestRunScript_RejectsTooFewNodes(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "./run.sh", "2").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "3 or more") {
		t.Errorf("run.sh: %v\n%s", err, out)
	}
}
