//go:build !race

package rawconn

import (
	"io"
	"net"
	"syscall"
	"unsafe"

	"github.com/skshohagmiah/clusterkit/internal/util/switches"
)

// conn is a TCP connection that reads and writes with raw system calls.
type conn struct {
	*net.TCPConn
	raw syscall.RawConn
}

// Wrap wraps c so that it reads and writes with raw system calls. It returns c unchanged if c is not
// a *net.TCPConn or the RawTCP switch is off.
func Wrap(c net.Conn) net.Conn {
	if tcp, ok := c.(*net.TCPConn); ok && switches.RawTCP.On() {
		if raw, err := tcp.SyscallConn(); err == nil {
			return &conn{tcp, raw}
		}
	}
	return c
}

// NetConn returns the wrapped connection.
func (c *conn) NetConn() net.Conn { return c.TCPConn }

// rawIO runs the read or write system call on a non-blocking descriptor, and retries on EINTR.
// b must not be empty.
func rawIO(trap, fd uintptr, b []byte) (int, syscall.Errno) {
	for {
		// #nosec G103 -- b stays alive for the duration of the call
		n, _, errno := syscall.RawSyscall(trap, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
		if errno != syscall.EINTR {
			return int(n), errno //#nosec G115 -- at most len(b)
		}
	}
}

// Read implements net.Conn.
func (c *conn) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	var n int
	var errno syscall.Errno
	pollErr := c.raw.Read(func(fd uintptr) bool {
		n, errno = rawIO(syscall.SYS_READ, fd, b)
		return errno != syscall.EAGAIN
	})
	switch {
	case pollErr != nil:
		return 0, pollErr
	case errno != 0:
		return 0, &net.OpError{Op: "read", Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: errno}
	case n == 0:
		return 0, io.EOF
	}
	return n, nil
}

// Write implements net.Conn. It tries one raw write, and leaves any remainder to package net, which may block.
func (c *conn) Write(b []byte) (int, error) {
	n := 0
	if len(b) > 0 {
		_ = c.raw.Write(func(fd uintptr) bool { // TCPConn.Write below reports any error
			if written, errno := rawIO(syscall.SYS_WRITE, fd, b); errno == 0 {
				n = written
			}
			return true
		})
	}
	if n == len(b) {
		return n, nil
	}
	m, err := c.TCPConn.Write(b[n:])
	return n + m, err
}
