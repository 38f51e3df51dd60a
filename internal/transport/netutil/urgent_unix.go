//go:build unix

package netutil

import (
	"errors"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// SendUrgent sends urgentByte and then endByte.
const urgentByte, endByte = '!', '.'

// socket is a connection with a file descriptor.
type socket interface {
	net.Conn
	syscall.Conn
}

type urgentSocket struct {
	net.Conn
	raw syscall.RawConn
}

// FindUrgent returns the socket, or the simulated UrgentConn, that conn is or wraps.
func FindUrgent(conn net.Conn) (UrgentConn, bool) {
	s, ok := Find[socket](conn)
	if !ok {
		return Find[UrgentConn](conn)
	}
	raw, err := s.SyscallConn()
	return urgentSocket{s, raw}, err == nil
}

// SendUrgent implements UrgentConn.
func (s urgentSocket) SendUrgent() error {
	// If this fails, the peer finds no urgent byte, or Write reports the reason.
	_ = s.raw.Control(func(fd uintptr) { _ = unix.Send(int(fd), []byte{urgentByte}, unix.MSG_OOB) })
	_, err := s.Write([]byte{endByte})
	return err
}

// ReceiveUrgent implements UrgentConn.
func (s urgentSocket) ReceiveUrgent() (bool, error) {
	var urgent, next [1]byte
	err := s.raw.Read(func(fd uintptr) bool {
		// Only peek, because the kernel discards an urgent byte once a read has passed it.
		if _, _, err := unix.Recvfrom(int(fd), next[:], unix.MSG_PEEK); errors.Is(err, unix.EAGAIN) {
			return false
		}
		_, _, _ = unix.Recvfrom(int(fd), urgent[:], unix.MSG_OOB) // It fails if there is none.
		return true
	})
	if err == nil {
		_, err = s.Read(next[:])
	}
	if err == nil && next[0] == urgentByte { // Some firewalls clear the flag, which makes it an ordinary byte.
		_, err = s.Read(next[:])
	}
	return urgent[0] == urgentByte, err
}
