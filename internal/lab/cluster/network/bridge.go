package network

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
)

var errNoBridge = errors.New("network: the host is not on a bridge: create its network with NewBridged")

// bridge is a Linux bridge in a namespace of its own.
type bridge struct {
	ns    *os.File
	ports atomic.Int64 // ports ever created
}

// NewBridged returns a network whose hosts are connected by a Linux bridge, as containers are. The kernel forwards
// the packets, so this program adds no latency. Such a network supports Host.Disconnect, but not Host.SetAddr,
// and a Link has no effect on it. NewBridged needs the program ip. The caller must close the network.
func NewBridged() (*Network, error) {
	if _, err := exec.LookPath("ip"); err != nil {
		return nil, fmt.Errorf("network: %w: install iproute2", err)
	}
	ns, err := newNamespace()
	if err != nil {
		return nil, err
	}
	b := &bridge{ns: ns}
	if err := b.configure("link add bridge0 up type bridge"); err != nil {
		return nil, errors.Join(err, ns.Close())
	}
	n := New(0)
	n.bridge = b
	return n, nil
}

// configure runs commands of the program ip in the bridge's namespace.
func (b *bridge) configure(commands ...string) error {
	return runInNamespace(b.ns, func() error { return runIP(commands...) })
}

// attach connects a host to a new port with a pair of virtual Ethernet devices.
func (b *bridge) attach(h *Host, addr netip.Addr) error {
	h.port = fmt.Sprintf("port%d", b.ports.Add(1))
	namespacePath := fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), b.ns.Fd())
	err := h.inNamespace(func() error {
		return runIP(
			"link add eth0 type veth peer name "+h.port+" netns "+namespacePath,
			"address add "+addr.String()+"/16 dev eth0",
			"link set eth0 up",
			"link set lo up",
		)
	})
	if err != nil {
		return err
	}
	return h.Reconnect()
}

// Disconnect drops all packets to and from the host, without an error for their senders.
// The host must belong to a network from NewBridged.
func (h *Host) Disconnect() error { return h.configurePort("nomaster") }

// Reconnect undoes Disconnect.
func (h *Host) Reconnect() error { return h.configurePort("master bridge0 up") }

func (h *Host) configurePort(settings string) error {
	if h.network.bridge == nil {
		return errNoBridge
	}
	return h.network.bridge.configure("link set " + h.port + " " + settings)
}

// runIP runs commands of the program ip in the calling thread's namespace.
func runIP(commands ...string) error {
	cmd := exec.Command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("network: ip %s: %w: %s", strings.Join(commands, "; "), err, output)
	}
	return nil
}
