package node

import (
	"context"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/dial"
	"github.com/skshohagmiah/clusterkit/internal/simnet"
	"github.com/skshohagmiah/clusterkit/topology"
)

// named is a host that finds others, and itself, by their names.
type named struct {
	*simnet.Host
	names *dial.Names
}

func (n named) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	to := func(ctx context.Context, _, addr string) (net.Conn, error) { return n.Host.DialContext(ctx, addr) }
	return n.names.Dial(ctx, to, "tcp", addr)
}

func (n named) Listen(addr string) (net.Listener, error) {
	host, _, _ := net.SplitHostPort(addr)
	if _, _, err := n.names.Resolve(context.Background(), host); err != nil {
		return nil, err
	}
	return n.Host.Listen(addr)
}

// TestNodesWithNamesOutliveDNS: a node waits until DNS knows its name; and when
// DNS has fallen silent, and the leader dies, the others go on.
func TestNodesWithNamesOutliveDNS(t *testing.T) { virtual(t, outliveDNS) }

func outliveDNS(t *testing.T, l *lab) {
	const (
		unknown int32 = iota
		well
		silent
	)
	var dns atomic.Int32
	lookUp := func(ctx context.Context, host string) ([]netip.Addr, error) {
		switch dns.Load() {
		case unknown:
			return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
		case silent:
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return []netip.Addr{netip.MustParseAddr("10.0.0." + host[len(host)-1:])}, nil
	}
	nodes := make([]*Node, 3)
	for i, id := range []string{"node-1", "node-2", "node-3"} {
		o := l.place(config.Options{NodeID: id})
		o.RaftAddr, o.GossipAddr = id+":9001", id+":10001"
		if i > 0 {
			o.JoinAddr = "node-1:8080"
		}
		c := create(t, o)
		c.names = dial.New(lookUp)
		c.network = named{o.Network.(*simnet.Host), c.names}
		time.AfterFunc(startWait/2, func() { dns.Store(well) }) // DNS starts last
		if err := c.Start(); err != nil {
			t.Fatalf("%s: %v", id, err)
		}
		nodes[i] = c
	}
	for _, c := range nodes {
		await(t, c, "three copies of everything", func(top *topology.Topology) bool { return healthy(top, 3) })
	}
	// An address is remembered once it was dialled: voters have by now.
	time.Sleep(time.Minute)
	dns.Store(silent)
	l.network.Host("10.0.0.1").Crash()
	l.network.Isolate("10.0.0.1")
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for _, c := range nodes[1:] {
		if err := c.Operate(ctx, topology.PutData{Key: "k", Value: []byte(c.ID())}); err != nil {
			t.Errorf("a write through %s: %v", c.ID(), err)
		}
	}
}
