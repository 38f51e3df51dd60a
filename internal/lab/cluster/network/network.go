package network

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sort"
	"sync"
	"time"
)

// Network is a switch and its hosts. It is safe for concurrent use.
type Network struct {
	seed  uint64
	tasks sync.WaitGroup
	wake  chan struct{} // signals that the head of the queue has changed
	done  chan struct{}
	// bridge, if set, forwards the packets in the place of the switch.
	bridge *bridge

	mu        sync.Mutex
	closed    bool
	hosts     []*Host
	added     uint64 // hosts ever attached
	allocated uint16 // addresses that NextAddr has returned
	byAddr    map[netip.Addr]*Host
	wires     map[[2]*Host]*wire
	queue     []delayedPacket // ordered by due time, then by send order
}

// New returns a network without hosts. The seed determines which packets a Link affects.
// The caller must close the network.
func New(seed uint64) *Network {
	n := &Network{
		seed: seed, wake: make(chan struct{}, 1), done: make(chan struct{}),
		byAddr: make(map[netip.Addr]*Host), wires: make(map[[2]*Host]*wire),
	}
	n.tasks.Go(n.deliverDelayed)
	return n
}

// Add creates a host in a new namespace. All addresses must belong to one IPv4 /16 network.
func (n *Network) Add(addr netip.Addr) (*Host, error) {
	ns, err := newNamespace()
	if err != nil {
		return nil, err
	}
	return n.attach(&Host{network: n, ns: ns}, addr)
}

// Join connects this program's own namespace to the network. Call it once, after Isolate.
func (n *Network) Join(addr netip.Addr) (*Host, error) { return n.attach(&Host{network: n}, addr) }

// attach gives a new host its device and connects it. On failure it closes the host.
func (n *Network) attach(h *Host, addr netip.Addr) (*Host, error) {
	err := n.createDevice(h, addr)
	if err == nil {
		err = n.connect(h, addr)
	}
	if err != nil {
		_ = h.close() // the device may not exist
		return nil, err
	}
	return h, nil
}

func (n *Network) createDevice(h *Host, addr netip.Addr) error {
	if n.bridge != nil {
		return n.bridge.attach(h, addr)
	}
	return h.inNamespace(func() (err error) {
		h.tun, err = createTUN(addr)
		return err
	})
}

// connect attaches a host to the switch.
func (n *Network) connect(h *Host, addr netip.Addr) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.closed:
		return errors.New("network: closed")
	case n.byAddr[addr] != nil:
		return fmt.Errorf("network: the address %v is taken", addr)
	}
	h.addr = addr
	n.byAddr[addr] = h
	for i, other := range n.hosts {
		//#nosec G404 -- the seed makes faults reproducible
		n.wires[[2]*Host{h, other}] = &wire{rng: rand.New(rand.NewPCG(n.seed, n.added<<32|uint64(i)))}
		//#nosec G404 -- the seed makes faults reproducible
		n.wires[[2]*Host{other, h}] = &wire{rng: rand.New(rand.NewPCG(n.seed, uint64(i)<<32|n.added))}
	}
	n.hosts = append(n.hosts, h)
	n.added++
	if n.bridge == nil {
		n.tasks.Go(func() { n.readPackets(h) })
	}
	return nil
}

func (n *Network) rename(h *Host, addr netip.Addr) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if other := n.byAddr[addr]; other != nil && other != h {
		return fmt.Errorf("network: the address %v is taken", addr)
	}
	delete(n.byAddr, h.addr)
	h.addr = addr
	n.byAddr[addr] = h
	return nil
}

// Set configures the link from one host to another. The reverse direction is unchanged.
func (n *Network) Set(from, to *Host, link Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if w := n.wires[[2]*Host{from, to}]; w != nil {
		w.link = link
	}
}

// Heal resets every link.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, w := range n.wires {
		w.link = Link{}
	}
}

// Counts returns the packet counters of all links between the current hosts.
func (n *Network) Counts() Counts {
	n.mu.Lock()
	defer n.mu.Unlock()
	var all Counts
	for _, w := range n.wires {
		all.add(w.counts)
	}
	return all
}

