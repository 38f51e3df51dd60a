//go:build !linux || race

package rawconn

import "net"

// Wrap returns c unchanged. Raw system calls are used only on Linux, without the race detector.
func Wrap(c net.Conn) net.Conn { return c }
