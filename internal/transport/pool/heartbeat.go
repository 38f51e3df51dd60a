package pool

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// HeartbeatProtocol is the stream protocol of heartbeats. The dialer writes a byte at every tick, and the other node
// returns it. A heartbeat therefore proves that the process runs, and that both directions work.
const HeartbeatProtocol = "clusterkit.heartbeat.1"

// supervise runs the heartbeat of a peer until it is gone or unused.
func (p *Pool) supervise(target *peer) {
	ctx, cancel := context.WithCancel(p.config.Tasks.Context())
	defer cancel()
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	wasDisconnected := false
	for {
		p.mu.Lock()
		current, heartbeat, isDisconnected := target.state, target.heartbeat, target.isDisconnected()
		p.mu.Unlock()
		switch {
		case current == gone:
			return
		case heartbeat != nil:
			_, _ = heartbeat.Write([]byte{0}) // The reader notices a failure.
		case current != leaving: // A dial could reach the successor of a leaving process.
			// Attempts overlap. One whose first packets were lost would otherwise delay the recovery by seconds.
			p.config.Tasks.Go(func() { p.receiveHeartbeats(ctx, target) })
		}
		if isDisconnected != wasDisconnected && current != leaving && p.config.Heartbeats.HasLease() {
			wasDisconnected = isDisconnected
			p.logChange(target, isDisconnected)
		}
		if !wakeup.Wait(ctx, ticker.C) {
			return
		}
		p.countTick(target)
	}
}

// countTick advances the time of a peer. It forgets an unused peer, unless its heartbeat is failing: Disconnected
// must report a fault for as long as it lasts, however rare the calls are.
func (p *Pool) countTick(target *peer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	target.unusedTicks++
	if target.users > 0 {
		target.unusedTicks = 0
	}
	if target.unusedTicks >= idleTicks && target.quietTicks == 0 {
		p.enter(target, gone)
	}
	target.quietTicks++
	p.advance(target)
}

// receiveHeartbeats makes one attempt to connect the heartbeat, and then reads from it until it fails.
func (p *Pool) receiveHeartbeats(ctx context.Context, target *peer) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	raw, err := p.config.Dial(ctx, target.nodeID, HeartbeatProtocol)
	if err != nil {
		return
	}
	p.mu.Lock()
	if target.isDisconnected() {
		p.config.Heartbeats.OnReconnect() // Disconnected waits for the lock, and so sees the change.
	}
	target.quietTicks = 0 // The peer has responded to the handshake.
	p.advance(target)
	heartbeat := newConn(target.session, raw, func() {})
	isCurrent := target.heartbeat == nil
	if isCurrent {
		target.heartbeat = heartbeat
	}
	p.mu.Unlock()
	defer func() { _ = heartbeat.Close() }()

	for buffer := make([]byte, silenceTicks); isCurrent; {
		_, err := heartbeat.Read(buffer)
		p.mu.Lock()
		if target.heartbeat == heartbeat {
			if err == nil {
				target.quietTicks = 0
			} else {
				target.heartbeat = nil
			}
		}
		isCurrent = target.heartbeat == heartbeat
		p.mu.Unlock()
	}
}

func (p *Pool) logChange(target *peer, isDisconnected bool) {
	logger := p.config.Heartbeats.Logger
	if isDisconnected {
		logger.Warn("cannot connect to an active node, so calls to it fail: open its RaftAddr to this node",
			"node", target.nodeID, "raft", target.process.Address)
	} else {
		logger.Info("connected to a node again", "node", target.nodeID)
	}
}

// Callers is the other end of the pools of other nodes. It returns their heartbeats, and closes the connections of
// a node whose heartbeats have stopped. A handler would otherwise keep running for a caller that has given up, and
// whose close was lost with the network. It is safe for concurrent use.
type Callers struct {
	tasks *wakeup.TaskGroup

	mu   sync.Mutex
	byID map[string]*caller
}

// caller is a node that has recently connected or sent a heartbeat.
type caller struct {
	// session is the lifetime of its connections.
	session    context.Context
	quietTicks int
}

// NewCallers returns a Callers whose goroutines and connections end with the group.
func NewCallers(group *wakeup.TaskGroup) *Callers {
	return &Callers{tasks: group, byID: make(map[string]*caller)}
}

// ServeHeartbeats serves a listener for HeartbeatProtocol until it is closed. See Supervise for its connections.
func (c *Callers) ServeHeartbeats(l net.Listener) {
	for {
		raw, err := l.Accept()
		if err != nil {
			return
		}
		nodeID := raw.(nodeConn).NodeID()
		heartbeat := newConn(c.hear(nodeID), raw, func() {})
		if !c.tasks.Go(func() { c.echo(nodeID, heartbeat) }) {
			_ = heartbeat.Close()
		}
	}
}

func (c *Callers) echo(nodeID string, heartbeat net.Conn) {
	defer func() { _ = heartbeat.Close() }()
	buffer := make([]byte, silenceTicks)
	for {
		n, err := heartbeat.Read(buffer)
		if err != nil {
			return
		}
		c.hear(nodeID)
		_, _ = heartbeat.Write(buffer[:n]) // The next read fails too.
	}
}

// Supervise returns a listener whose connections close when the heartbeats of their node stop. The connections of l
// must come from Pool.Dial, and have a method NodeID that returns the ID of the dialer.
func (c *Callers) Supervise(l net.Listener) net.Listener {
	return netutil.WrapListener(l, func(raw net.Conn) net.Conn {
		return newConn(c.hear(raw.(nodeConn).NodeID()), raw, func() {})
	})
}

type nodeConn interface{ NodeID() string }

// hear notes that a node is alive, and returns its session.
func (c *Callers) hear(nodeID string) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := c.byID[nodeID]; known != nil {
		known.quietTicks = 0
		return known.session
	}
	session, end := context.WithCancel(c.tasks.Context())
	c.byID[nodeID] = &caller{session: session}
	c.tasks.Go(func() {
		defer end()
		for wakeup.Sleep(session, tick) {
			if c.countTick(nodeID) {
				return
			}
		}
	})
	return session
}

// countTick advances the time of a caller, and reports whether it has forgotten the caller. It waits longer than
// the caller does, which may have only just begun to connect its heartbeat.
func (c *Callers) countTick(nodeID string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	known := c.byID[nodeID]
	known.quietTicks++
	if known.quietTicks < silenceTicks+connectTicks {
		return false
	}
	delete(c.byID, nodeID)
	return true
}
