package netutil

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

func TestDeadPeerDetection_SetsUserTimeoutOnWrappedConn(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	conn, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	if err := EnableDeadPeerDetection(WithPrefix(conn, nil)); err != nil {
		t.Fatal(err)
	}
	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	err = raw.Control(func(fd uintptr) {
		got, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
		if int64(got) != userTimeout.Milliseconds() || err != nil {
			t.Errorf("TCP_USER_TIMEOUT = %d ms, %v; want %v", got, err, userTimeout)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
}
