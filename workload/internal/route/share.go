package route

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
)

const (
	// maxAbandonedCalls limits the handlers that still run for one client after it has given up. A server limits them
	// for each connection, but the entry node's server no longer sees them.
	maxAbandonedCalls = 1000
	// modestUpgrades is how many upgraded connections a client may have even when the owner has few left.
	modestUpgrades = 4
)

var (
	errTooManyAbandoned = errors.New("the owner of the key is still running many calls that this client has given up")
	errTooManyUpgrades  = errors.New("the owner of the key has no connection left for another upgrade of this client")
)

// shares limits what each client of other nodes holds on this node. It is safe for concurrent use.
type shares struct {
	maxConns int // see Config.MaxConns

	mu        sync.Mutex
	abandoned map[string]int // by RemoteAddr, which identifies the client's connection
	upgrades  map[string]int // by the host in RemoteAddr
	upgraded  int            // the sum of upgrades
}

func newShares(maxConns int) *shares {
	return &shares{maxConns: maxConns, abandoned: make(map[string]int), upgrades: make(map[string]int)}
}

// admit returns an error if the client of a forwarded request has used up its share. Otherwise, call release after the
// request has ended.
func (s *shares) admit(r *http.Request) (release func(), err error) {
	if needsOwnConn(r) {
		return s.admitUpgrade(r.RemoteAddr)
	}
	if r.ProtoMajor < 2 {
		return func() {}, nil // The client can give up only by closing its connection.
	}
	client := r.RemoteAddr
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.abandoned[client] >= maxAbandonedCalls {
		return nil, errTooManyAbandoned
	}
	stop := context.AfterFunc(r.Context(), func() { s.countAbandoned(client, 1) })
	return func() {
		if !stop() {
			s.countAbandoned(client, -1)
		}
	}, nil
}

func (s *shares) countAbandoned(client string, delta int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	addCount(s.abandoned, client, delta)
}

func (s *shares) admitUpgrade(remoteAddr string) (release func(), err error) {
	client, _, err := net.SplitHostPort(remoteAddr)
	if err != nil {
		client = remoteAddr // Middleware has replaced it with the address from a proxy's header.
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !mayUpgrade(s.upgrades[client], s.upgraded, s.maxConns) {
		return nil, errTooManyUpgrades
	}
	s.upgraded++
	addCount(s.upgrades, client, 1)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.upgraded--
		addCount(s.upgrades, client, -1)
	}, nil
}

// mayUpgrade reports whether a client that has some upgraded connections gets another. Suppose that the node accepts
// 800 connections. Any client may use the first 600, because a load balancer looks like one client. The next 100 are
// for clients that have few, and the last 100 for requests without an upgrade.
func mayUpgrade(ofClient, ofAll, maxConns int) bool {
	return ofAll < maxConns/8*6 || (ofAll < maxConns/8*7 && ofClient < modestUpgrades)
}

func addCount(counts map[string]int, key string, delta int) {
	if counts[key] += delta; counts[key] == 0 {
		delete(counts, key)
	}
}
