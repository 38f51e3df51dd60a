package client_test

import (
	"os/exec"
	"testing"
)

func TestPythonClient_FollowsTheProtocol(t *testing.T) {
	t.Parallel()
	python, err := exec.LookPath("python3")
	if err != nil {
		t.Skip("python3 is not installed")
	}
	out, err := exec.CommandContext(t.Context(), python, "-B", "testdata/client_test.py").CombinedOutput()
	if err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
