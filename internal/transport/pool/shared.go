package pool

import (
	"context"
	"net"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// RedialDelay is how long callers share the error of a failed dial. When a node dies, all its callers retry
// together, and the other nodes need the CPU for the failover.
const RedialDelay = 50 * time.Millisecond

// Key selects one of the shared connections to a node.
type Key struct {
	Protocol string
	// ForClients selects a second connection. A server limits the requests of each connection, so a node keeps
	// those of its clients apart from its own.
	ForClients bool
}

// Client makes calls over a shared connection. Tables and caches use an rpc.Client. The pool does not name that type,
// so a program without them does not link it.
type Client interface {
	// Run serves the connection until it fails or ctx is done.
	Run(ctx context.Context) error
}

// Shared is a connection that carries the calls of many goroutines, or the attempt to make one.
type Shared[C Client] struct {
	// NodeID is the node at the other end.
	NodeID string
	// Started is when the dial began.
	Started time.Time
	// dialed is closed when the dial has ended. Then either client or err is set.
	dialed chan struct{}
	client C
	err    error
}

// Dialed returns a channel that is closed when the dial has ended.
func (s *Shared[C]) Dialed() <-chan struct{} { return s.dialed }

// Client returns the result of the dial. Both results are nil until it has ended.
func (s *Shared[C]) Client() (client C, err error) {
	select {
	case <-s.dialed:
		return s.client, s.err
	default:
		return client, nil
	}
}

// Share returns the shared connection to a node, and starts its dial if there is none. It does not block, so each
// caller decides how long it waits for the dial. The errors are those of Dial.
// All callers with the same protocol must use the same type of client.
func Share[C Client](p *Pool, nodeID string, key Key, newClient func(net.Conn) C) (*Shared[C], error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if target := p.current[nodeID]; target != nil && target.shared[key] != nil {
		return target.shared[key].(*Shared[C]), nil
	}
	target, err := p.responsivePeer(nodeID)
	if err != nil {
		return nil, err
	}
	s := &Shared[C]{NodeID: nodeID, Started: time.Now(), dialed: make(chan struct{})}
	session, connections := target.session, target.shared
	started := p.config.Tasks.Go(func() {
		s.run(session, p, target, key.Protocol, newClient)
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(connections, key)
	})
	if !started {
		return nil, p.config.Tasks.Err()
	}
	connections[key] = s
	return s, nil
}

// AllShared returns the shared connections with a protocol to the active nodes, in no particular order.
func AllShared[C Client](p *Pool, protocol string) (all []*Shared[C]) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, target := range p.current {
		for key, s := range target.shared {
			if key.Protocol == protocol {
				all = append(all, s.(*Shared[C]))
			}
		}
	}
	return all
}

func (s *Shared[C]) run(session context.Context, p *Pool, target *peer, protocol string, newClient func(net.Conn) C) {
	dialCtx, cancel := context.WithTimeout(session, dialTimeout)
	conn, err := p.dial(dialCtx, session, target, protocol)
	cancel()
	if err != nil {
		s.err = err
		close(s.dialed)
		wakeup.Sleep(session, RedialDelay)
		return
	}
	s.client = newClient(conn)
	close(s.dialed)
	_ = s.client.Run(session) // The calls in flight return the error.
}
