package network

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// isolatedVariable marks the environment of the child that Isolate starts.
const isolatedVariable = "CLUSTERKIT_LAB_ISOLATED"

// Supported returns nil if this machine can create hosts, and the reason otherwise.
func Supported() error {
	if os.Geteuid() != 0 {
		return errors.New("network: network namespaces need root")
	}
	f, err := os.OpenFile("/dev/net/tun", os.O_RDWR, 0)
	if err != nil {
		return fmt.Errorf("network: TUN devices: %w", err)
	}
	if err := f.Close(); err != nil {
		return err
	}
	ns, err := newNamespace()
	if err != nil {
		return err
	}
	return ns.Close()
}

// Isolate runs this program again, with the same arguments, in private network and mount namespaces.
// In the parent it returns the exit code of the child. In the child it returns inside = true immediately.
// The child receives the interrupts of the parent, and dies with it.
func Isolate() (inside bool, code int, err error) {
	if os.Getenv(isolatedVariable) != "" {
		err := os.Unsetenv(isolatedVariable)
		if err == nil {
			err = unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
		}
		return true, 0, err
	}
	// The death signal is sent when the thread that started the child ends.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	//#nosec G204 G702 -- the program runs itself
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Args[0] = os.Args[0]
	cmd.Env = append(os.Environ(), isolatedVariable+"=1")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL, Setpgid: true,
	}
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	if err := cmd.Start(); err != nil {
		return false, 1, fmt.Errorf("network: start in namespaces: %w", err)
	}
	var forwarder sync.WaitGroup
	forwarder.Go(func() {
		for s := range signals {
			_ = cmd.Process.Signal(s) // the child may have exited
		}
	})
	err = cmd.Wait()
	signal.Stop(signals)
	close(signals)
	forwarder.Wait()
	if code := cmd.ProcessState.ExitCode(); code >= 0 {
		return false, code, nil
	}
	return false, 1, err
}
