package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
)

// mtu is the maximum packet size of Ethernet, in bytes.
const mtu = 1500

// Host is a network namespace with a loopback device and a TUN device, or an Ethernet device on a bridge.
type Host struct {
	network *Network
	ns      *os.File   // nil for this program's own namespace
	tun     *os.File   // nil on a bridge
	port    string     // the name of the bridge's end of the Ethernet device
	addr    netip.Addr // guarded by network.mu
}

// Addr returns the host's current address.
func (h *Host) Addr() netip.Addr {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	return h.addr
}

// SetAddr moves the host to an unused address. Connections to the old address break.
func (h *Host) SetAddr(addr netip.Addr) error {
	if err := h.network.rename(h, addr); err != nil {
		return err
	}
	return h.inNamespace(func() error { return configureDevices(addr) })
}

// Start starts the command in the host's namespace.
func (h *Host) Start(cmd *exec.Cmd) error { return h.inNamespace(cmd.Start) }

// Dial connects from the host to an IP address and port. It does not resolve names.
func (h *Host) Dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	if _, err := netip.ParseAddrPort(addr); err != nil {
		return nil, fmt.Errorf("network: dial %s: use an IP address: %w", addr, err)
	}
	// A socket belongs to the namespace of the thread that makes it.
	err = h.inNamespace(func() (err error) {
		conn, err = (&net.Dialer{}).DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

// Listen opens a listener on the host.
func (h *Host) Listen(ctx context.Context, network, addr string) (l net.Listener, err error) {
	err = h.inNamespace(func() (err error) {
		l, err = (&net.ListenConfig{}).Listen(ctx, network, addr)
		return err
	})
	return l, err
}

// inNamespace runs f in the host's namespace.
func (h *Host) inNamespace(f func() error) error {
	if h.ns == nil {
		return f()
	}
	return runInNamespace(h.ns, f)
}

// Network returns the network to which the host is attached.
func (h *Host) Network() *Network { return h.network }

// close releases the host's device and namespace.
func (h *Host) close() error {
	var errs []error
	for _, file := range []*os.File{h.tun, h.ns} {
		if file != nil {
			errs = append(errs, file.Close())
		}
	}
	return errors.Join(errs...)
}
