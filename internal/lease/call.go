package lease

import (
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

// A leader opens a stream to each node. Where it does not get through, as while a firewall
// on the node's machine is reloaded, the node calls the leader, and leaves it the
// stream until the leader gets through again.

// silentAfter returns how long a leader may leave a node unasked that has had leases of
// this duration: one that takes longer is silent, as a stream is to the leader, and is called.
func silentAfter(d time.Duration) time.Duration { return d * 3 / 4 }

// Silent reports whether the leader of a term has asked this node, and then fell silent,
// while this node knows of no later term. One that takes this node for down says nothing
// to it, and is not meant.
func (l *Leases) Silent(term uint64) bool {
	if l.c.Topology.Registration() == 0 {
		return false
	}
	l.mu.Lock()
	after := silentAfter(l.duration)
	silent := l.record.term == term && l.c.Clock.Now()-l.asked >= after
	l.mu.Unlock()
	return silent && l.c.Consensus.Term() == term
}

// watch tells of the end of this node's lease, and calls the leader whenever that does not
// ask this node, until ctx ends. What comes from the leader puts the timer off.
func (l *Leases) watch(ctx context.Context, tasks *sync.WaitGroup) {
	var calls atomic.Bool // a leader that hangs answers no call
	for wakeup.Wait(ctx, l.alarm.C) {
		l.expire()
		wait := l.unasked()
		if wait <= 0 {
			l.c.Quiet()
			if calls.CompareAndSwap(false, true) {
				tasks.Go(func() {
					conn, ok := l.callLeader(ctx)
					calls.Store(false)
					if ok {
						l.serve(ctx, conn)
					}
				})
			}
			wait = redialAfter
		}
		if left := l.Remaining(); left > 0 {
			wait = min(wait, left+time.Millisecond)
		}
		l.alarm.Reset(wait)
	}
}

// unasked returns when this node will take the leader for silent unless that asks.
func (l *Leases) unasked() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.asked + silentAfter(l.duration) - l.c.Clock.Now()
}

// callLeader opens a stream to the leader, if another node leads, and says who calls.
func (l *Leases) callLeader(ctx context.Context) (net.Conn, bool) {
	leader, _ := l.c.Consensus.Leader()
	nodes := l.c.Topology.Nodes()
	i := slices.IndexFunc(nodes, func(n Node) bool { return n.UUID == leader })
	if i < 0 || leader == l.c.Self.UUID || l.c.Topology.Registration() == 0 {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(ctx, dialWithin)
	defer cancel()
	conn, err := l.c.Streams.Dial(ctx, nodes[i].Addr)
	if err != nil {
		return nil, false
	}
	_ = conn.SetWriteDeadline(time.Now().Add(dialWithin))
	if _, err := conn.Write(frame{kind: frameCall, who: l.c.Self}.append(nil)); err != nil {
		_ = conn.Close()
		return nil, false
	}
	return conn, true
}

// called takes the stream of a node that has called, if this node leads and has none to it
// that carries anything.
func (l *Leases) called(ctx context.Context, conn net.Conn, who Incarnation) {
	l.lead.mu.Lock()
	k := l.lead.links[who]
	needed := k != nil && (k.conn == nil || l.c.Clock.Now()-k.heard > l.lead.lasts.d*5/8)
	l.lead.mu.Unlock()
	if !needed {
		return
	}
	began := l.c.Clock.Now()
	if l.greet(conn, k.node, dialWithin, true) == nil {
		l.read(ctx, k, conn, l.c.Clock.Now()-began)
	}
}
