//go:build !unix

package netutil

import "net"

// FindUrgent returns the UrgentConn that conn is or wraps. A socket of this platform is none.
func FindUrgent(conn net.Conn) (UrgentConn, bool) { return Find[UrgentConn](conn) }
