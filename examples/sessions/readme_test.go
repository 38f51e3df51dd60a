package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestTheReadmeHasThePrograms builds what a reader of the README copies.
func TestTheReadmeHasThePrograms(t *testing.T) {
	t.Parallel()
	readme, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	for section, name := range map[string]string{"Quick start": "sessions", "Storage of your own": "own-storage"} {
		program, err := os.ReadFile(filepath.Join("..", name, "main.go"))
		if err != nil {
			t.Fatal(err)
		}
		_, text, _ := strings.Cut(string(readme), "\n## "+section+"\n")
		_, text, _ = strings.Cut(text, "\n```go\n")
		text, _, closed := strings.Cut(text, "```\n")
		if !closed || text != string(program) {
			t.Fatalf("%q in README.md differs from examples/%s/main.go: copy the program there", section, name)
		}
		dir := t.TempDir()
		file := filepath.Join(dir, "main.go")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		build := exec.CommandContext(t.Context(), "go", "build", "-o", filepath.Join(dir, "store"), file)
		build.Env = append(os.Environ(), "CGO_ENABLED=0")
		if out, err := build.CombinedOutput(); err != nil {
			t.Errorf("%q does not build: %v\n%s", section, err, out)
		}
	}
}
