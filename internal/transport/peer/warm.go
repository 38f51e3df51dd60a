package peer

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"time"
)

// A warm connection is opened and authenticated before it is needed.
//
// Suppose that the leader of 100 nodes crashes. Its successor needs a Raft stream and a lease stream to every node, and
// opening 200 connections takes more CPU time than the rest of the failover. So each voter opens them in advance. Their
// preamble has warmKind instead of a real kind. The receiver then waits for one more byte, which Dial writes when it
// uses the connection, and which is the kind of the stream.
//
// A warm connection only saves time. If it has broken, the stream fails like any other, and its user dials again.

const (
	// warmKind starts a warm connection. Its value is part of the wire format.
	warmKind Kind = 'S'
	// warmDialTimeout limits the opening of one warm connection.
	warmDialTimeout = time.Second
)

// warmUses lists the kinds of streams that have warm connections.
var warmUses = []Kind{Raft, Lease}

// WarmTarget is a node to keep warm connections for.
type WarmTarget struct {
	// Addr is the host:port of the node's cluster port.
	Addr string
	// Registration must change whenever earlier connections to the node may have broken, such as by a restart.
	Registration uint64
}

// KeepWarm closes the warm connections of all nodes except the targets, and opens those that the targets lack. The
// next Raft stream and the next Lease stream to each target then need no connection setup. It dials one node at a time,
// because nothing waits for it. It reports whether every target has its connections. Only one goroutine may call it.
func (p *Port) KeepWarm(ctx context.Context, targets []WarmTarget) (complete bool) {
	p.warm.closeAllExcept(targets)
	complete = true
	for _, target := range targets {
		for _, kind := range warmUses {
			if key := (warmKey{target.Addr, kind}); !p.warm.has(key) && !p.openWarm(ctx, key, target.Registration) {
				complete = false
				break
			}
		}
	}
	return complete
}

// openWarm opens one warm connection, and reports whether it succeeded. The user of a stream reports why a node
// is unreachable.
func (p *Port) openWarm(ctx context.Context, key warmKey, registration uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, warmDialTimeout)
	defer cancel()
	conn, err := p.Dial(ctx, warmKind, key.addr)
	if err != nil {
		return false
	}
	p.warm.put(key, warmConn{conn, registration})
	if p.ctx.Err() != nil {
		p.warm.closeAllExcept(nil) // Close may have run before put.
	}
	return true
}

// useWarm turns a warm connection into a stream of the given kind. It returns nil if there is none, or if it is
// known to be broken. The write does not block, because the connection has been idle.
func (p *Port) useWarm(kind Kind, addr string) net.Conn {
	conn := p.warm.take(warmKey{addr, kind})
	if conn == nil {
		return nil
	}
	if _, err := conn.Write([]byte{byte(kind)}); err != nil {
		_ = conn.Close()
		return nil
	}
	return conn
}

// awaitUse waits until the dialer uses an accepted warm connection, and returns the kind of the stream.
func (p *Port) awaitUse(s *stream) (Kind, error) {
	defer context.AfterFunc(p.ctx, func() { _ = s.Close() })()
	var kind [1]byte
	if _, err := io.ReadFull(s, kind[:]); err != nil {
		return 0, errors.Join(net.ErrClosed, err) // However an idle connection ends, the port has not refused it.
	}
	if !slices.Contains(warmUses, Kind(kind[0])) {
		return 0, errUnknownKind
	}
	return Kind(kind[0]), nil
}

// warmSet holds the warm connections that a port has dialed. The zero value is empty. It is safe for concurrent use.
type warmSet struct {
	mu    sync.Mutex
	byKey map[warmKey]warmConn
}

type warmKey struct {
	addr string
	kind Kind
}

type warmConn struct {
	conn         net.Conn
	registration uint64 // WarmTarget.Registration
}

func (s *warmSet) has(key warmKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byKey[key].conn != nil
}

func (s *warmSet) put(key warmKey, opened warmConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byKey == nil {
		s.byKey = make(map[warmKey]warmConn)
	}
	s.byKey[key] = opened
}

// take removes a warm connection and returns it, or nil if there is none.
func (s *warmSet) take(key warmKey) net.Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	conn := s.byKey[key].conn
	delete(s.byKey, key)
	return conn
}

// closeAllExcept closes and removes the warm connections that belong to none of the targets.
func (s *warmSet) closeAllExcept(targets []WarmTarget) {
	isTarget := make(map[WarmTarget]bool, len(targets))
	for _, target := range targets {
		isTarget[target] = true
	}
	var unwanted []net.Conn
	s.mu.Lock()
	for key, held := range s.byKey {
		if !isTarget[WarmTarget{key.addr, held.registration}] {
			unwanted = append(unwanted, held.conn)
			delete(s.byKey, key)
		}
	}
	s.mu.Unlock()
	for _, conn := range unwanted {
		_ = conn.Close()
	}
}
