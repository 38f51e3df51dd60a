package procs

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Process is a program that runs, ends and is started again. The fields are set before Start.
// Its methods may be called concurrently.
type Process struct {
	// Name is what errors call it.
	Name string
	// Args are the program and its arguments, Env is all of its environment.
	Args, Env []string
	// Log is the file to which its output is added.
	Log string
	// Launch starts it. Default: (*exec.Cmd).Start.
	Launch func(*exec.Cmd) error

	mu   sync.Mutex
	cmd  *exec.Cmd
	done chan struct{} // closed when cmd has ended
}

// Setenv changes a variable of the environment, from the next start on.
func (p *Process) Setenv(name, value string) { p.Env = append(p.Env, name+"="+value) }

// Start starts the process.
func (p *Process) Start() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd != nil {
		return fmt.Errorf("procs: %s already runs", p.Name)
	}
	log, err := os.OpenFile(p.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()            // the child has its own descriptor
	cmd := exec.Command(p.Args[0], p.Args[1:]...) //#nosec G204 -- a harness runs the program that its caller names
	cmd.Env, cmd.Stdout, cmd.Stderr = slices.Clone(p.Env), log, log
	// A node must not outlive the driver, nor get its Ctrl-C.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	launch := p.Launch
	if launch == nil {
		launch = (*exec.Cmd).Start
	}
	if err := launch(cmd); err != nil {
		return err
	}
	done := make(chan struct{})
	p.cmd, p.done = cmd, done
	var wg sync.WaitGroup
	wg.Go(func() {
		_ = cmd.Wait() // a killed process ends with an error
		close(done)
	})
	return nil
}

// errNotRunning is returned by signals to a node without a process.
var errNotRunning = errors.New("procs: the node does not run")

// signal sends a signal to the process.
func (p *Process) signal(s syscall.Signal) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return errNotRunning
	}
	return p.cmd.Process.Signal(s)
}

// Kill is kill -9. It returns when the process is gone.
func (p *Process) Kill() error { return p.end(syscall.SIGKILL, 10*time.Second) }

// Stop is SIGTERM: the node says goodbye. It returns when the process is gone.
func (p *Process) Stop() error { return p.end(syscall.SIGTERM, 30*time.Second) }

func (p *Process) end(s syscall.Signal, wait time.Duration) error {
	if err := p.signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	p.mu.Lock()
	done := p.done
	p.mu.Unlock()
	select {
	case <-done:
	case <-time.After(wait):
		return fmt.Errorf("procs: %s did not end within %v of %v", p.Name, wait, s)
	}
	p.mu.Lock()
	p.cmd = nil
	p.mu.Unlock()
	return nil
}

// Pause is SIGSTOP: the process hangs, its sockets stay open. It returns when
// every thread has stopped: the kernel wakes one to stop the others, which on a
// busy machine takes a while.
func (p *Process) Pause() error {
	if err := p.signal(syscall.SIGSTOP); err != nil {
		return err
	}
	pid := p.PID()
	for began := time.Now(); time.Since(began) < 5*time.Second; time.Sleep(time.Millisecond) {
		if stopped(pid) {
			return nil
		}
	}
	return fmt.Errorf("procs: %s did not stop within 5s of SIGSTOP", p.Name)
}

// stopped reports whether all threads of a process are stopped.
func stopped(pid int) bool {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
	for _, path := range threads {
		//#nosec G304 -- below /proc
		if b, err := os.ReadFile(path); err == nil && !strings.Contains(string(b), "State:\tT") {
			return false
		}
	}
	return err == nil && len(threads) > 0
}

// Resume is SIGCONT.
func (p *Process) Resume() error { return p.signal(syscall.SIGCONT) }

// Running reports whether the process runs.
func (p *Process) Running() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return false
	}
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// PID returns the process id, or 0.
func (p *Process) PID() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return 0
	}
	return p.cmd.Process.Pid
}

// CPU returns what the process has used of the processors, by its threads' counters: the
// times in /proc/pid/stat are in steps of 10 ms.
func (p *Process) CPU() (time.Duration, error) {
	pid := p.PID()
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	if err != nil || len(threads) == 0 {
		return 0, fmt.Errorf("process %d has no threads in /proc: %w", pid, err)
	}
	var sum time.Duration
	for _, path := range threads {
		line, err := os.ReadFile(path) //#nosec G304 -- below /proc
		if errors.Is(err, os.ErrNotExist) {
			continue // the thread has ended
		}
		if err != nil {
			return 0, err
		}
		ran, _, _ := strings.Cut(string(line), " ")
		ns, err := strconv.ParseInt(ran, 10, 64)
		if err != nil {
			return 0, fmt.Errorf("%s: %w", path, err)
		}
		sum += time.Duration(ns)
	}
	return sum, nil
}

// Memory returns the resident memory of the process in MB.
func (p *Process) Memory() (float64, error) {
	pid := p.PID()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	if err != nil {
		return 0, err
	}
	var size, resident int
	if _, err := fmt.Sscan(string(b), &size, &resident); err != nil {
		return 0, fmt.Errorf("/proc/%d/statm: %w", pid, err)
	}
	return float64(resident*os.Getpagesize()) / 1e6, nil
}
