package cluster

import (
	"os"
	"syscall"

	"golang.org/x/sys/windows"
)

// Windows cannot pause a process, so sendSignal fails for these signals.
const (
	pauseSignal  = syscall.Signal(-1)
	resumeSignal = syscall.Signal(-2)
)

const executableSuffix = ".exe"

// childAttributes gives the child its own process group, to which sendSignal can send Ctrl-Break.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{CreationFlags: syscall.CREATE_NEW_PROCESS_GROUP}
}

// sendSignal sends Ctrl-Break in the place of SIGTERM and SIGINT. A Go program receives it as os.Interrupt.
func sendSignal(process *os.Process, signal syscall.Signal) error {
	if signal == syscall.SIGTERM || signal == syscall.SIGINT {
		return windows.GenerateConsoleCtrlEvent(windows.CTRL_BREAK_EVENT, uint32(process.Pid))
	}
	return process.Signal(signal)
}
