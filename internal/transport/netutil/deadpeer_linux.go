package netutil

import (
	"errors"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// userTimeout is how long sent data may stay unacknowledged before the kernel closes the connection.
// By default Linux retransmits for about 15 minutes with exponential backoff. After a network partition
// of 8 s, an old connection then stalls for another 5 s, while a new one works immediately.
const userTimeout = 3 * time.Second

// setUserTimeout sets the socket option TCP_USER_TIMEOUT.
func setUserTimeout(conn *net.TCPConn) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	var setErr error
	err = raw.Control(func(fd uintptr) {
		setErr = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(userTimeout.Milliseconds()))
	})
	return errors.Join(err, setErr)
}
