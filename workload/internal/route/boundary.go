package route

import (
	"io"
	"net"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// The server on the cluster port trusts each request on a node's connection, but a client's bytes travel on that
// connection too. This file keeps the two apart on HTTP/1.1, where a request begins wherever the previous one has
// ended. HTTP/2 needs no such care, because it frames each request by itself.

// guardConnection wraps the handler of the cluster port. It lets a connection carry another request only after an
// ordinary exchange, in which the server has seen the end of the request before it sends the response.
//
// For example, a client asks for a WebSocket, and the handler responds with status 101. From then on, the entry node
// copies the client's bytes to the connection. If the handler now fails to take the connection over, the server must
// close it instead of reading on. The guard decides that before the handler runs, so nothing that the handler does or
// omits can keep the connection open.
//
// A body needs no guard. The sender marks its end, and a handler cannot enable full duplex on HTTP/1.1, so the server
// either reads the whole body or closes the connection.
func guardConnection(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if asksForUpgrade(r) || r.Method == http.MethodConnect {
			inflight.CloseAfterResponse(w)
		}
		next.ServeHTTP(w, r)
	})
}

// lingerTimeout is how long the other node may take to read a connection's last response. net/http allows as much.
const lingerTimeout = 500 * time.Millisecond

// lingerListener yields connections that close as soon as the other node has read their last response.
//
// After inflight.CloseAfterResponse, the server calls CloseWrite and then sleeps for 500 ms, so that a reset cannot
// discard the response. A client with 1,000 refused upgrades per second would thus hold 500 connections beyond its
// share.
func lingerListener(l net.Listener) net.Listener {
	return netutil.WrapListener(l, func(conn net.Conn) net.Conn { return lingerConn{conn} })
}

type lingerConn struct{ net.Conn }

// CloseWrite discards what arrives until the other node closes the connection, and then closes it too.
func (c lingerConn) CloseWrite() error {
	_ = c.SetReadDeadline(time.Now().Add(lingerTimeout)) // If this fails, so does the read.
	_, _ = io.Copy(io.Discard, c.Conn)
	return c.Close()
}

// NetConn returns the wrapped connection.
func (c lingerConn) NetConn() net.Conn { return c.Conn }
