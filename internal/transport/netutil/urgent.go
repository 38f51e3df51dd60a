package netutil

import "net"

// UrgentConn is a connection that can carry an urgent byte (RFC 6093). Such a byte is not part of the stream, and only
// the kernel that terminates the TCP connection receives it. A proxy copies the stream, so it loses the byte.
//
// Both methods use the socket below TLS, so no other data may be in flight in that direction.
type UrgentConn interface {
	net.Conn
	// SendUrgent sends an urgent byte, and an ordinary one that tells the peer when to stop waiting for it.
	SendUrgent() error
	// ReceiveUrgent reads all that the peer's SendUrgent has sent, and reports whether it had an urgent byte.
	ReceiveUrgent() (bool, error)
}
