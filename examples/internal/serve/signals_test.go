//go:build unix

package serve

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// program is a small example and a request that uses its node.
type program struct {
	name     string
	addrFlag string
	method   string
	path     string
}

var programs = []program{
	{"sessions", "-site", "POST", "/login?user=ann"},
	{"own-storage", "-kv", "POST", "/set/color/blue"},
	{"locks", "-locks", "POST", "/locks/report?hold=30s"},
	{"queue", "-queue", "POST", "/mail?work=a"},
	{"scheduler", "-jobs", "PUT", "/jobs/report?every=1h"},
	{"limiter", "-limiter", "POST", "/ann"},
	{"shop", "-shop", "PUT", "/acme/stock/anvil/5"},
}

func TestExamples_ExitGracefullyOnSignal(t *testing.T) {
	t.Parallel()
	programs := programs
	if testing.Short() {
		programs = programs[:3] // Linking is slow, and the others use Main as locks does.
	}
	bin := t.TempDir()
	args := []string{"build", "-o", bin}
	for _, p := range programs {
		args = append(args, "../../"+p.name)
	}
	if out, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}

	for _, p := range programs {
		for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
			t.Run(fmt.Sprintf("%s/%v/ready", p.name, sig), func(t *testing.T) {
				t.Parallel()
				proc := startProcess(t, bin, p)
				_, addr, _ := strings.Cut(proc.awaitLog(t, "ready for requests"), "addr=")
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
				seed := listen(t)
				proc := startProcess(t, bin, p, "-id", "node-2", "-join", seed.Addr().String())
				rejectJoin(t, seed)
				proc.stop(t, sig)
				if strings.Contains(proc.log.String(), "ready for requests") {
					t.Errorf("a node without a cluster reported ready:\n%s", &proc.log)
				}
			})
		}
	}
}

// process is a running example.
type process struct {
	cmd    *exec.Cmd
	stderr *bufio.Scanner
	log    strings.Builder // the lines read so far
}

// startProcess runs p on free ports. The process is killed after a minute or when the test ends.
func startProcess(t *testing.T, bin string, p program, args ...string) *process {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	args = append(args, "-http", "127.0.0.1:0", p.addrFlag, "127.0.0.1:0")
	cmd := exec.CommandContext(ctx, filepath.Join(bin, p.name), args...)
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
	p.awaitLog(t, "shutdown complete")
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