// Close stops the switch and releases the namespaces. It is idempotent.
func (n *Network) Close() error {
	n.mu.Lock()
	if n.closed {
		n.mu.Unlock()
		return nil
	}
	n.closed = true
	close(n.done)
	var errs []error
	for _, h := range n.hosts {
		errs = append(errs, h.close())
	}
	if n.bridge != nil {
		errs = append(errs, n.bridge.ns.Close())
	}
	n.mu.Unlock()
	n.tasks.Wait()
	return errors.Join(errs...)
}

// readPackets forwards the packets that a host sends until its device is closed.
func (n *Network) readPackets(h *Host) {
	buf := make([]byte, mtu+headerBytes)
	for {
		size, err := h.tun.Read(buf)
		if err != nil {
			return // closed
		}
		if size >= headerBytes && buf[0]>>4 == 4 {
			n.forward(h, buf[:size])
		}
	}
}

// forward drops, delivers or queues a packet.
func (n *Network) forward(from *Host, packet []byte) {
	n.mu.Lock()
	to := n.byAddr[netip.AddrFrom4([4]byte(packet[16:20]))]
	w := n.wires[[2]*Host{from, to}]
	if w == nil || (w.link.BlockedPort != 0 && w.link.BlockedPort == tcpPort(packet)) {
		n.mu.Unlock()
		return // unknown destination or blocked port
	}
	now := time.Now()
	f := w.decide(len(packet))
	corrupt(packet, f)
	immediate := 0
	for _, wait := range f.copies[:f.n] {
		if wait == 0 {
			immediate++
			continue
		}
		due := now.Add(wait)
		position := sort.Search(len(n.queue), func(i int) bool { return n.queue[i].due.After(due) })
		n.queue = slices.Insert(n.queue, position, delayedPacket{due, to, slices.Clone(packet)})
		if position == 0 {
			select {
			case n.wake <- struct{}{}:
			default:
			}
		}
	}
	n.mu.Unlock()
	for range immediate {
		_, _ = to.tun.Write(packet) // a full or closed device loses packets
	}
}

// deliverDelayed delivers queued packets when they are due.
func (n *Network) deliverDelayed() {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		n.mu.Lock()
		var due []delayedPacket
		now := time.Now()
		for len(n.queue) > 0 && !n.queue[0].due.After(now) {
			due = append(due, n.queue[0])
			n.queue = n.queue[1:]
		}
		next := time.Hour
		if len(n.queue) > 0 {
			next = n.queue[0].due.Sub(now)
		}
		n.mu.Unlock()
		for _, p := range due {
			_, _ = p.to.tun.Write(p.packet) // a full or closed device loses packets
		}
		timer.Reset(next)
		select {
		case <-timer.C:
		case <-n.wake:
		case <-n.done:
			return
		}
	}
}

// delayedPacket is a packet in flight.
type delayedPacket struct {
	due    time.Time
	to     *Host
	packet []byte
}

// NextAddr returns a new address in 10.99.0.0/16. Addresses repeat after 62,500 calls.
func (n *Network) NextAddr() netip.Addr {
	const perByte = 250
	n.mu.Lock()
	defer n.mu.Unlock()
	index := n.allocated
	n.allocated = (index + 1) % (perByte * perByte)
	return netip.AddrFrom4([4]byte{10, 99, byte(index / perByte), byte(1 + index%perByte)}) //#nosec G115 -- below 251
}

// Remove detaches a host and releases its namespace. Removing a host twice has no effect.
func (n *Network) Remove(h *Host) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed || n.byAddr[h.addr] != h {
		return nil
	}
	delete(n.byAddr, h.addr)
	n.hosts = slices.DeleteFunc(n.hosts, func(other *Host) bool { return other == h })
	maps.DeleteFunc(n.wires, func(ends [2]*Host, _ *wire) bool { return ends[0] == h || ends[1] == h })
	return h.close()
}
