package network

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"testing"
	"time"
)

// bridgedHosts returns two hosts on a bridge, with the addresses addrA and addrB.
func bridgedHosts(t *testing.T) (client, server *Host) {
	t.Helper()
	_, toolErr := exec.LookPath("ip")
	if err := errors.Join(Supported(), toolErr); err != nil {
		t.Skipf("this machine lacks network namespaces or the program ip: %v", err)
	}
	n, err := NewBridged()
	must(t, err)
	t.Cleanup(func() { must(t, n.Close()) })
	client, err = n.Add(addrA)
	must(t, err)
	server, err = n.Add(addrB)
	must(t, err)
	return client, server
}

func TestDisconnect_HidesClosedSocketsUntilReconnect(t *testing.T) {
	client, server := bridgedHosts(t)
	addr := netip.AddrPortFrom(addrB, 5000).String()
	listener, err := server.Listen(t.Context(), "tcp", addr)
	must(t, err)
	conn, err := client.Dial(t.Context(), "tcp", addr)
	must(t, err)
	defer func() { _ = conn.Close() }()
	accepted, err := listener.Accept()
	must(t, err)

	must(t, server.Disconnect())
	must(t, errors.Join(accepted.Close(), listener.Close()))
	const silence = 100 * time.Millisecond
	dialing, cancel := context.WithTimeout(t.Context(), silence)
	defer cancel()
	_, err = client.Dial(dialing, "tcp", addr)
	if failure, ok := errors.AsType[net.Error](err); !ok || !failure.Timeout() {
		t.Errorf("a dial to the disconnected host returned %v, want a timeout", err)
	}
	read := func(timeout time.Duration) error {
		must(t, conn.SetReadDeadline(time.Now().Add(timeout)))
		_, err := conn.Read(make([]byte, 1))
		return err
	}
	if err := read(silence); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a read from the disconnected host returned %v, want a timeout", err)
	}

	must(t, server.Reconnect())
	if err := read(30 * time.Second); !errors.Is(err, io.EOF) {
		t.Errorf("a read from the reconnected host returned %v, want EOF", err)
	}
}

func TestDisconnect_NeedsBridge(t *testing.T) {
	_, host, _ := hosts(t)
	if err := host.Disconnect(); !errors.Is(err, errNoBridge) {
		t.Errorf("got %v, want %v", err, errNoBridge)
	}
}
