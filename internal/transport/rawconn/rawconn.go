// Package rawconn reads and writes TCP connections with raw system calls.
//
// Package net notifies the Go scheduler of every system call, which wakes the runtime's sysmon
// thread after each idle period. A non-blocking socket does not need that. With many small
// messages, these wakeups take about a third of the CPU time.
//
// Raw calls apply only to TCP connections on Linux. Builds with the race detector omit them,
// because the detector relies on package net to order a write before the matching read.
package rawconn

import (
	"net"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// WrapListener wraps l so that its TCP connections use raw system calls where possible.
func WrapListener(l net.Listener) net.Listener { return netutil.WrapListener(l, Wrap) }
