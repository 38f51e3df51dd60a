package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/httpauth"
	"github.com/skshohagmiah/clusterkit/internal/node/listen"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/connlimit"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// Handler returns the HTTP API, which the application can also mount in its own server.
// The handler works before Start and after Stop.
func (n *Node) Handler() http.Handler { return n.handler }

// serveHTTP listens on HTTPAddr and serves the API in a task. If HTTPAddr is not an address of
// this machine yet, the task keeps trying to listen.
func (n *Node) serveHTTP() error {
	addr := n.httpAddr
	boundAddr := addr
	network := n.ports.HTTPNetwork()
	listener, err := network.Listen(addr)
	switch {
	case err == nil:
		boundAddr = listener.Addr().String()
	case listen.IsAwaitingAddress(err):
		n.logger.Warn("HTTPAddr is not an address of this machine yet, retrying: behind NAT, set Bind.HTTPAddr",
			"http_addr", addr, "error", err)
	default:
		return fmt.Errorf("clusterkit: listen on HTTPAddr %s: %w (is another process using it? choose another "+
			"HTTPAddr)", addr, err)
	}
	n.ports.LogHTTPExposure()
	n.httpAddr = n.ports.AdvertisedHTTPAddr(boundAddr)

	server := ckhttp.NewServer(http.HandlerFunc(n.dispatchHTTP), n.logger)
	server.RegisterOnShutdown(n.handler.Close)
	n.workloads.mount.server = server
	connContext := server.ConnContext
	server.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return certs.ConnContext(connContext(ctx, conn), conn)
	}
	n.startTask("forwarded http", func(context.Context) error {
		secured := n.ports.SecureHTTP(ckhttp.Listener(n.Connections.tunnels, n.logger))
		_ = server.Serve(secured) // Only the task below ends it, by closing the server.
		return nil
	})
	n.startTask("http", func(ctx context.Context) error {
		defer func() { _ = server.Close() }() // Close open connections if the listener fails.
		for failures := 1; listener == nil; failures++ {
			if !backOff(ctx, failures) {
				return nil
			}
			listener, err = network.Listen(addr)
			if err != nil && !listen.IsAwaitingAddress(err) {
				return fmt.Errorf("clusterkit: listen on HTTPAddr %s: %w", addr, err)
			}
		}
		defer n.Connections.clientStreams.Close()
		stop := context.AfterFunc(ctx, func() { _ = server.Close() })
		defer stop()
		secured := n.ports.SecureHTTP(ckhttp.Listener(listener, n.logger))
		if err := server.Serve(secured); !errors.Is(err, http.ErrServerClosed) {
			return fmt.Errorf("clusterkit: serve HTTPAddr %s: %w", n.httpAddr, err)
		}
		<-ctx.Done() // A stopping node closes the listener first, and waits for the requests in flight.
		return nil
	})
	return nil
}

// dispatchHTTP passes a request at HTTPAddr to the API or to the mounted handler.
func (n *Node) dispatchHTTP(w http.ResponseWriter, r *http.Request) {
	if mounted := n.workloads.mount.handler.Load(); mounted != nil && !n.handler.Serves(r) {
		n.handler.ServeApplication(w, r, *mounted)
		return
	}
	n.handler.ServeHTTP(w, withTLSState(r))
}

// Mount serves an application's handler at HTTPAddr. ClusterKit.Mount documents the details.
func (n *Node) Mount(application http.Handler, grace inflight.Grace) error {
	handler := n.workloads.mount.admit(&n.workloads.requests, grace, application)
	handler = n.ports.HTTPAccess().AuthenticateCertificates(handler)
	handler = n.guardApplication(n.config.HostNames(), false, handler)
	if !n.workloads.mount.handler.CompareAndSwap(nil, &handler) {
		return fmt.Errorf("%w: a handler is already mounted: combine the handlers with an http.ServeMux",
			topology.ErrConflict)
	}
	return nil
}

// withTLSState sets Request.TLS. The HTTP server leaves that field nil because the listener wraps its TLS connections.
func withTLSState(r *http.Request) *http.Request {
	if state := certs.ConnectionState(r); state != nil {
		r = r.WithContext(r.Context()) // Copy r, because a handler must not modify the server's request.
		r.TLS = state
	}
	return r
}

// IsNodeRequest reports whether a request may come from a node of the cluster.
// With TLS configured, the request must carry a node certificate.
func (n *Node) IsNodeRequest(r *http.Request) bool {
	store := n.ports.Certs()
	return n.config.TLS == nil || (store != nil && store.RequestHasRole(r, certs.Node))
}

// warnIfInsecure logs the addresses that Security.Insecure leaves unprotected.
func (n *Node) warnIfInsecure() {
	if unprotected := n.config.SecurityRisks(); unprotected != nil {
		n.logger.Warn("Security.Insecure is set: any client that can reach this node controls the cluster",
			"open", strings.Join(unprotected, "; "))
	}
}

// maxApplicationConns limits the unauthenticated connections of one application server. Mount has as many.
const maxApplicationConns = 10_000

// Serve runs an application's HTTP server on l, with the node's TLS settings, a connection limit
// and request checks, until the node stops it. ClusterKit.Serve documents the details.
func (n *Node) Serve(server *http.Server, l net.Listener, grace inflight.Grace) error {
	if err := checkUnusedServer(server); err != nil {
		return errors.Join(err, l.Close())
	}
	l = connlimit.NewListener(l, "application", maxApplicationConns, n.logger)
	l, err := n.ports.SecureApplication(server, l)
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
	hosts = slices.AppendSeq(hosts, maps.Values(*n.Connections.services.Load()))
	handler := server.Handler
	if handler == nil {
		handler = http.DefaultServeMux //nolint:forbidigo // the application chose this mux by leaving Handler nil
	}
	handler = n.workloads.mount.admit(&n.workloads.requests, grace, handler)
	handler = n.ports.HTTPAccess().AuthenticateCertificates(handler)
	// A server on loopback relies on being out of reach, which DNS rebinding would undo. Any other has public names.
	acceptsAnyHost := !netutil.AddrPort(l.Addr()).Addr().IsLoopback()
	server.Handler = n.guardApplication(hosts, acceptsAnyHost, handler)
	return n.workloads.mount.own.Serve(server, l)
}

// Authenticate wraps an application's handler. ClusterKit.Authenticate documents the details.
func (n *Node) Authenticate(next http.Handler) http.Handler {
	return n.ports.HTTPAccess().Authenticate(next)
}

// guardApplication sets Request.TLS and rejects the requests from untrusted pages. It also rejects those for other
// hosts, or only marks them if acceptsAnyHost is set.
func (n *Node) guardApplication(hosts []string, acceptsAnyHost bool, next http.Handler) http.Handler {
	guard := httpauth.NewGuard(hosts...).TrustOrigins(n.config.ApplicationOrigins()...)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r = withTLSState(r)
		err := guard.Check(r, r.TLS != nil)
		switch {
		case errors.Is(err, httpauth.ErrUnknownHost) && acceptsAnyHost:
			httpauth.MarkUnknownHost(r)
			next.ServeHTTP(w, r)
		case errors.Is(err, httpauth.ErrUnknownHost):
			http.Error(w, err.Error(), http.StatusMisdirectedRequest)
		case err != nil:
			http.Error(w, err.Error()+": add the origin of your own front end to Security.TrustedOrigins",
				http.StatusForbidden)
		default:
			next.ServeHTTP(w, r)
		}
	})
}
