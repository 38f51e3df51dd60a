package pool

import (
	"context"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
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

// Shared is a connection that carries the calls of many goroutines, or the attempt to make one.
type Shared struct {
	// NodeID is the node at the other end.
	NodeID string
	// Started is when the dial began.
	Started time.Time
	// dialed is closed when the dial has ended. Then either client or err is set.
	dialed chan struct{}
	client *rpc.Client
	err    error
}

// Dialed returns a channel that is closed when the dial has ended.
func (s *Shared) Dialed() <-chan struct{} { return s.dialed }

// Client returns the result of the dial. Both results are nil until it has ended.
func (s *Shared) Client() (*rpc.Client, error) {
	select {
	case <-s.dialed:
		return s.client, s.err
	default:
		return nil, nil
	}
}

// Share returns the shared connection to a node, and starts its dial if there is none. It does not block, so each
// caller decides how long it waits for the dial. The errors are those of Dial.
func (p *Pool) Share(nodeID string, key Key) (*Shared, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if target := p.current[nodeID]; target != nil && target.shared[key] != nil {
		return target.shared[key], nil
	}
	target, err := p.responsivePeer(nodeID)
	if err != nil {
		return nil, err
	}
	s := &Shared{NodeID: nodeID, Started: time.Now(), dialed: make(chan struct{})}
	session, connections := target.session, target.shared
	started := p.config.Tasks.Go(func() {
		p.runShared(session, target, s, key.Protocol)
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
func (p *Pool) AllShared(protocol string) (all []*Shared) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, target := range p.current {
		for key, s := range target.shared {
			if key.Protocol == protocol {
				all = append(all, s)
			}
		}
	}
	return all
}

func (p *Pool) runShared(session context.Context, target *peer, s *Shared, protocol string) {
	dialCtx, cancel := context.WithTimeout(session, dialTimeout)
	conn, err := p.dial(dialCtx, session, target, protocol)
	cancel()
	if err != nil {
		s.err = err
		close(s.dialed)
		wakeup.Sleep(session, RedialDelay)
		return
	}
	s.client = rpc.NewClient(conn)
	close(s.dialed)
	_ = s.client.Run(session) // The calls in flight return the error.
}
