package main

import (
	"testing"

	"github.com/skshohagmiah/clusterkit"
)

func TestVersion_PrintsRelease(t *testing.T) {
	t.Parallel()
	const want = "clusterkit " + clusterkit.Version + "\n"
	for _, arg := range []string{"version", "--version"} {
		if code, out, stderr := runCLI(t.Context(), arg); code != exitOK || out != want {
			t.Errorf("clusterkit %s: exit code %d, output %q, want %q; stderr: %s", arg, code, out, want, stderr)
		}
	}
}
