package lease

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

// connect opens streams to nodes that have none, and ends those to others. The
// caller holds the lock.
func (l *Leases) connect(ctx context.Context, tasks *sync.WaitGroup, nodes []Node) {
	want := make(map[Incarnation]Node, len(nodes))
	for _, n := range nodes {
		if n.Incarnation != l.c.Self {
			want[n.Incarnation] = n
		}
	}
	for who, k := range l.lead.links {
		if n, ok := want[who]; !ok || n.Addr != k.node.Addr {
			k.cancel()
			delete(l.lead.links, who)
		}
	}
	for who, n := range want {
		if l.lead.links[who] != nil {
			continue
		}
		linked, cancel := context.WithCancel(ctx)
		k := &link{node: n, cancel: cancel}
		l.lead.links[who] = k
		tasks.Go(func() { l.keep(linked, k) })
	}
}

// keep keeps a stream to a node until ctx ends. It goes on trying while there is one by
// which the node has called: the next firewall may be before this node's own port.
func (l *Leases) keep(ctx context.Context, k *link) {
	for within, choked := dialWithin, false; ctx.Err() == nil; {
		began := l.c.Clock.Now()
		conn, err := l.open(ctx, k.node, within, true)
		if err == nil {
			within, choked = dialWithin, false
			opened := l.c.Clock.Now()
			l.read(ctx, k, conn, opened-began)
			if l.c.Clock.Now()-opened >= redialAfter {
				continue
			}
		} else if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
			within = min(2*within, farWithin)
			if !choked && ctx.Err() == nil {
				choked = l.choked(ctx, k.node, within)
			}
		}
		wakeup.Sleep(ctx, redialAfter)
	}
}

// open opens a stream, by full packets or not, and makes sure who is at its other end.
func (l *Leases) open(ctx context.Context, n Node, within time.Duration, loaded bool) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	conn, err := l.c.Streams.Dial(ctx, n.Addr)
	if err != nil {
		return nil, err
	}
	if err := l.greet(conn, n, within, loaded); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// greet makes sure that a stream has a node at its other end.
func (l *Leases) greet(conn net.Conn, n Node, within time.Duration, loaded bool) error {
	_ = conn.SetDeadline(time.Now().Add(within))
	if _, err := conn.Write(frame{kind: frameHello, who: n.Incarnation, loaded: loaded}.append(nil)); err != nil {
		return err
	}
	in := newReader(conn)
	hello, err := in.next()
	if err != nil {
		return err
	}
	if hello.kind != frameHello || hello.who != n.Incarnation {
		return errFrame
	}
	if err := l.c.Speaks(conn, n.UUID); err != nil {
		return err
	}
	return conn.SetDeadline(time.Time{})
}
