package network

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

const threadNamespace = "/proc/thread-self/ns/net"

// runInNamespace calls f on a thread that is in the network namespace ns.
func runInNamespace(ns *os.File, f func() error) error {
	return switchNamespace(func() error { return unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET) }, f)
}

// switchNamespace calls enter, which moves the thread to another network namespace, and then f.
// Afterwards it moves the thread back.
func switchNamespace(enter, f func() error) error {
	runtime.LockOSThread()
	original, err := os.Open(threadNamespace)
	if err != nil {
		runtime.UnlockOSThread()
		return err
	}
	defer func() { _ = original.Close() }()
	err = enter()
	if err == nil {
		err = f()
		if restoreErr := unix.Setns(int(original.Fd()), unix.CLONE_NEWNET); restoreErr != nil {
			// The thread stays locked, so the runtime discards it.
			return errors.Join(err, fmt.Errorf("network: leave a namespace: %w", restoreErr))
		}
	}
	runtime.UnlockOSThread()
	return err
}

// newNamespace creates a namespace that exists while the returned file is open.
func newNamespace() (ns *os.File, err error) {
	err = switchNamespace(func() error { return unix.Unshare(unix.CLONE_NEWNET) }, func() (err error) {
		ns, err = os.Open(threadNamespace)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("network: create a namespace: %w", err)
	}
	return ns, nil
}

// createTUN creates tun0 in the calling thread's namespace.
func createTUN(addr netip.Addr) (*os.File, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("network: /dev/net/tun: %w", err)
	}
	ifr, err := unix.NewIfreq("tun0")
	if err == nil {
		ifr.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, ifr)
	}
	if err == nil {
		err = configureDevices(addr)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("network: create tun0: %w", err), unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), "tun0"), nil
}

// configureDevices assigns the address to tun0, and brings up tun0 and loopback.
func configureDevices(addr netip.Addr) error {
	s, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(s) }()
	tun, tunErr := unix.NewIfreq("tun0")
	loopback, loopbackErr := unix.NewIfreq("lo")
	if err := errors.Join(tunErr, loopbackErr); err != nil {
		return err
	}
	addrErr := errors.Join(tun.SetInet4Addr(addr.AsSlice()), unix.IoctlIfreq(s, unix.SIOCSIFADDR, tun))
	maskErr := errors.Join(tun.SetInet4Addr([]byte{255, 255, 0, 0}), unix.IoctlIfreq(s, unix.SIOCSIFNETMASK, tun))
	tun.SetUint32(mtu)
	err = errors.Join(addrErr, maskErr, unix.IoctlIfreq(s, unix.SIOCSIFMTU, tun))
	for _, device := range []*unix.Ifreq{tun, loopback} {
		device.SetUint16(unix.IFF_UP | unix.IFF_RUNNING)
		err = errors.Join(err, unix.IoctlIfreq(s, unix.SIOCSIFFLAGS, device))
	}
	return err
}
