package access

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// Client is an authenticated client of a node. It is safe for concurrent use.
//
// A nil *Client stands for the node's own process or another node. It has every permission and no limits.
type Client struct {
	identity Identity
	role     *Role
	own      budget
	total    *budget
}

// Identity returns the client's identity, or the zero Identity for a nil Client.
func (c *Client) Identity() Identity {
	if c == nil {
		return Identity{}
	}
	return c.identity
}

// Grants returns what the client may read and write. The caller must not modify the result.
func (c *Client) Grants() []Grant {
	if c == nil {
		return []Grant{{Table: Any, Write: true}}
	}
	return c.role.Grants
}

// CanRead reports whether the client may read the key name, and therefore every key that starts with name.
// With the table Any and an empty name, it reports whether the client may read everything.
func (c *Client) CanRead(table, name string) bool {
	return c == nil || slices.ContainsFunc(c.role.Grants, func(g Grant) bool {
		return g.CoversTable(table) && strings.HasPrefix(name, g.Prefix)
	})
}

// CanWrite is like CanRead for writing. No role may write an internal table.
func (c *Client) CanWrite(table, name string) bool {
	return c == nil || slices.ContainsFunc(c.role.Grants, func(g Grant) bool {
		return g.Write && isApplicationTable(table) && g.CoversTable(table) && strings.HasPrefix(name, g.Prefix)
	})
}

// CanOpen reports whether the client may open a client stream with the protocol.
func (c *Client) CanOpen(protocol string) bool {
	if protocol == TableProtocol {
		return len(c.Grants()) > 0
	}
	return c == nil || slices.Contains(c.role.Streams, Any) || slices.Contains(c.role.Streams, protocol)
}

// CanOperate reports whether the client may change the cluster.
func (c *Client) CanOperate() bool { return c == nil || c.role.Operate }

// Denial returns the message for an action that the client may not perform. The message repeats only what the
// client has sent, so it reveals nothing about the data.
func (c *Client) Denial(action string) string {
	return fmt.Sprintf("the role %q may not %s: use other credentials, or extend the role in Security.Roles",
		c.identity.Role, action)
}

// Connect counts a connection of the client. The caller must call release when the connection closes. Further
// calls of release do nothing. The error is ErrTooManyConnections.
func (c *Client) Connect() (release func(), _ error) {
	if err := c.Reserve(Connections, 1); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrTooManyConnections, err)
	}
	return sync.OnceFunc(func() { c.Release(Connections, 1) }), nil
}

type contextKey struct{}

// NewContext returns a context for work on behalf of a client.
func NewContext(ctx context.Context, c *Client) context.Context {
	return context.WithValue(ctx, contextKey{}, c)
}

// FromContext returns the client that NewContext has stored, or nil.
func FromContext(ctx context.Context) *Client {
	c, _ := ctx.Value(contextKey{}).(*Client)
	return c
}

// WrapConn returns a connection for which OfConn returns c. Closing it calls release, the result of Connect.
func (c *Client) WrapConn(conn net.Conn, release func()) net.Conn {
	return &clientConn{Conn: conn, client: c, release: release}
}

// OfConn returns the client that WrapConn has attached to conn or to a connection that conn wraps, or nil.
func OfConn(conn net.Conn) *Client {
	if c, ok := netutil.Find[*clientConn](conn); ok {
		return c.client
	}
	return nil
}

type clientConn struct {
	net.Conn
	client  *Client
	release func()
}

// NetConn returns the wrapped connection.
func (c *clientConn) NetConn() net.Conn { return c.Conn }

func (c *clientConn) Close() error {
	c.release()
	return c.Conn.Close()
}
