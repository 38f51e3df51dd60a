//go:build postgres

package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"
)

// relay stands between a node and its server, as a sidecar does. It can break a client's connection without telling the
// server, and deliver the client's last request later. It loses all requests to cancel a statement.
type relay struct {
	t   *testing.T
	url string

	mu      sync.Mutex
	matches func(request []byte) bool // selects the request to hold, or is nil
	held    []byte
	holder  *relayedConn // of the held request
	conns   []*relayedConn
}

type relayedConn struct {
	client, server net.Conn
	replied        chan struct{} // signals each reply that ends with ReadyForQuery, and is closed at the end
}

// startRelay relays a port on loopback to a Unix socket. The options are for its URL.
func startRelay(t *testing.T, socket, options string) *relay {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	const url = "host=127.0.0.1 port=%d user=postgres dbname=kv sslmode=disable %s"
	r := &relay{t: t, url: fmt.Sprintf(url, listener.Addr().(*net.TCPAddr).Port, options)}
	var accepting, relaying sync.WaitGroup
	accepting.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("unix", socket)
			if err != nil {
				t.Error(err, client.Close())
				return
			}
			c := &relayedConn{client: client, server: server, replied: make(chan struct{}, 1)}
			r.mu.Lock()
			r.conns = append(r.conns, c)
			r.mu.Unlock()
			relaying.Go(func() { r.sendRequests(c) })
			relaying.Go(c.sendReplies)
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		accepting.Wait()
		for _, c := range r.conns {
			_, _ = c.client.Close(), c.server.Close()
		}
		relaying.Wait()
	})
	return r
}

func (r *relay) sendRequests(c *relayedConn) {
	const cancelRequest = "\x00\x00\x00\x10\x04\xd2\x16\x2e" // pgx sends it after an error.
	buffer := make([]byte, 1<<16)
	for {
		n, err := c.client.Read(buffer)
		// EOF says that the client has closed the connection, and not the relay.
		if errors.Is(err, io.EOF) || bytes.HasPrefix(buffer[:n], []byte(cancelRequest)) {
			_ = c.server.Close()
			return
		}
		if err != nil || r.hold(c, buffer[:n]) {
			return
		}
		_, _ = c.server.Write(buffer[:n]) // After an error, sendReplies closes the connection.
	}
}

// sendReplies continues without the client, so that the server notices nothing.
func (c *relayedConn) sendReplies() {
	const readyForQuery = "Z\x00\x00\x00\x05"
	defer close(c.replied)
	defer c.client.Close()
	buffer := make([]byte, 1<<16)
	for {
		n, err := c.server.Read(buffer)
		if err != nil {
			return
		}
		if _, err := c.client.Write(buffer[:n]); err != nil && bytes.Contains(buffer[:n], []byte(readyForQuery)) {
			select {
			case c.replied <- struct{}{}:
			default:
			}
		}
	}
}

func (r *relay) hold(c *relayedConn, request []byte) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	// Only these begin with a request that the server answers with ReadyForQuery: Parse, Bind and Query.
	if r.matches == nil || !strings.ContainsRune("PBQ", rune(request[0])) || !r.matches(request) {
		return false
	}
	r.matches, r.held, r.holder = nil, request, c
	_ = c.client.Close()
	return true
}

// holdFirst keeps the next request that matches, and breaks the connection of its client.
func (r *relay) holdFirst(matches func(request []byte) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.matches = matches
}

// stopHolding lets all further requests pass, and reports whether the relay holds one.
func (r *relay) stopHolding() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.matches = nil
	return r.holder != nil
}

// deliver sends the held request, and waits until the server has run it.
func (r *relay) deliver() {
	r.mu.Lock()
	c, request := r.holder, r.held
	r.holder = nil
	r.mu.Unlock()
	defer c.server.Close()
	if _, err := c.server.Write(request); err != nil {
		r.t.Error(err)
	}
	if bytes.Contains(request, []byte("FROM STDIN")) { // The server would wait for the rows.
		return
	}
	select {
	case <-c.replied:
	case <-time.After(time.Minute):
		r.t.Errorf("the server has not responded to %q", request)
	}
}

// breakClients ends all connections for their clients, but not for the server.
func (r *relay) breakClients() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.conns {
		_ = c.client.Close()
	}
}
