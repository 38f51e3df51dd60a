package main

import (
	"errors"
	"fmt"
	"net/netip"
	"sync"

	"github.com/skshohagmiah/clusterkit/lab/netlab"
	"github.com/skshohagmiah/clusterkit/lab/procs"
)

// silencer keeps back what comes to a node, what goes out, or both: to all other nodes it is
// then silent, and it may still be heard, or hear.
type silencer interface{ silence(in, out bool) }

// hosts are those of the nodes of server-side and async, which speak with each other at the cluster
// port: that tells its own address, so that no gate can stand before it. The links of this
// program are always sound: clients reach a node that is cut off.
type hosts struct {
	lab *netlab.Lab

	mu       sync.Mutex
	clusters int
}

// isolate runs this program again on a host of a network of its own, and returns nil and what
// has become of that; in the second program the network.
func isolate() (*hosts, error) {
	inside, code, err := netlab.Isolate()
	if !inside || err != nil {
		if err == nil && code != 0 {
			err = errors.New("it ended so on its own network")
		}
		return nil, err
	}
	h := &hosts{lab: netlab.New(1)}
	_, err = h.lab.Join(netip.AddrFrom4([4]byte{10, 98, 255, 1}))
	return h, err
}

// rack is where one cluster's nodes are.
type rack struct {
	of     *hosts
	number byte

	mu  sync.Mutex
	all map[string]*netlab.Host // by address
}

func (h *hosts) rack() *rack {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clusters++
	//#nosec G115 -- a cluster lives for perCluster histories
	return &rack{of: h, number: byte(h.clusters), all: make(map[string]*netlab.Host)}
}

func (r *rack) place(node int) (procs.Place, error) {
	addr := netip.AddrFrom4([4]byte{10, 98, r.number, byte(node)}) //#nosec G115 -- at most maxJepsenNodes
	h, err := r.of.lab.Add(addr)
	if err != nil {
		return procs.Place{}, fmt.Errorf("a host for node %d: %w", node, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.all[addr.String()] = h
	return procs.Place{Host: addr.String(), Start: h.Start}, nil
}

// placed is one node's host.
type placed struct {
	in   *rack
	addr string
}

func (p placed) silence(in, out bool) {
	p.in.mu.Lock()
	defer p.in.mu.Unlock()
	me := p.in.all[p.addr]
	for _, other := range p.in.all {
		if other != me {
			p.in.of.lab.Set(other, me, netlab.Link{Cut: in})
			p.in.of.lab.Set(me, other, netlab.Link{Cut: out})
		}
	}
}
