//go:build !386 && !race

package quick

import (
	"encoding/binary"
	"net"
	"syscall"
	"unsafe"
)

// packets is a UDP socket of IPv4.
type packets struct {
	*net.UDPConn
	raw syscall.RawConn
}

// PacketConn returns a socket that reads and writes as the given one does.
func PacketConn(c net.PacketConn) net.PacketConn {
	udp, ok := c.(*net.UDPConn)
	if !ok || udp.LocalAddr().(*net.UDPAddr).IP.To4() == nil {
		return c
	}
	raw, err := udp.SyscallConn()
	if err != nil {
		return c
	}
	return &packets{udp, raw}
}

// transfer sends or receives a packet, without waiting.
func transfer(trap, fd uintptr, b []byte, at *syscall.RawSockaddrInet4, size uintptr) (int, syscall.Errno) {
	for {
		//#nosec G103 -- the call is over before they are
		n, _, e := syscall.RawSyscall6(trap, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)), 0,
			uintptr(unsafe.Pointer(at)), size)
		if e != syscall.EINTR {
			return int(n), e //#nosec G115 -- at most len(b)
		}
	}
}

// ReadFrom implements net.PacketConn.
func (p *packets) ReadFrom(b []byte) (int, net.Addr, error) {
	if len(b) == 0 {
		return p.UDPConn.ReadFrom(b)
	}
	var n int
	var failed syscall.Errno
	var from syscall.RawSockaddrInet4
	waited := p.raw.Read(func(fd uintptr) bool {
		size := uint32(syscall.SizeofSockaddrInet4)
		//#nosec G103 -- as above
		n, failed = transfer(syscall.SYS_RECVFROM, fd, b, &from, uintptr(unsafe.Pointer(&size)))
		return failed != syscall.EAGAIN
	})
	if waited != nil {
		return 0, nil, waited
	}
	if failed != 0 {
		return 0, nil, &net.OpError{Op: "read", Net: "udp", Source: p.LocalAddr(), Err: failed}
	}
	return n, &net.UDPAddr{IP: from.Addr[:], Port: int(ntohs(from.Port))}, nil
}

// ntohs turns a port of the kernel's, which is in the order of the network.
func ntohs(port uint16) uint16 {
	var b [2]byte
	binary.NativeEndian.PutUint16(b[:], port)
	return binary.BigEndian.Uint16(b[:])
}

// WriteTo implements net.PacketConn: what cannot go at once is waited for.
func (p *packets) WriteTo(b []byte, to net.Addr) (int, error) {
	udp, ok := to.(*net.UDPAddr)
	sent := false
	if ok && len(b) > 0 && udp.IP.To4() != nil {
		//#nosec G115 -- a port
		at := syscall.RawSockaddrInet4{
			Family: syscall.AF_INET, Port: ntohs(uint16(udp.Port)), Addr: [4]byte(udp.IP.To4()),
		}
		_ = p.raw.Write(func(fd uintptr) bool {
			// an error comes again below
			_, e := transfer(syscall.SYS_SENDTO, fd, b, &at, syscall.SizeofSockaddrInet4)
			sent = e == 0
			return true
		})
	}
	if sent {
		return len(b), nil
	}
	return p.UDPConn.WriteTo(b, to)
}
