package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// writeProgram writes a module whose program prints a word. The binary is large, so copying it takes a while.
func writeProgram(t *testing.T, dir, word string) {
	t.Helper()
	source := fmt.Sprintf(`package main

var padding = [32 << 20]byte{1}
var index int

func main() { print(%q[padding[index]-1:]) }
`, word)
	must(t, os.WriteFile(filepath.Join(dir, "go.mod"), []byte("module program\n"), 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "main.go"), []byte(source), 0o600))
}

func runProgram(t *testing.T, path string) string {
	t.Helper()
	output, err := exec.CommandContext(t.Context(), path).CombinedOutput()
	if err != nil {
		t.Errorf("run the program: %v: %s", err, output)
	}
	return string(output)
}

func TestInstall_ReplacesProgramAtomically(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows cannot replace a running program atomically")
	}
	source, bin := t.TempDir(), t.TempDir()
	// The go command copies its output into a setgid directory, as it does across file systems.
	must(t, os.Chmod(bin, 0o700|os.ModeSetgid))
	path := filepath.Join(bin, "program"+executableSuffix)
	writeProgram(t, source, "old")
	must(t, install(t.Context(), source, "", path))

	writeProgram(t, source, "new")
	installed := make(chan error, 1)
	go func() { installed <- install(t.Context(), source, "", path) }()
	for len(installed) == 0 && !t.Failed() {
		runProgram(t, path)
	}
	must(t, <-installed)
	if got := runProgram(t, path); got != "new" {
		t.Errorf("the program printed %q, want new", got)
	}
}

func TestInstall_KeepsProgramThatItCannotOrNeedNotRebuild(t *testing.T) {
	source, bin := t.TempDir(), t.TempDir()
	path := filepath.Join(bin, "program"+executableSuffix)
	writeProgram(t, source, "old")
	must(t, install(t.Context(), source, "", path))
	before, err := os.Stat(path)
	must(t, err)

	must(t, install(t.Context(), source, "", path))
	must(t, os.WriteFile(filepath.Join(source, "main.go"), []byte("package main\nfunc main() { typo() }"), 0o600))
	if err := install(t.Context(), source, "", path); err == nil || !strings.Contains(err.Error(), "undefined: typo") {
		t.Errorf("got error %v, want the compiler's message", err)
	}

	after, err := os.Stat(path)
	must(t, err)
	if !os.SameFile(before, after) {
		t.Error("the program was replaced")
	}
	if files, err := os.ReadDir(bin); err != nil || len(files) != 1 {
		t.Errorf("the directory holds %v (error %v), want only the program", files, err)
	}
}
