package main

import (
	"strings"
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

func TestHelp_GroupsEveryCommand(t *testing.T) {
	t.Parallel()
	_, help, _ := runCLI(t.Context(), "--help")
	// kong lists the commands without a group under "Commands:".
	if strings.Contains(help, "Commands:") || !strings.Contains(help, "\nBack up and restore\n  backup ") {
		t.Errorf("the help does not have every command in a group:\n%s", help)
	}
}
