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
	"github.com/skshohagmiah/clusterkit/http/mount"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/node/listen"
	"github.com/skshohagmiah/clusterkit/internal/transport/connlimit"
	"github.com/skshohagmiah/clusterkit/internal/transport/dial"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// Handler returns the HTTP API, which the application can also mount in its own server.
// The handler works before Start and after Stop.
func (n *Node) Handler() http.Handler { return n.mount.API }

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
	case listen.IsUnresolved(err):
		n.logger.Warn("HTTPAddr does not resolve yet, retrying: "+dial.UnresolvedAdvice,
			"http_addr", addr, "error", err)
	case listen.IsAwaitingAddress(err):
		n.logger.Warn("HTTPAddr is not an address of this machine yet, retrying: behind NAT, set Bind.HTTPAddr",
			"http_addr", addr, "error", err)
	default:
		return fmt.Errorf("clusterkit: listen on HTTPAddr %s: %w (is another process using it? choose another "+
			"HTTPAddr)", addr, err)
	}
	n.ports.LogHTTPExposure()
	n.httpAddr = n.ports.AdvertisedHTTPAddr(boundAddr)

	server := ckhttp.NewServer(&n.mount, n.logger)
	server.RegisterOnShutdown(n.mount.API.Close)
	server.ConnState = mount.ConnState
	n.mount.Server = server
	connContext := server.ConnContext
	server.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return mount.ConnContext(certs.ConnContext(connContext(ctx, conn), conn), conn)
	}
	n.startTask("forwarded http", func(context.Context) error {
		secured := n.ports.SecureHTTP(ckhttp.Listener(n.Connections.Tunnels, n.logger))
		_ = server.Serve(mount.Listener(secured)) // Only the task below ends it, by closing the server.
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
		defer n.Connections.ClientStreams.Close()
		stop := context.AfterFunc(ctx, func() { _ = server.Close() })
		defer stop()
		secured := n.ports.SecureHTTP(ckhttp.Listener(listener, n.logger))
		if err := server.Serve(mount.Listener(secured)); !errors.Is(err, http.ErrServerClosed) {
			return fmt.Errorf("clusterkit: serve HTTPAddr %s: %w", n.httpAddr, err)
		}
		<-ctx.Done() // A stopping node closes the listener first, and waits for the requests in flight.
		return nil
	})
	return nil
}

// Mount serves an application's handler at HTTPAddr. ClusterKit.Mount documents the details.
func (n *Node) Mount(application http.Handler, grace inflight.Grace) error {
	handler := n.mount.Admit(grace, application)
	handler = n.ports.HTTPAccess().AuthenticateCertificates(handler)
	return n.mount.SetHandler(mount.Guard(n.config.HostNames(), n.config.ApplicationOrigins(), false, handler))
}

// IsNodeRequest reports whether a request may come from a node of the cluster.
// With TLS configured, the request must carry a node certificate.
func (n *Node) IsNodeRequest(r *http.Request) bool {
	store := n.ports.Certs()
	return n.config.TLS == nil || (store != nil && store.RequestHasRole(r, credential.RoleNode))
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
	if err := mount.CheckUnusedServer(server); err != nil {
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
		return mount.ConnContext(certs.ConnContext(ctx, conn), conn)
	}

	hosts := append([]string{server.Addr}, n.config.HTTPNames...)
	hosts = slices.AppendSeq(hosts, maps.Values(*n.Connections.Services.Load()))
	handler := server.Handler
	if handler == nil {
		handler = http.DefaultServeMux //nolint:forbidigo // the application chose this mux by leaving Handler nil
	}
	handler = n.mount.Admit(grace, handler)
	handler = n.ports.HTTPAccess().AuthenticateCertificates(handler)
	// A server on loopback relies on being out of reach, which DNS rebinding would undo. Any other has public names.
	acceptsAnyHost := !netutil.AddrPort(l.Addr()).Addr().IsLoopback()
	server.Handler = mount.Guard(hosts, n.config.ApplicationOrigins(), acceptsAnyHost, handler)
	return n.mount.Own.Serve(server, mount.Listener(l))
}

// Authenticate wraps an application's handler. ClusterKit.Authenticate documents the details.
func (n *Node) Authenticate(next http.Handler) http.Handler {
	return n.ports.HTTPAccess().Authenticate(next)
}
