//go:build unix

package netutil

import "syscall"

// The errors of sockets, for errors.Is. On Windows, the constants of package syscall never match.
const (
	ErrRefused         = syscall.ECONNREFUSED  // no process listens at the address
	ErrReset           = syscall.ECONNRESET    // the peer has reset the connection
	ErrAddrInUse       = syscall.EADDRINUSE    // another socket listens at the address
	ErrAddrUnavailable = syscall.EADDRNOTAVAIL // this machine does not have the address
	ErrTooManySockets  = syscall.EMFILE        // the process has reached its limit of open sockets
)
