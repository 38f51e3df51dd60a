package pool

import (
	"context"
	"net"
)

// Session is one period in which a process of another node is responsive or leaving. Its connections end with it.
type Session struct {
	ctx    context.Context
	pool   *Pool
	target *peer
}

// Session returns the current session of an active node. It does not block. The errors are those of Dial.
func (p *Pool) Session(nodeID string) (Session, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	target, err := p.responsivePeer(nodeID)
	if err != nil {
		return Session{}, err
	}
	return Session{ctx: target.session, pool: p, target: target}, nil
}

// IsCurrent reports whether new calls may use the connections of the session. It takes no lock.
func (s Session) IsCurrent() bool { return s.ctx.Err() == nil && !s.target.retired.Load() }

// Dial is like Pool.Dial, for the process of the session. It has a timeout of its own.
func (s Session) Dial(protocol string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.ctx, dialTimeout)
	defer cancel()
	return s.pool.dial(ctx, s.ctx, s.target, protocol)
}

// Go runs a task of the pool, whose context ends with the session. It fails if the pool is closed.
func (s Session) Go(task func(context.Context)) error {
	if !s.pool.config.Tasks.Go(func() { task(s.ctx) }) {
		return s.pool.config.Tasks.Err()
	}
	return nil
}
