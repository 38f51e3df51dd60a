package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/config"
)

// Handler returns the HTTP API, which the application can also mount in its own server.
// The handler works before Start and after Stop.
func (n *Node) Handler() http.Handler { return n.handler }

// serveHTTP listens on HTTPAddr and serves the API in a task. If HTTPAddr is not an address of
// this machine yet, the task keeps trying to listen.
func (n *Node) serveHTTP() error {
	addr := n.httpAddr
	boundAddr := addr
	network := httpNetwork(n.network, n.config)
	listener, err := network.Listen(addr)
	switch {
	case err == nil:
		boundAddr = listener.Addr().String()
	case isAwaitingAddress(err):
		n.logger.Warn("HTTPAddr is not an address of this machine yet, retrying: behind NAT, set Bind.HTTPAddr",
			"http_addr", addr, "error", err)
	default:
		return fmt.Errorf("clusterkit: listen on HTTPAddr %s: %w (is another process using it? choose another "+
			"HTTPAddr)", addr, err)
	}
	n.logHTTPExposure()
	n.httpAddr = n.advertisedHTTPAddr(boundAddr)

	server := ckhttp.NewServer(tlsStateHandler{n.handler}, n.logger)
	connContext := server.ConnContext
	server.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return certs.ConnContext(connContext(ctx, conn), conn)
	}
	n.startTask("forwarded http", func(context.Context) error {
		secured := n.credentials.secureHTTPListener(ckhttp.Listener(n.tunnels, n.logger))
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
			if err != nil && !isAwaitingAddress(err) {
				return fmt.Errorf("clusterkit: listen on HTTPAddr %s: %w", addr, err)
			}
		}
		defer n.clientStreams.Close()
		stop := context.AfterFunc(ctx, func() { _ = server.Close() })
		defer stop()
		secured := n.credentials.secureHTTPListener(ckhttp.Listener(listener, n.logger))
		if err := server.Serve(secured); !errors.Is(err, http.ErrServerClosed) {
			return fmt.Errorf("clusterkit: serve HTTPAddr %s: %w", n.httpAddr, err)
		}
		return nil
	})
	return nil
}

// advertisedHTTPAddr returns the address at which other hosts reach the HTTP API. It combines the
// bound port with the host of HTTPAddr, or with the host of RaftAddr if HTTPAddr is a wildcard.
func (n *Node) advertisedHTTPAddr(boundAddr string) string {
	host, _, _ := net.SplitHostPort(n.httpAddr) // Package config has validated the address.
	if ip := net.ParseIP(host); host == "" || (ip != nil && ip.IsUnspecified()) {
		host, _, _ = net.SplitHostPort(n.config.RaftAddr)
	}
	_, port, _ := net.SplitHostPort(boundAddr)
	return net.JoinHostPort(host, port)
}

// tlsStateHandler sets Request.TLS before it calls the API. The HTTP server leaves that field nil
// because the listener wraps its TLS connections.
type tlsStateHandler struct{ *ckhttp.Handler }

// ServeHTTP implements http.Handler.
func (h tlsStateHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if state := certs.ConnectionState(r); state != nil {
		r = r.WithContext(r.Context()) // Copy r, because a handler must not modify the server's request.
		r.TLS = state
	}
	h.Handler.ServeHTTP(w, r)
}

// IsNodeRequest reports whether a request may come from a node of the cluster.
// With TLS configured, the request must carry a node certificate.
func (n *Node) IsNodeRequest(r *http.Request) bool {
	store := n.credentials.certs.Load()
	return n.config.TLS == nil || (store != nil && store.RequestHasRole(r, certs.Node))
}

// warnIfInsecure logs the addresses that Security.Insecure leaves unprotected.
func (n *Node) warnIfInsecure() {
	if unprotected := n.config.SecurityRisks(); unprotected != nil {
		n.logger.Warn("Security.Insecure is set: any client that can reach this node controls the cluster",
			"open", strings.Join(unprotected, "; "))
	}
}

// logHTTPExposure logs who can operate the cluster if HTTPAddr is reachable from other hosts.
// It logs nothing if the API is properly protected.
func (n *Node) logHTTPExposure() {
	if !config.IsExposed(n.httpAddr) && !config.IsExposed(n.config.HTTPBindAddr) {
		return
	}
	encrypted := n.config.TLS != nil && n.config.TLS.HTTP != config.HTTPPlain
	access := n.credentials.httpAccess()
	switch {
	case n.config.AuthToken != "" && !encrypted:
		n.logger.Warn("AuthToken crosses the network unencrypted: set Security.TLS.HTTP, or listen on loopback "+
			"behind a TLS proxy", "http", n.httpAddr)
	case n.credentials.policy.HasTokens() && !encrypted:
		n.logger.Warn("the tokens of Roles cross the network unencrypted: set Security.TLS.HTTP, or listen on "+
			"loopback behind a TLS proxy", "http", n.httpAddr)
	case access.Authorize != nil: // The API is protected.
	case access.AllowAnyone:
		n.logger.Warn("any client that reaches HTTPAddr can operate the cluster: set Security.AuthToken",
			"http", n.httpAddr)
	default:
		n.logger.Info("operations over HTTP need read access to DataDir: set Security.AuthToken to allow others",
			"http", n.httpAddr)
	}
}
