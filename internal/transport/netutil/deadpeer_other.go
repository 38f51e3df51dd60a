//go:build !linux

package netutil

import "net"

// setUserTimeout does nothing, because TCP_USER_TIMEOUT is specific to Linux.
func setUserTimeout(*net.TCPConn) error { return nil }
