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

// A spare is a connection that is opened and authenticated before it is needed.
//
// Suppose that the leader of 100 nodes crashes. Its successor needs a Raft stream and a lease stream to every node, and
// opening 200 connections takes more CPU time than the rest of the failover. So each voter opens them in advance. A
// spare's preamble has spareKind instead of a real kind. The receiver then waits for one more byte, which Dial writes
// when it uses the spare, and which is the kind of the stream.
//
// A spare only saves time. If it has broken, the stream fails like any other, and its user dials again.

const (
	// spareKind starts a spare. Its value is part of the wire format.
	spareKind Kind = 'S'
	// spareDialTimeout limits the opening of one spare.
	spareDialTimeout = time.Second
)

// spareUses lists the kinds of streams that have spares.
var spareUses = []Kind{Raft, Lease}

// SpareTarget is a node to keep spares for.
type SpareTarget struct {
	// Addr is the host:port of the node's cluster port.
	Addr string
	// Registration must change whenever earlier connections to the node may have broken, such as by a restart.
	Registration uint64
}

// KeepSpares closes the spares of all nodes except the targets, and opens those that the targets lack. The next Raft
// stream and the next Lease stream to each target then need no connection setup. It dials one node at a time, because
// nothing waits for it. It reports whether every target has its spares. Only one goroutine may call it.
func (p *Port) KeepSpares(ctx context.Context, targets []SpareTarget) (complete bool) {
	p.spares.closeAllExcept(targets)
	complete = true
	for _, target := range targets {
		for _, kind := range spareUses {
			if key := (spareKey{target.Addr, kind}); !p.spares.has(key) && !p.openSpare(ctx, key, target.Registration) {
				complete = false
				break
			}
		}
	}
	return complete
}

// openSpare opens one spare, and reports whether it succeeded. The user of a stream reports why a node is unreachable.
func (p *Port) openSpare(ctx context.Context, key spareKey, registration uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, spareDialTimeout)
	defer cancel()
	conn, err := p.Dial(ctx, spareKind, key.addr)
	if err != nil {
		return false
	}
	p.spares.put(key, spare{conn, registration})
	if p.ctx.Err() != nil {
		p.spares.closeAllExcept(nil) // Close may have run before put.
	}
	return true
}

// useSpare turns a spare into a stream of the given kind. It returns nil if there is none, or if it is known to be
// broken. The write does not block, because the connection has been idle.
func (p *Port) useSpare(kind Kind, addr string) net.Conn {
	conn := p.spares.take(spareKey{addr, kind})
	if conn == nil {
		return nil
	}
	if _, err := conn.Write([]byte{byte(kind)}); err != nil {
		_ = conn.Close()
		return nil
	}
	return conn
}

// awaitUse waits until the dialer uses an accepted spare, and returns the kind of the stream.
func (p *Port) awaitUse(s *stream) (Kind, error) {
	defer context.AfterFunc(p.ctx, func() { _ = s.Close() })()
	var kind [1]byte
	if _, err := io.ReadFull(s, kind[:]); err != nil {
		return 0, errors.Join(net.ErrClosed, err) // However an idle connection ends, the port has not refused it.
	}
	if !slices.Contains(spareUses, Kind(kind[0])) {
		return 0, errUnknownKind
	}
	return Kind(kind[0]), nil
}

// spareSet holds the spares that a port has dialed. The zero value is empty. It is safe for concurrent use.
type spareSet struct {
	mu    sync.Mutex
	byKey map[spareKey]spare
}

type spareKey struct {
	addr string
	kind Kind
}

type spare struct {
	conn         net.Conn
	registration uint64 // SpareTarget.Registration
}

func (s *spareSet) has(key spareKey) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byKey[key].conn != nil
}

func (s *spareSet) put(key spareKey, opened spare) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byKey == nil {
		s.byKey = make(map[spareKey]spare)
	}
	s.byKey[key] = opened
}

// take removes a spare and returns its connection, or nil if there is none.
func (s *spareSet) take(key spareKey) net.Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	conn := s.byKey[key].conn
	delete(s.byKey, key)
	return conn
}

// closeAllExcept closes and removes the spares that belong to none of the targets.
func (s *spareSet) closeAllExcept(targets []SpareTarget) {
	isTarget := make(map[SpareTarget]bool, len(targets))
	for _, target := range targets {
		isTarget[target] = true
	}
	var unwanted []net.Conn
	s.mu.Lock()
	for key, held := range s.byKey {
		if !isTarget[SpareTarget{key.addr, held.registration}] {
			unwanted = append(unwanted, held.conn)
			delete(s.byKey, key)
		}
	}
	s.mu.Unlock()
	for _, conn := range unwanted {
		_ = conn.Close()
	}
}
