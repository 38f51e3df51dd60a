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

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
)

// maxErrorBytes limits how much of an error response the client reads.
const maxErrorBytes = 4 << 10

// ErrDenied means that a node rejected the client's credentials, or that the client's role lacks a permission.
// The message names what the node requires. It is the same value as clusterkit.ErrDenied.
var ErrDenied = access.ErrDenied

// ErrTooManyConnections means that a node refused a stream because the client, or all clients together, have
// reached their limit of connections; see clusterkit.ClientLimits. A later attempt may succeed.
var ErrTooManyConnections = access.ErrTooManyConnections

// DialStream opens a stream to a node that has called ListenClients with the same protocol.
// It connects to the node's HTTP API, directly or through a seed, and returns when the node has accepted the stream.
// ctx applies only to the dial. The caller must close the stream; Client.Close leaves it open.
//
// The client authenticates with its token or its certificate. Only a client that has neither authenticates
// as the node's OS user, which works on the node's machine.
//
// ErrDenied, ErrIncompatible, ErrClusterChanged and ErrClosed are permanent. For ErrNoRoutes, see Ready. All other
// errors are temporary.
func (c *Client) DialStream(ctx context.Context, nodeID, protocol string) (net.Conn, error) {
	if !c.beginRequest() {
		return nil, ErrClosed
	}
	defer c.tasks.Done()
	routes, err := c.Ready(ctx)
	if err != nil {
		return nil, err
	}
	node := routes.Node(nodeID)
	if node == nil {
		return nil, fmt.Errorf("client: there is no node %q", nodeID)
	}
	ctx, cancel := c.dialScope(ctx)
	defer cancel()
	direct := func(ctx context.Context) (net.Conn, error) {
		return c.upgrade(ctx, c.plain, c.url(node.HTTP, streams.Path), streams.Upgrade, routes.ClusterID)
	}
	forwarded := func(ctx context.Context) (net.Conn, error) {
		return c.upgradeInTunnel(ctx, routes, node, streams.Path, streams.Upgrade)
	}
	conn, err := c.connect(ctx, routes, node, node.HTTP, direct, forwarded)
	if err != nil {
		if errors.Is(err, errWrongNode) {
			c.Refresh() // The cluster may have been redeployed.
		}
		return nil, fmt.Errorf("client: dial stream %q to %s: %w", protocol, nodeID, err)
	}
	stream, err := streams.Open(ctx, conn, protocol, "", nodeID)
	if err != nil {
		c.checks.forgetAddr(node.HTTP) // Another node of the cluster may have the address now.
		return nil, fmt.Errorf("client: dial stream %q to %s: %w", protocol, nodeID, err)
	}
	return stream, nil
}

// upgrade performs the HTTP Upgrade handshake at the URL of an endpoint, and returns the connection.
func (c *Client) upgrade(ctx context.Context, api apiClient, endpoint, protocol, clusterID string) (net.Conn, error) {
	var conn net.Conn
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(i httptrace.GotConnInfo) { conn = i.Conn },
	})
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, endpoint, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", protocol)
	req.Header.Set(streams.ClusterHeader, clusterID)
	resp, err := c.send(api, req)
	if errors.Is(err, clientauth.ErrPlaintext) {
		return nil, deniedError(err)
	}
	if err != nil {
		return nil, err
	}
	isRejected := resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden
	if isRejected && !c.hasCredentials() {
		if retried := retryAsLocalUser(api, req); retried != nil {
			_ = resp.Body.Close()
			resp = retried
		}
	}
	if body, ok := resp.Body.(io.ReadWriteCloser); ok && resp.StatusCode == http.StatusSwitchingProtocols {
		return &upgradedConn{conn, body}, nil
	}
	defer func() { _ = resp.Body.Close() }()
	return nil, upgradeError(resp)
}

// upgradeError returns the error for a response that has refused an upgrade.
func upgradeError(resp *http.Response) error {
	var body struct {
		Error struct{ Code, Message string }
	}
	_ = json.NewDecoder(io.LimitReader(resp.Body, maxErrorBytes)).Decode(&body) // A proxy sends other formats.
	err := fmt.Errorf("%s: %s", resp.Status, body.Error.Message)
	switch {
	case resp.StatusCode == http.StatusUnauthorized, resp.StatusCode == http.StatusForbidden:
		return deniedError(err)
	case resp.StatusCode == http.StatusTooManyRequests:
		return &permanentError{fmt.Errorf("%w: %w", ErrTooManyConnections, err)} // Forwarding would not help.
	case body.Error.Code == "wrong_cluster":
		return fmt.Errorf("%w: %w", errWrongNode, err)
	case resp.StatusCode == http.StatusBadRequest, resp.StatusCode == http.StatusNotFound:
		return &permanentError{err} // The node is too old, or a proxy has dropped the Upgrade header.
	}
	return err
}

// deniedError returns a permanent ErrDenied with a cause.
func deniedError(cause error) error { return &permanentError{fmt.Errorf("%w: %w", ErrDenied, cause)} }

// upgradedConn is a connection after an HTTP upgrade. It reads through the response body, which may
// have buffered the first bytes of the stream.
type upgradedConn struct {
	net.Conn
	body io.ReadWriteCloser
}

// NetConn returns the underlying connection.
func (u *upgradedConn) NetConn() net.Conn           { return u.Conn }
func (u *upgradedConn) Read(b []byte) (int, error)  { return u.body.Read(b) }
func (u *upgradedConn) Write(b []byte) (int, error) { return u.body.Write(b) }
func (u *upgradedConn) Close() error                { return u.body.Close() }

// hasCredentials reports whether the application has given the client a token or a certificate.
func (c *Client) hasCredentials() bool {
	config := c.opts.tls
	hasCertificate := config != nil && (len(config.Certificates) > 0 || config.GetClientCertificate != nil)
	return c.opts.token != "" || hasCertificate
}

// retryAsLocalUser repeats a rejected request with proof that this process can read the node's DataDir.
// It returns nil if that fails.
func retryAsLocalUser(api apiClient, req *http.Request) *http.Response {
	transport := clientauth.NewLocalTransport(api.Transport.(*http.Transport))
	defer transport.CloseIdleConnections()
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil // The caller reports the original response, which explains the fix.
	}
	return resp
}
