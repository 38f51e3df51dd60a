package netutil

import (
	"errors"
	"net"
	"time"
)

// keepAlive starts TCP keepalive probes after one idle second. The peer's kernel may have dropped the
// connection during a network partition, without a reset reaching this side. A caller that waits for a
// response sends nothing, so without probes it would notice only at its idle timeout.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 3}

// EnableDeadPeerDetection makes the kernel close conn within a few seconds when the peer becomes unreachable.
// It enables TCP keepalive and, on Linux, TCP_USER_TIMEOUT. Both sides should call it, because either may
// have unacknowledged data. The kernel of a hung peer process still acknowledges packets, so a hang is not
// detected until the peer's buffers are full.
// The function does nothing unless conn is or wraps a TCP connection.
func EnableDeadPeerDetection(conn net.Conn) error {
	c, ok := Find[*net.TCPConn](conn)
	if !ok {
		return nil
	}
	return errors.Join(c.SetKeepAliveConfig(keepAlive), setUserTimeout(c))
}
