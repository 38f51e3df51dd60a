package lease

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// errRestarted means that another incarnation of the node has responded to a hello.
var errRestarted = errors.New("lease: the node has restarted")

// reconcileLinks starts a link for each node that has none. It stops the links of nodes that are no
// longer active or have a new address. The caller holds l.leader.mu.
func (l *Leases) reconcileLinks(ctx context.Context, tasks *sync.WaitGroup, nodes []Node) {
	want := make(map[Incarnation]Node, len(nodes))
	for _, n := range nodes {
		if n.Incarnation != l.config.Self {
			want[n.Incarnation] = n
		}
	}
	for id, nodeLink := range l.leader.links {
		if n, ok := want[id]; !ok || n.Addr != nodeLink.node.Addr {
			nodeLink.cancel()
			delete(l.leader.links, id)
		}
	}
	for id, n := range want {
		if l.leader.links[id] != nil {
			continue
		}
		linkCtx, cancel := context.WithCancel(ctx)
		nodeLink := &link{node: n, cancel: cancel, idle: make(chan struct{}, 1)}
		l.leader.links[id] = nodeLink
		tasks.Go(func() { l.maintainLink(linkCtx, nodeLink) })
	}
}

// maintainLink keeps a stream to a node open until ctx is canceled. It keeps dialing even while a
// reverse stream is in use, because the leader's own firewall may be the next to reject connections.
func (l *Leases) maintainLink(ctx context.Context, nodeLink *link) {
	dialLimit := l.firstDialTimeout(nodeLink.node)
	warnedMTU := false
	lastWorked := l.config.Clock.Now() // when the last stream ended that was not short-lived
	var readers sync.WaitGroup
	defer readers.Wait()
	for ctx.Err() == nil {
		began := l.config.Clock.Now()
		conn, err := l.dialNode(ctx, nodeLink.node, dialLimit, true)
		if err == nil {
			warnedMTU = false
			opened := l.config.Clock.Now()
			closed := make(chan struct{})
			l.writeFrames(l.attachStream(nodeLink, conn, opened-began))
			readers.Go(func() {
				defer close(closed)
				l.readPongs(ctx, nodeLink, conn)
			})
			select {
			case <-closed:
			case <-nodeLink.idle:
			}
			dialLimit = l.currentDialTimeout()
			if now := l.config.Clock.Now(); now-opened >= l.redialDelay(opened-lastWorked) {
				lastWorked = now
				continue // the stream was not short-lived, so redial immediately
			}
		} else if netErr, ok := errors.AsType[net.Error](err); ok && netErr.Timeout() {
			dialLimit = min(2*dialLimit, maxDialTimeout)
			if !warnedMTU && ctx.Err() == nil {
				warnedMTU = l.detectMTUBlackHole(ctx, nodeLink.node, dialLimit)
			}
		}
		wakeup.Sleep(ctx, l.redialDelay(l.config.Clock.Now()-lastWorked))
	}
}

// firstDialTimeout returns the time limit of the first dial to a node.
//
// A new leader's first stream to a non-voter is usually a warm connection, which a firewall may have forgotten without
// telling either side. Suppose that leases last 50 ms. The grace period then ends long before dialTimeout, and all
// non-voters would be failed over. So the limit shrinks with the lease as the grace period does, which leaves time for
// a new connection.
func (l *Leases) firstDialTimeout(n Node) time.Duration {
	l.leader.mu.Lock()
	var inGrace bool
	if g := l.leader.granter; g != nil && g.holders[n.Incarnation] != nil {
		inGrace = g.holders[n.Incarnation].inGrace
	}
	duration := l.leader.tuner.duration
	l.leader.mu.Unlock()
	if !inGrace || slices.Contains(l.config.Consensus.Voters(), n.UUID) {
		return l.currentDialTimeout()
	}
	return inProportion(dialTimeout, duration)
}

// currentDialTimeout returns dialTimeout, or more while the lease is longer than the default.
func (l *Leases) currentDialTimeout() time.Duration {
	return max(dialTimeout, inProportion(dialTimeout, l.Durations().Current))
}

// redialDelay returns the delay before the next dial, when a stream has been missing for the given time. With a short
// lease, the dials slow down during an outage, until they are as frequent as with the default.
func (l *Leases) redialDelay(missingFor time.Duration) time.Duration {
	return inProportion(redialInterval, max(l.Durations().Current, min(missingFor, DefaultDuration)))
}

// dialNode opens a stream to n and performs the handshake, with or without padding.
func (l *Leases) dialNode(ctx context.Context, n Node, timeout time.Duration, padded bool) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := l.config.Streams.Dial(ctx, n.Addr)
	if err != nil {
		return nil, err
	}
	if err := l.handshake(conn, n, timeout, padded); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// handshake exchanges hellos and verifies that the remote end is the expected incarnation of n. If
// another incarnation responds, it records the report and returns errRestarted.
func (l *Leases) handshake(conn net.Conn, n Node, timeout time.Duration, padded bool) error {
	_ = conn.SetDeadline(time.Now().Add(timeout))
	if _, err := conn.Write(frame{kind: frameHello, node: n.Incarnation, padded: padded}.append(nil)); err != nil {
		return err
	}
	in := newFrameReader(conn)
	reply, err := in.next()
	if err != nil {
		return err
	}
	if err := l.config.AuthorizePeer(conn, n.UUID); err != nil {
		return err
	}
	if reply.kind == frameReport {
		l.handleReport(n.UUID, reply)
		return errRestarted
	}
	if reply.kind != frameHello || reply.node != n.Incarnation {
		return errMalformedFrame
	}
	return conn.SetDeadline(time.Time{})
}

// handleReport records the report of a node that has restarted. It wakes runLeader, because the report
// may shorten the wait for leases of earlier terms.
func (l *Leases) handleReport(uuid string, report frame) {
	l.leader.mu.Lock()
	defer l.leader.mu.Unlock()
	if g := l.leader.granter; g != nil {
		g.HandleReport(uuid, report.term, report.duration, l.config.Clock.Now())
		wakeup.Signal(l.leader.wake)
	}
}
