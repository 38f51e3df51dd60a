package lease

import (
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Normally the leader dials each node. If it cannot connect, for example while the node's firewall
// reloads, the node dials the leader instead. The leader uses this reverse stream until its own dial
// succeeds.

// silenceTimeout returns how long a lease stream may be idle when leases last d. After that time the
// node dials the leader, and the leader replaces the stream.
func silenceTimeout(d time.Duration) time.Duration { return d * 3 / 4 }

// LeaderSilent reports whether this node, while still in term, would replace its leader. That is so if its pings have
// begun and then stopped for the silence timeout, or if no grant has arrived in time for grantTimeout. A new leader's
// time starts with the first call that sees it, so call LeaderSilent after each change of the leader.
//
// An unregistered node expects no pings, but it does expect a grant: a slow leader may be unable to admit it. It
// allows for the longer startingGrace of a long lease, because the leader may admit no node until that has passed.
func (l *Leases) LeaderSilent(term uint64) bool {
	leader, _ := l.config.Consensus.Leader()
	pingsStopped := l.PingsStopped(term)
	isRegistered := l.config.Topology.Registration() != 0
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.config.Consensus.Term() != term {
		return false
	}
	now := l.config.Clock.Now()
	if leader != "" && l.leaderTerm != term {
		l.leaderTerm, l.lastTimely = term, now
		if !isRegistered {
			l.lastTimely += max(0, startingGrace(l.duration)-gracePeriod)
		}
	}
	return pingsStopped || (l.leaderTerm == term && now-l.lastTimely >= grantTimeout)
}

// PingsStopped reports whether this node expects pings in term, and they have begun and then stopped.
func (l *Leases) PingsStopped(term uint64) bool {
	isRegistered := l.config.Topology.Registration() != 0
	l.mu.Lock()
	defer l.mu.Unlock()
	return isRegistered && l.record.term == term && l.config.Clock.Now()-l.lastPing >= silenceTimeout(l.duration)
}

// watchLeader reports the expiry of this node's lease, and dials the leader whenever pings stop. Each
// ping resets the silence timer. It returns when ctx is canceled.
func (l *Leases) watchLeader(ctx context.Context, tasks *sync.WaitGroup) {
	var dialing atomic.Bool // allows one dial at a time, because a dial to a hung leader blocks
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.expiryTimer.C:
			l.notifyIfChanged()
			continue
		case <-l.silenceTimer.C:
		}
		wait := l.timeUntilSilent()
		if wait <= 0 {
			l.config.Observer.PingsStopped()
			l.config.OnLeaderSilent()
			if dialing.CompareAndSwap(false, true) {
				tasks.Go(func() {
					conn, ok := l.dialLeader(ctx)
					dialing.Store(false)
					if ok {
						l.serveStream(ctx, conn)
					}
				})
			}
			wait = l.redialDelay(-wait)
		}
		l.silenceTimer.Reset(wait)
	}
}

// timeUntilSilent returns the time left until the silence timeout. It is negative after the timeout.
func (l *Leases) timeUntilSilent() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lastPing + silenceTimeout(l.duration) - l.config.Clock.Now()
}

// dialLeader opens a reverse stream to the leader and identifies this node on it. It returns false if
// the dial fails, if no other node is known to lead, or if this node is unregistered.
func (l *Leases) dialLeader(ctx context.Context) (net.Conn, bool) {
	leader, _ := l.config.Consensus.Leader()
	nodes := l.config.Topology.Nodes()
	i := slices.IndexFunc(nodes, func(n Node) bool { return n.UUID == leader })
	if i < 0 || leader == l.config.Self.UUID || l.config.Topology.Registration() == 0 {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(ctx, l.currentDialTimeout())
	defer cancel()
	conn, err := l.config.Streams.Dial(ctx, nodes[i].Addr)
	if err != nil {
		return nil, false
	}
	_ = conn.SetWriteDeadline(time.Now().Add(dialTimeout))
	if _, err := conn.Write(frame{kind: frameReverseDial, node: l.config.Self}.append(nil)); err != nil {
		_ = conn.Close()
		return nil, false
	}
	return conn, true
}

// acceptReverseStream serves a stream that a node dialed. It does so only if this node is the leader
// and its own stream to that node is missing or has been idle for 5/8 of the lease duration. That
// threshold lies between the normal interval of pongs (1/2) and the node's silence timeout (3/4).
func (l *Leases) acceptReverseStream(ctx context.Context, conn net.Conn, id Incarnation) {
	l.leader.mu.Lock()
	nodeLink := l.leader.links[id]
	maxIdle := l.leader.tuner.duration * 5 / 8
	needed := nodeLink != nil && (nodeLink.conn == nil || l.config.Clock.Now()-nodeLink.lastPong > maxIdle)
	l.leader.mu.Unlock()
	if !needed {
		return
	}
	began := l.config.Clock.Now()
	if l.handshake(conn, nodeLink.node, l.currentDialTimeout(), true) == nil {
		l.writeFrames(l.attachStream(nodeLink, conn, l.config.Clock.Now()-began))
		l.readPongs(ctx, nodeLink, conn)
	}
}
