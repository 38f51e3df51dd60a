package repotest

import (
	"bufio"
	"context"
	"io"
	"net/http"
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

// TestReadme_ProgramRuns builds the program in README.md, sends it the request
// that the README shows, and checks that SIGTERM stops it gracefully.
func TestReadme_ProgramRuns(t *testing.T) {
	t.Parallel()
	readme := readText(t, "README.md")
	program := goBlock.FindStringSubmatch(readme)
	request := regexp.MustCompile("`curl localhost:9080(/.*?)` prints `(.*?)`").FindStringSubmatch(readme)
	if program == nil || request == nil {
		t.Fatal("README.md lacks its program or the request for it")
	}
	runForOneRequest(t, buildProgram(t, withFreePorts(t, program[1])), request[1], request[2])
}

func TestReadme_StartsWithTheTwoCommands(t *testing.T) {
	t.Parallel()
	introduction, _, _ := strings.Cut(readText(t, "README.md"), "\n## ")
	for _, command := range []string{"make demo", "make test"} {
		if !strings.Contains(introduction, "\n"+command+" ") {
			t.Errorf("README.md does not show %q before its first section", command)
		}
	}
}

func TestReadme_StaysShort(t *testing.T) {
	t.Parallel()
	const maxLines = 150
	if lines := strings.Count(readText(t, "README.md"), "\n"); lines > maxLines {
		t.Errorf("README.md has %d lines, want at most %d: move details to the manual", lines, maxLines)
	}
}

// The package comment has no test of its own, so its program must be one that the test above runs.
func TestReadme_HasTheProgramOfThePackageComment(t *testing.T) {
	t.Parallel()
	var program strings.Builder
	for line := range strings.Lines(readText(t, "doc.go")) {
		if code, ok := strings.CutPrefix(line, "//\t"); ok {
			program.WriteString(code)
		}
	}
	if program.Len() == 0 || !strings.Contains(readText(t, "README.md"), program.String()) {
		t.Errorf("README.md does not have this program of doc.go:\n%s", &program)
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
	for fixed, free := range map[string]string{
		`HTTPAddr: ":8080"`: `HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0"`,
		`"localhost:9080"`:  `"127.0.0.1:0"`,
	} {
		if !strings.Contains(source, fixed) {
			t.Fatalf("program does not contain %s", fixed)
		}
		source = strings.Replace(source, fixed, free, 1)
	}
	return source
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

// runForOneRequest runs a program, and gets path once its node is ready. It then sends SIGTERM, and expects
// exit status 0. Windows has no SIGTERM, so the program is killed there.
func runForOneRequest(t *testing.T, binary, path, want string) {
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
	var addr, got string
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		t.Log(lines.Text())
		if _, after, ok := strings.Cut(lines.Text(), "server is listening addr="); ok {
			addr = after
		}
		if strings.Contains(lines.Text(), "node is ready") {
			got = getText(t, "http://"+addr+path)
			if err := cmd.Process.Signal(stopSignal); err != nil {
				t.Error(err)
			}
		}
	}
	if err := cmd.Wait(); err != nil && graceful {
		t.Errorf("program did not stop gracefully: %v", err)
	}
	if got != want {
		t.Errorf("GET %s = %q, want %q", path, got, want)
	}
}

func getText(t *testing.T, url string) string {
	t.Helper()
	response, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(body))
}
