package route

import (
	"context"
	"net"
	"net/http"
	"sync"
	"time"
)

// The connections between two nodes carry the requests of unrelated clients. This file and share.go keep one client
// from using up what the others need:
//
//	resource                          who could use it up       what prevents that
//	the window of an HTTP/2 conn      unread bodies             it is the sum of the windows of the streams
//	the handlers of an HTTP/2 conn    calls that were given up  no limit for a connection, but one for each client
//	the connections of the owner      slow requests, streams    beyond a few, they share HTTP/2 connections
//	                                  idle WebSockets           they get only a part, and each client a part of that
const (
	// streamsPerConn limits the requests on one HTTP/2 connection. The sender enforces it, because Go's server applies
	// its own limit to the running handlers, including those whose client has given up.
	streamsPerConn = 100
	// serverStreamsPerConn is high enough that the server never delays a handler.
	serverStreamsPerConn = 1 << 24
	// requestWindowBytes and responseWindowBytes limit how much of a body a node buffers for a slow reader.
	requestWindowBytes  = 128 << 10
	responseWindowBytes = 512 << 10

	// maxHTTP1Conns limits the HTTP/1.1 connections to one node, apart from upgrades. They take less CPU time for each
	// request than HTTP/2 does.
	maxHTTP1Conns = 256
	// http1ConnsDivisor gives the part of Config.MaxConns that one node may use for those, if that is less.
	http1ConnsDivisor = 32
	// idleTimeout is how long an unused connection stays open.
	idleTimeout = 30 * time.Second
)

// serverHTTP2Config returns the settings of the server on the cluster port.
func serverHTTP2Config() *http.HTTP2Config {
	return &http.HTTP2Config{
		MaxConcurrentStreams:          serverStreamsPerConn,
		MaxReceiveBufferPerStream:     requestWindowBytes,
		MaxReceiveBufferPerConnection: streamsPerConn * requestWindowBytes,
	}
}

// transports chooses the connection for each request to one node. It is safe for concurrent use.
type transports struct {
	dial func(context.Context) (net.Conn, error)

	mu       sync.Mutex
	stops    *transport   // for passStopOn
	upgrades *transport   // for requests that may take over their connection
	http1    *transport   // for other HTTP/1 requests
	http2    []*transport // Each keeps one connection.
}

// transport is an http.Transport that counts its requests.
type transport struct {
	*http.Transport
	set      *transports
	inFlight int // guarded by set.mu
}

// newTransports returns the transports for a node that accepts maxConns connections.
func newTransports(maxConns int, dial func(context.Context) (net.Conn, error)) *transports {
	t := &transports{dial: dial}
	t.stops, t.upgrades, t.http1 = t.newTransport(), t.newTransport(), t.newTransport()
	t.stops.Protocols.SetUnencryptedHTTP2(true)
	t.stops.MaxConnsPerHost = 1 // A stop ends all polls together, and each would otherwise dial.
	t.upgrades.Protocols.SetHTTP1(true)
	t.http1.Protocols.SetHTTP1(true)
	t.http1.MaxIdleConnsPerHost = max(1, min(maxHTTP1Conns, maxConns/http1ConnsDivisor))
	return t
}

func (t *transports) newTransport() *transport {
	return &transport{set: t, Transport: &http.Transport{
		DialContext:           t.dialWatched,
		Protocols:             new(http.Protocols),
		DisableCompression:    true,
		ExpectContinueTimeout: continueTimeout,
		IdleConnTimeout:       idleTimeout,
		HTTP2: &http.HTTP2Config{
			MaxReceiveBufferPerStream:     responseWindowBytes,
			MaxReceiveBufferPerConnection: streamsPerConn * responseWindowBytes,
		},
	}}
}

func (t *transports) dialWatched(ctx context.Context, _, _ string) (net.Conn, error) {
	conn, err := t.dial(ctx)
	if err != nil {
		return nil, err
	}
	return &watchedConn{Conn: conn, closed: make(chan struct{})}, nil
}

// watchedConn is a connection that reports when it is closed; see requestBody.
type watchedConn struct {
	net.Conn
	once   sync.Once
	closed chan struct{}
}

// Close implements net.Conn.
func (c *watchedConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// acquire returns the transport for a client's request. Call its release method when the response has ended.
func (t *transports) acquire(r *http.Request) *transport {
	t.mu.Lock()
	defer t.mu.Unlock()
	chosen := t.choose(r)
	chosen.inFlight++
	return chosen
}

func (t *transports) choose(r *http.Request) *transport {
	switch {
	case needsOwnConn(r):
		return t.upgrades
	case r.ProtoMajor < 2 && t.http1.inFlight < t.http1.MaxIdleConnsPerHost:
		return t.http1
	}
	for _, shared := range t.http2 {
		if shared.inFlight < streamsPerConn {
			return shared
		}
	}
	added := t.newTransport()
	added.Protocols.SetUnencryptedHTTP2(true) // The cluster port provides TLS.
	t.http2 = append(t.http2, added)
	return added
}

func (t *transport) release() {
	t.set.mu.Lock()
	defer t.set.mu.Unlock()
	t.inFlight--
}

// needsOwnConn reports whether the handler of a request may take over the connection.
func needsOwnConn(r *http.Request) bool {
	return asksForUpgrade(r) || r.Method == http.MethodConnect
}
