package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster/network"
)

// ErrNotRunning reports that an operation needs a running process.
var ErrNotRunning = errors.New("the process is not running")

// Process is a program that can be stopped and started again. Set its fields before Start.
// Its methods are safe for concurrent use. On Linux, the process dies when this program exits.
type Process struct {
	// Args holds the program and its arguments.
	Args []string
	// Wrapper is put in front of Args. It must exec the program, so that the process ID is kept.
	Wrapper []string
	// Log is the file to which stdout and stderr are appended.
	Log string
	// Host is where the process runs. Nil means the namespace of this program.
	Host *network.Host

	mu      sync.Mutex
	env     []string
	cmd     *exec.Cmd     // nil unless the process is running
	exited  chan struct{} // closed when cmd has exited
	exitErr error
	reaper  sync.WaitGroup
}

// Setenv sets a variable for later starts. The process also gets the environment of Environ.
func (p *Process) Setenv(name, value string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.env = append(p.env, name+"="+value)
}

// Start starts the process. It fails if the process is running.
func (p *Process) Start() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd != nil {
		return fmt.Errorf("%s is already running as process %d", p.Args[0], p.cmd.Process.Pid)
	}
	log, err := os.OpenFile(p.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()
	args := slices.Concat(p.Wrapper, p.Args)
	cmd := exec.Command(args[0], args[1:]...) //#nosec G204 -- the caller chooses the program
	cmd.Env = append(Environ(), p.env...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = childAttributes()
	if err := p.launch(cmd); err != nil {
		return err
	}
	exited := make(chan struct{})
	p.cmd = cmd
	p.exited = exited
	p.reaper.Go(func() {
		err := cmd.Wait()
		p.mu.Lock()
		defer p.mu.Unlock()
		p.cmd, p.exitErr = nil, err
		close(exited)
	})
	return nil
}

func (p *Process) launch(cmd *exec.Cmd) error {
	if p.Host != nil {
		return p.Host.Start(cmd)
	}
	return cmd.Start()
}

// Signal sends a signal. It returns ErrNotRunning if there is no process.
func (p *Process) Signal(signal syscall.Signal) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return ErrNotRunning
	}
	return sendSignal(p.cmd.Process, signal)
}

// WaitExit waits until the process is not running.
func (p *Process) WaitExit(ctx context.Context) error {
	p.mu.Lock()
	cmd, exited := p.cmd, p.exited
	p.mu.Unlock()
	if cmd == nil {
		return nil
	}
	select {
	case <-exited:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("waiting for process %d to exit: %w", cmd.Process.Pid, ctx.Err())
	}
}

// ExitErr returns the error of the last exit. It is nil after status 0, and before the first exit.
func (p *Process) ExitErr() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.exitErr
}

// Kill sends SIGKILL and waits up to 10 s for the exit. It does nothing if the process is not running.
func (p *Process) Kill() error { return p.Terminate(syscall.SIGKILL, 10*time.Second) }

// Stop sends SIGTERM and waits up to 30 s for the exit. It returns ErrNotRunning if there is no process.
func (p *Process) Stop() error {
	if !p.Running() {
		return ErrNotRunning
	}
	return p.Terminate(syscall.SIGTERM, 30*time.Second)
}

// Terminate sends a signal and waits for the exit. It does nothing if the process is not running.
func (p *Process) Terminate(signal syscall.Signal, timeout time.Duration) error {
	err := p.Signal(signal)
	if err != nil && !errors.Is(err, ErrNotRunning) && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return p.WaitExit(ctx)
}

// StartPause sends SIGSTOP, and returns before the threads have stopped. Windows does not support it.
func (p *Process) StartPause() error { return p.Signal(pauseSignal) }

// Pause sends SIGSTOP and waits up to 5 s until every thread has stopped. Sockets stay open. It needs Linux.
func (p *Process) Pause() error {
	if err := p.StartPause(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return Poll(ctx, "the process to pause", func() error {
		statuses, err := p.ThreadFiles("status")
		for _, status := range statuses {
			if !strings.Contains(status, "State:\tT") {
				return errors.New("a thread is still running")
			}
		}
		return err
	})
}

// Resume continues a paused process.
func (p *Process) Resume() error { return p.Signal(resumeSignal) }

// Running reports whether the process exists. A paused process counts as running.
func (p *Process) Running() bool { return p.PID() != 0 }

// PID returns the process ID, or 0 if the process is not running.
func (p *Process) PID() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return 0
	}
	return p.cmd.Process.Pid
}

// Output returns everything that the process has logged, in all its starts.
func (p *Process) Output() string {
	text, _ := os.ReadFile(p.Log) // the file is missing before the first start
	return string(text)
}

// ThreadFiles returns the contents of /proc/PID/task/*/name, one element per thread.
func (p *Process) ThreadFiles(name string) ([]string, error) {
	paths, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/%s", p.PID(), name))
	var contents []string
	for _, path := range paths {
		text, err := os.ReadFile(path) //#nosec G304 -- a file in /proc
		if err == nil {                // otherwise the thread has exited
			contents = append(contents, string(text))
		}
	}
	if len(contents) == 0 {
		return nil, errors.Join(ErrNotRunning, err)
	}
	return contents, nil
}

// OpenFiles returns what the process's file descriptors refer to, such as paths and "socket:[123]".
func (p *Process) OpenFiles() []string {
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.PID())) // the pattern is valid
	var files []string
	for _, descriptor := range descriptors {
		if file, err := os.Readlink(descriptor); err == nil { // otherwise it has been closed
			files = append(files, file)
		}
	}
	return files
}
