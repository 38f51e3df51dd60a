package netutil

import "golang.org/x/sys/windows"

// The errors of sockets, for errors.Is. On Windows, the constants of package syscall never match.
const (
	ErrRefused         = windows.WSAECONNREFUSED  // no process listens at the address
	ErrReset           = windows.WSAECONNRESET    // the peer has reset the connection
	ErrAddrInUse       = windows.WSAEADDRINUSE    // another socket listens at the address
	ErrAddrUnavailable = windows.WSAEADDRNOTAVAIL // this machine does not have the address
	ErrTooManySockets  = windows.WSAEMFILE        // the process has reached its limit of open sockets
)
