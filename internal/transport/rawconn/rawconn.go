// Package rawconn reads and writes TCP connections with raw system calls.
// It also defines the switches that turn raw calls and io_uring off.
//
// Package net notifies the Go scheduler of every system call, which wakes the runtime's sysmon
// thread after each idle period. A non-blocking socket does not need that. With many small
// messages, these wakeups take about a third of the CPU time.
//
// Raw calls apply only to TCP connections on Linux. Builds with the race detector omit them,
// because the detector relies on package net to order a write before the matching read.
package rawconn

import (
	"errors"
	"fmt"
	"net"
	"os"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// WrapListener wraps l so that its TCP connections use raw system calls where possible.
func WrapListener(l net.Listener) net.Listener { return netutil.WrapListener(l, Wrap) }

// Switch is the name of an environment variable that turns an optimization off. Its value is "on"
// or "off". An unset or empty variable means "on".
type Switch string

const (
	// IOUring controls whether the table log is written through io_uring.
	IOUring Switch = "CLUSTERKIT_IO_URING"
	// RawTCP controls whether TCP connections use raw system calls.
	RawTCP Switch = "CLUSTERKIT_RAW_TCP"
)

// On reports whether the optimization is allowed. It reads the environment on every call, and
// returns false for an invalid value. It is safe for concurrent use.
func (s Switch) On() bool {
	on, _ := s.read() // CheckSwitches reports the error
	return on
}

func (s Switch) read() (on bool, err error) {
	switch value := os.Getenv(string(s)); value {
	case "", "on":
		return true, nil
	case "off":
		return false, nil
	default:
		return false, fmt.Errorf(`environment variable %s has the invalid value %q: set it to "on" or "off"`, s, value)
	}
}

// CheckSwitches returns an error that names every switch with an invalid value, or nil.
func CheckSwitches() error {
	_, ioUringErr := IOUring.read()
	_, rawTCPErr := RawTCP.read()
	return errors.Join(ioUringErr, rawTCPErr)
}
