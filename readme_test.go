package clusterkit_test

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

// goBlock matches a Go code block in Markdown, and captures the code.
var goBlock = regexp.MustCompile("(?s)```go\n(.*?)```")

// TestReadme_ProgramsRun builds each Go program in README.md, runs it until it
// prints its result, and checks that SIGTERM stops it gracefully.
func TestReadme_ProgramsRun(t *testing.T) {
	t.Parallel()
	wantLines := []string{
		"user:123 is in partition-3; this node owns it: true",
		"visits: 1, error: <nil>",
	}
	programs := goBlock.FindAllStringSubmatch(readText(t, "README.md"), -1)
	if len(programs) != len(wantLines) {
		t.Fatalf("README.md has %d programs, want %d", len(programs), len(wantLines))
	}
	for i, want := range wantLines {
		binary := buildProgram(t, withFreePorts(t, programs[i][1]))
		runUntilLine(t, binary, want)
	}
}

func readText(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// withFreePorts replaces the default addresses of a program with port 0 on loopback.
// A port that the test chose could be taken by another process while the program compiles.
func withFreePorts(t *testing.T, source string) string {
	t.Helper()
	const defaultAddr = `HTTPAddr: ":8080"`
	if !strings.Contains(source, defaultAddr) {
		t.Fatalf("program does not contain %s", defaultAddr)
	}
	const anyPorts = `HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0"`
	return strings.Replace(source, defaultAddr, anyPorts, 1)
}

// buildProgram compiles source against this module and returns the path of the binary.
func buildProgram(t *testing.T, source string) string {
	t.Helper()
	dir := t.TempDir()
	file := filepath.Join(dir, "main.go")
	if err := os.WriteFile(file, []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	binary := filepath.Join(dir, "program.exe") // Windows needs the suffix, and other systems ignore it.
	if output, err := exec.CommandContext(t.Context(), "go", "build", "-o", binary, file).CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, output)
	}
	return binary
}

// runUntilLine runs a program, sends SIGTERM once it logs want, and expects exit status 0.
// Windows has no SIGTERM, so the program is killed there.
func runUntilLine(t *testing.T, binary, want string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary)
	cmd.Dir = t.TempDir()
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	graceful := runtime.GOOS != "windows"
	stopSignal := syscall.SIGKILL
	if graceful {
		stopSignal = syscall.SIGTERM
	}
	found := false
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		t.Log(lines.Text())
		if strings.HasSuffix(lines.Text(), want) {
			found = true
			if err := cmd.Process.Signal(stopSignal); err != nil {
				t.Error(err)
			}
		}
	}
	if err := cmd.Wait(); err != nil && graceful {
		t.Errorf("program did not stop gracefully: %v", err)
	}
	if !found {
		t.Errorf("program did not log %q", want)
	}
}
