package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
)

// identityCheck is one check that a node responds at its advertised HTTP address.
type identityCheck struct {
	// node is the process that the check is for.
	node Node
	// done is closed when the check has ended. err is then its result.
	done chan struct{}
	err  error
	// reached has the node's addresses that have accepted a connection since the check passed. A firewall may open
	// the API and hide the service. identityChecks.mu guards it.
	reached map[string]bool
}

// identityChecks holds the checks that are running, and those that have passed and are still valid. A check is valid
// until a connection to its node fails, or the routes describe the node differently. It is safe for concurrent use.
type identityChecks struct {
	mu     sync.Mutex
	byNode map[string]*identityCheck
}

// share returns the check of a node. If it is new, the caller must run it and call finish.
func (s *identityChecks) share(node *Node) (_ *identityCheck, isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if check := s.byNode[node.ID]; check != nil && check.node == *node {
		return check, false
	}
	check := &identityCheck{node: *node, done: make(chan struct{}), reached: make(map[string]bool)}
	s.byNode[node.ID] = check
	return check, true
}

// finish ends a check. It keeps none for a node that is down, because the routes would not tell when that node exits.
func (s *identityChecks) finish(check *identityCheck, err error) {
	if err == nil && check.node.Active {
		s.markReached(check, check.node.HTTP)
	} else {
		s.forget(func(other *identityCheck) bool { return other == check })
	}
	check.err = err
	close(check.done)
}

// markReached records a connection that has followed a successful check.
func (s *identityChecks) markReached(check *identityCheck, addr string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	check.reached[addr] = true
}

// works reports whether the node has a valid check, and has accepted a connection at addr.
func (s *identityChecks) works(node *Node, addr string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	check := s.byNode[node.ID]
	return check != nil && check.node == *node && check.reached[addr]
}

// forgetAddr drops the checks of the nodes that advertise addr.
func (s *identityChecks) forgetAddr(addr string) {
	s.forget(func(check *identityCheck) bool { return check.node.HTTP == addr || check.node.Addr == addr })
}

// review drops the checks of the nodes that have restarted, gone down, moved or left.
func (s *identityChecks) review(routes *Routes) {
	s.forget(func(check *identityCheck) bool {
		node := routes.Node(check.node.ID)
		return node == nil || *node != check.node
	})
}

func (s *identityChecks) forget(isInvalid func(*identityCheck) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.byNode, func(_ string, check *identityCheck) bool { return isInvalid(check) })
}

// verify waits for the check of a node, and starts one if there is none. The check outlasts ctx. If it ended with
// a dial that has lost to a tunnel, a slow node would never pass it.
func (c *Client) verify(ctx context.Context, routes *Routes, node *Node) (*identityCheck, error) {
	if !c.beginRequest() {
		return nil, ErrClosed
	}
	defer c.tasks.Done()
	check, isNew := c.checks.share(node)
	if isNew {
		c.tasks.Go(func() { c.checks.finish(check, c.askIdentity(routes, node)) })
	}
	select {
	case <-check.done:
		return check, check.err
	case <-ctx.Done():
		return nil, fmt.Errorf("%s: %w", node.HTTP, ctx.Err())
	}
}

// verifiesAddresses reports whether the client checks an advertised address before it uses it.
func (c *Client) verifiesAddresses(routes *Routes) bool {
	return c.opts.forwarding == ForwardAuto && routes.canForward
}

// askIdentity returns an error unless the node responds at its advertised HTTP address. It sends no token, because
// the address may belong to anything on the client's network.
func (c *Client) askIdentity(routes *Routes, node *Node) error {
	ctx, cancel := context.WithTimeout(c.ctx, verifyTimeout)
	defer cancel()
	query := url.Values{"cluster": {routes.ClusterID}, "node": {node.ID}}
	path := streams.IdentityPath + "?" + query.Encode()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.url(node.HTTP, path), nil)
	if err != nil {
		return err
	}
	req.Close = true
	resp, err := c.plain.Do(req)
	if urlErr, ok := errors.AsType[*url.Error](err); ok {
		return fmt.Errorf("%s: %w", node.HTTP, urlErr.Err)
	}
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	var body struct{ Match *bool }
	_ = json.NewDecoder(io.LimitReader(resp.Body, maxErrorBytes)).Decode(&body) // Another server may send anything.
	switch {
	case body.Match == nil:
		return fmt.Errorf("%s is not the API of %s: GET %s returned %d",
			node.HTTP, node.ID, streams.IdentityPath, resp.StatusCode)
	case !*body.Match:
		return fmt.Errorf("%s: %w", node.HTTP, errWrongNode)
	}
	c.reachedDirectly.Store(true)
	return nil
}

// observedConn is a direct connection that reports when a read or a write fails. That includes io.EOF, which is all
// that an idle connection shows of a crash.
type observedConn struct {
	net.Conn
	onFailure func()
}

type halfCloser interface{ CloseWrite() error }

// observe returns a connection that calls onFailure at each failure. It can be half-closed if conn can.
func observe(conn net.Conn, onFailure func()) net.Conn {
	observed := &observedConn{Conn: conn, onFailure: onFailure}
	if half, ok := conn.(halfCloser); ok {
		return struct {
			*observedConn
			halfCloser
		}{observed, half}
	}
	return observed
}

// NetConn returns the underlying connection.
func (o *observedConn) NetConn() net.Conn           { return o.Conn }
func (o *observedConn) Read(b []byte) (int, error)  { return o.report(o.Conn.Read(b)) }
func (o *observedConn) Write(b []byte) (int, error) { return o.report(o.Conn.Write(b)) }

func (o *observedConn) report(n int, err error) (int, error) {
	if err != nil && !errors.Is(err, net.ErrClosed) {
		o.onFailure()
	}
	return n, err
}
