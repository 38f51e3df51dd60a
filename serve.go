package clusterkit

import (
	"net"
	"net/http"
)

// Serve runs the application's own HTTP server on l, with the protections of the node's API:
//
//   - With Security.TLS, the listener uses the node's certificate and reloads it when the files
//     change. TLS.HTTP decides whether clients must use TLS and present a certificate.
//     Request.TLS is set for requests that arrive over TLS.
//   - At most 2,048 connections without a client certificate stay open, or fewer if the process
//     has a low file limit. A new connection evicts the one that has been idle longest.
//   - A cross-origin browser request that could change state gets status 403.
//   - A plain HTTP request for an unknown host name gets status 421, which prevents DNS rebinding.
//     Known hosts are IP addresses, names without a dot, this machine's name, and the hosts in
//     server.Addr, Security.HTTPNames and Options.Services.
//   - A request with a client certificate passes through [ClusterKit.Authenticate], so tables
//     and [CheckAccess] apply the certificate's role.
//
// Serve does not check Security.AuthToken and sets no timeouts. It wraps server.Handler and
// server.ConnContext, so call it only once for each server. You may call it before Start.
//
// Serve blocks and closes l before it returns. Stopping the node does not stop the server.
// The error is http.ErrServerClosed after server.Shutdown or server.Close. Any other error
// reports unusable certificate files or a failed listener.
func (c *ClusterKit) Serve(server *http.Server, l net.Listener) error {
	return c.node.Serve(server, l)
}
