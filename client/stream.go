package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"

	"github.com/skshohagmiah/clusterkit/internal/bearer"
	"github.com/skshohagmiah/clusterkit/internal/local"
	"github.com/skshohagmiah/clusterkit/internal/streams"
)

// ErrDenied means that a node does not speak with this program. The text says what it
// has to show.
var ErrDenied = errors.New("client: the node takes no streams from this program")

// DialStream opens a stream to a node whose program has called ListenClients with the same
// protocol, at the node's HTTP address, and returns when its Accept has. The client's
// token or certificate opens it; on the node's machine the account that the node has
// needs neither.
//
// Errors: ErrDenied, ErrNoMap, ErrClosed; all others are worth another try.
func (c *Client) DialStream(ctx context.Context, nodeID, protocol string) (net.Conn, error) {
	if !c.begin() {
		return nil, ErrClosed
	}
	defer c.tasks.Done()
	m, err := c.Ready(ctx)
	if err != nil {
		return nil, err
	}
	n := m.Node(nodeID)
	if n == nil {
		return nil, fmt.Errorf("client: there is no node %q", nodeID)
	}
	ctx, cancel := context.WithTimeout(ctx, streams.Within)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	conn, err := c.upgrade(ctx, n.HTTP)
	if err != nil {
		return nil, fmt.Errorf("client: stream of %q to %s: %w", protocol, nodeID, err)
	}
	s, err := streams.Greet(ctx, conn, protocol, "", nodeID)
	if err != nil {
		return nil, fmt.Errorf("client: stream of %q to %s: %w", protocol, nodeID, err)
	}
	return s, nil
}

// upgrade asks a node for a stream.
func (c *Client) upgrade(ctx context.Context, addr string) (net.Conn, error) {
	var conn net.Conn
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(i httptrace.GotConnInfo) { conn = i.Conn },
	})
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url(addr, streams.Path), nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", streams.Upgrade)
	resp, err := c.send(req)
	if errors.Is(err, bearer.ErrClear) {
		return nil, fmt.Errorf("%w: %w", ErrDenied, err)
	} else if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden {
		if again := c.asOwner(req); again != nil {
			_ = resp.Body.Close()
			resp = again
		}
	}
	if body, ok := resp.Body.(io.ReadWriteCloser); ok && resp.StatusCode == http.StatusSwitchingProtocols {
		return &stream{conn, body}, nil
	}
	defer func() { _ = resp.Body.Close() }()
	var answer struct{ Error struct{ Message string } }
	_ = json.NewDecoder(io.LimitReader(resp.Body, 4<<10)).Decode(&answer) // then the status has to do
	err = fmt.Errorf("%s: %s", resp.Status, answer.Error.Message)
	if resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden {
		err = fmt.Errorf("%w: %w", ErrDenied, err)
	}
	return nil, err
}

// stream is a connection that HTTP was spoken on.
type stream struct {
	net.Conn
	body io.ReadWriteCloser // has what was read too early
}

// NetConn returns the connection below.
func (s *stream) NetConn() net.Conn           { return s.Conn }
func (s *stream) Read(b []byte) (int, error)  { return s.body.Read(b) }
func (s *stream) Write(b []byte) (int, error) { return s.body.Write(b) }
func (s *stream) Close() error                { return s.body.Close() }

// asOwner asks again, and proves that this program may read the node's DataDir. nil: it
// may not.
func (c *Client) asOwner(req *http.Request) *http.Response {
	transport := local.AsOwner(c.http.Transport.(*http.Transport))
	defer transport.CloseIdleConnections()
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil // the first answer says what to do
	}
	return resp
}
