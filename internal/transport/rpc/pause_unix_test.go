//go:build unix

package rpc

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

// The child process runs both ends, so no heartbeat is waiting when it resumes.
func TestHeartbeats_TolerateLocalPause(t *testing.T) {
	const childVariable = "RPC_TEST_PAUSED_CHILD"
	if os.Getenv(childVariable) != "" {
		a, b := tcpPair(t)
		p := connect(t, a, b, Handler{Handle: func(r *Request) { time.AfterFunc(tick, func() { echo(r) }) }})
		expect(t, <-p.startCall(t.Context(), t, 0, nil), nil)
		fmt.Println("connected")
		_, err := io.ReadAll(os.Stdin)
		expect(t, err, nil)
		expect(t, <-p.startCall(t.Context(), t, 0, nil), nil)
		return
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestHeartbeats_TolerateLocalPause$")
	child.Env = append(os.Environ(), childVariable+"=1")
	// If the shell of a background run exits while a member of its process group is stopped, the group gets SIGHUP.
	child.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	stdin, err := child.StdinPipe()
	expect(t, err, nil)
	stdout, err := child.StdoutPipe()
	expect(t, err, nil)
	expect(t, child.Start(), nil)
	output := bufio.NewReader(stdout)
	_, err = output.ReadString('\n')
	expect(t, err, nil)

	expect(t, child.Process.Signal(syscall.SIGSTOP), nil)
	time.Sleep((silenceTicks + 2) * tick)
	expect(t, child.Process.Signal(syscall.SIGCONT), nil)
	expect(t, stdin.Close(), nil)
	report, _ := io.ReadAll(output)
	if err := child.Wait(); err != nil {
		t.Fatalf("%v: %s", err, report)
	}
}
