//go:build unix

package programs

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestPrograms_RunInAnotherModuleUntilASignal(t *testing.T) {
	t.Parallel()
	programs := programs
	if testing.Short() {
		programs = programs[:3] // Linking is slow, and most of the others have the same main function as sessions.
	}
	bin := buildCopies(t, programs)

	for _, p := range programs {
		for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
			t.Run(fmt.Sprintf("%s/%v/ready", p.name, sig), func(t *testing.T) {
				t.Parallel()
				proc := startProcess(t, bin, p)
				if p.method == "" {
					proc.awaitLog(t, "node is ready")
					proc.stop(t, sig)
					return
				}
				_, addr, _ := strings.Cut(proc.awaitLog(t, "server is listening"), "addr=")
				proc.awaitLog(t, "node is ready")
				req, err := http.NewRequestWithContext(t.Context(), p.method, "http://"+addr+p.path, nil)
				if err != nil {
					t.Fatal(err)
				}
				resp, err := http.DefaultClient.Do(req)
				if err != nil {
					t.Fatal(err)
				}
				_ = resp.Body.Close()
				if resp.StatusCode/100 != 2 {
					t.Errorf("%s %s on a ready node: %s", p.method, p.path, resp.Status)
				}
				proc.stop(t, sig)
			})
			t.Run(fmt.Sprintf("%s/%v/not ready", p.name, sig), func(t *testing.T) {
				t.Parallel()
				seed, err := net.Listen("tcp", "127.0.0.1:0")
				if err != nil {
					t.Fatal(err)
				}
				defer func() { _ = seed.Close() }()
				proc := startProcess(t, bin, p, "NODE_ID=node-2", "JOIN_ADDR="+seed.Addr().String())
				rejectJoin(t, seed)
				proc.stop(t, sig)
				if strings.Contains(proc.log.String(), "node is ready") {
					t.Errorf("a node without a cluster reported ready:\n%s", &proc.log)
				}
			})
		}
	}
}

// copyModule is the path of the module that buildCopies creates.
const copyModule = "example.com/copy"

// buildCopies copies the main.go and the generated code of each program into a new module, and builds it there without
// a network. The module has the requirements of the examples, but not their packages. buildCopies returns the
// directory of the binaries.
func buildCopies(t *testing.T, programs []program) string {
	t.Helper()
	module, bin := t.TempDir(), t.TempDir()
	files := []string{"go.mod", "go.sum"}
	for _, p := range programs {
		files = append(files, filepath.Join(p.name, "main.go"))
		generated, err := fs.Glob(os.DirFS(examplesDir), p.name+"/*/*.pb.go")
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, generated...)
	}
	for _, file := range files {
		copyFile(t, filepath.Join(examplesDir, file), filepath.Join(module, file))
	}
	library, err := filepath.Abs(filepath.Join(examplesDir, ".."))
	if err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"mod", "edit", "-module=" + copyModule, "-replace=github.com/skshohagmiah/clusterkit=" + library},
		{"build", "-o", bin, "./..."},
	} {
		cmd := exec.CommandContext(t.Context(), "go", args...)
		cmd.Dir, cmd.Env = module, append(os.Environ(), "GOPROXY=off", "GOWORK=off")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %v\n%s", cmd, err, out)
		}
	}
	return bin
}

// copyFile copies a file, and points its imports of the examples at copyModule.
func copyFile(t *testing.T, from, to string) {
	t.Helper()
	content, err := os.ReadFile(from)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(to), 0o700)
	}
	if err == nil {
		content = bytes.ReplaceAll(content, []byte(`"`+examplesModule), []byte(`"`+copyModule))
		err = os.WriteFile(to, content, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// process is a running example.
type process struct {
	cmd    *exec.Cmd
	stderr *bufio.Scanner
	log    strings.Builder // the lines read so far
}

// startProcess runs p on free ports. The process is killed after a minute or when the test ends.
func startProcess(t *testing.T, bin string, p program, env ...string) *process {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, filepath.Join(bin, p.name))
	cmd.Env = append([]string{"NODE_ID=node-1", "HTTP_ADDR=127.0.0.1:0", "APP_ADDR=127.0.0.1:0"}, env...)
	cmd.Dir = t.TempDir()
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // reap the process if the test failed early
	return &process{cmd: cmd, stderr: bufio.NewScanner(stderr)}
}

// awaitLog returns the next log line that contains text.
func (p *process) awaitLog(t *testing.T, text string) string {
	t.Helper()
	for p.stderr.Scan() {
		line := p.stderr.Text()
		p.log.WriteString(line + "\n")
		if strings.Contains(line, text) {
			return line
		}
	}
	t.Fatalf("the process exited (%v) without logging %q:\n%s", p.cmd.Wait(), text, &p.log)
	return ""
}

// stop sends sig and expects a complete shutdown with exit status 0.
func (p *process) stop(t *testing.T, sig syscall.Signal) {
	t.Helper()
	if err := p.cmd.Process.Signal(sig); err != nil {
		t.Fatal(err)
	}
	p.awaitLog(t, "node stopped")
	if err := p.cmd.Wait(); err != nil {
		t.Errorf("after %v: %v\n%s", sig, err, &p.log)
	}
}

// rejectJoin waits until a node tries to join through seed, and closes that connection.
func rejectJoin(t *testing.T, seed net.Listener) {
	t.Helper()
	timeout := time.AfterFunc(time.Minute, func() { _ = seed.Close() })
	defer timeout.Stop()
	conn, err := seed.Accept()
	if err != nil {
		t.Fatalf("the node did not try to join: %v", err)
	}
	_ = conn.Close()
}
