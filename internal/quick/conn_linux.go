//go:build !race

package quick

import (
	"io"
	"net"
	"syscall"
	"unsafe"
)

// conn is a TCP connection.
type conn struct {
	*net.TCPConn
	raw syscall.RawConn
}

// Conn returns a connection that reads and writes as the given one does.
func Conn(c net.Conn) net.Conn {
	if tcp, ok := c.(*net.TCPConn); ok {
		if raw, err := tcp.SyscallConn(); err == nil {
			return &conn{tcp, raw}
		}
	}
	return c
}

// NetConn returns the connection below.
func (c *conn) NetConn() net.Conn { return c.TCPConn }

// call reads or writes a descriptor that never blocks.
func call(trap, fd uintptr, b []byte) (int, syscall.Errno) {
	for {
		//#nosec G103 -- the call is over before b is
		n, _, e := syscall.RawSyscall(trap, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
		if e != syscall.EINTR {
			return int(n), e //#nosec G115 -- at most len(b)
		}
	}
}

// Read implements net.Conn.
func (c *conn) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	var n int
	var failed syscall.Errno
	waited := c.raw.Read(func(fd uintptr) bool {
		n, failed = call(syscall.SYS_READ, fd, b)
		return failed != syscall.EAGAIN
	})
	switch {
	case waited != nil:
		return 0, waited
	case failed != 0:
		return 0, &net.OpError{Op: "read", Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: failed}
	case n == 0:
		return 0, io.EOF
	}
	return n, nil
}

// Write implements net.Conn: what the other end does not take at once is waited for.
func (c *conn) Write(b []byte) (int, error) {
	n := 0
	if len(b) > 0 {
		_ = c.raw.Write(func(fd uintptr) bool { // an error comes again below
			if m, e := call(syscall.SYS_WRITE, fd, b); e == 0 {
				n = m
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
