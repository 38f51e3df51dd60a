package node

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"slices"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/httpauth"
	"github.com/skshohagmiah/clusterkit/internal/transport/connlimit"
)

// maxApplicationConns limits the unauthenticated connections of one application server.
const maxApplicationConns = 2048

// Serve runs an application's HTTP server on l, with the node's TLS settings, a connection limit
// and request checks. ClusterKit.Serve documents the details.
func (n *Node) Serve(server *http.Server, l net.Listener) error {
	l = connlimit.NewListener(l, "application", maxApplicationConns, n.logger)
	l, err := n.ports.SecureApplication(l)
	if err != nil {
		return err
	}

	connContext := server.ConnContext
	server.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		ctx = ckhttp.ConnContext(ctx, conn)
		if connContext != nil {
			ctx = connContext(ctx, conn)
		}
		return certs.ConnContext(ctx, conn)
	}

	hosts := append([]string{server.Addr}, n.config.HTTPNames...)
	hosts = slices.AppendSeq(hosts, maps.Values(n.config.Services))
	handler := server.Handler
	if handler == nil {
		handler = http.DefaultServeMux //nolint:forbidigo // the application chose this mux by leaving Handler nil
	}
	handler = n.ports.HTTPAccess().AuthenticateCertificates(handler)
	server.Handler = guardApplication(httpauth.NewGuard(hosts...), handler)
	return server.Serve(l)
}

// Authenticate wraps an application's handler. ClusterKit.Authenticate documents the details.
func (n *Node) Authenticate(next http.Handler) http.Handler {
	return n.ports.HTTPAccess().Authenticate(next)
}

// guardApplication sets Request.TLS and rejects the requests that fail the guard's checks.
func guardApplication(guard *httpauth.Guard, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r = withTLSState(r)
		err := guard.Check(r, r.TLS != nil)
		switch {
		case errors.Is(err, httpauth.ErrUnknownHost):
			http.Error(w, err.Error()+": use an IP address or localhost, or add the name to Security.HTTPNames",
				http.StatusMisdirectedRequest)
		case err != nil:
			http.Error(w, err.Error(), http.StatusForbidden)
		default:
			next.ServeHTTP(w, r)
		}
	})
}
