//go:build unix

package cluster

import (
	"os"
	"syscall"
)

const (
	executableSuffix = ""
	pauseSignal      = syscall.SIGSTOP
	resumeSignal     = syscall.SIGCONT
)

func sendSignal(process *os.Process, signal syscall.Signal) error { return process.Signal(signal) }
