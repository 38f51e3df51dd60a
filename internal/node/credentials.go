package node

import (
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
)

// credentials holds what a node needs to authenticate itself and its callers. Start loads them.
// The fields are atomic because an application can mount Node.Handler and serve requests before Start.
type credentials struct {
	config    *config.Config
	logger    *slog.Logger
	policy    *access.Policy
	certs     atomic.Pointer[certs.Store]             // stays nil without TLS
	localAuth atomic.Pointer[localauth.Authenticator] // authenticates callers that can read DataDir
}

// openCerts loads the certificates if Security.TLS is set.
func (c *credentials) openCerts(logger *slog.Logger) error {
	if c.config.TLS == nil {
		return nil
	}
	store, err := loadCerts(c.config, logger)
	if err != nil {
		return err
	}
	c.certs.Store(store)
	return nil
}

// loadCerts opens a new store for the files in Security.TLS, which must not be nil.
func loadCerts(c *config.Config, logger *slog.Logger) (*certs.Store, error) {
	store, err := certs.Open(certs.Config{
		CA: c.TLS.CA, Cert: c.TLS.Cert, Key: c.TLS.Key, Domain: c.TLS.Domain, NodeID: c.NodeID, Logger: logger,
	})
	if err != nil {
		return nil, fmt.Errorf("clusterkit: Options.Security.TLS: %w", err)
	}
	return store, nil
}

// openLocalAuth loads or creates the operator token in DataDir.
func (c *credentials) openLocalAuth() error {
	localAuth, err := localauth.Open(c.config.DataDir)
	if err != nil {
		return fmt.Errorf("clusterkit: open the operator token: %w", err)
	}
	c.localAuth.Store(localAuth)
	return nil
}

// listenClusterPort opens RaftAddr. With TLS, peers authenticate by certificate. Without TLS, they
// must prove that they can read a node's DataDir. Security.Insecure also admits unauthenticated peers.
func (c *credentials) listenClusterPort(
	network config.Network, clusterID string, logger *slog.Logger,
) (*peer.Port, error) {
	portConfig := peer.Config{
		Network: clusterPortNetwork(network, c.config), Addr: c.config.RaftAddr, ClusterID: clusterID, Logger: logger,
		// Another node may forward all its clients to this one.
		Limits: peer.Limits{Tunnels: c.policy.TotalConnections()},
	}
	if store := c.certs.Load(); store != nil {
		portConfig.Security = store
		portConfig.AllowPlaintext = c.config.Insecure
	} else if !c.config.Insecure {
		portConfig.LocalAuth = c.localAuth.Load()
	}
	return peer.Listen(portConfig)
}

// secureHTTPListener adds local authentication and TLS to the listener of the HTTP API. A node with
// certificates accepts TLS even if its API is plain HTTP, because joining nodes use mutual TLS.
func (c *credentials) secureHTTPListener(l net.Listener) net.Listener {
	l = c.localAuth.Load().Listener(l)
	store := c.certs.Load()
	if store == nil {
		return l
	}
	return store.Listener(l, c.config.TLS.HTTP == config.HTTPPlain, c.config.TLS.HTTP == config.HTTPSMutual)
}

// httpAccess returns the access policy of the HTTP API.
func (c *credentials) httpAccess() ckhttp.Access {
	settings := ckhttp.Access{
		ProtectReads: c.config.AuthReads,
		AllowAnyone:  c.config.Insecure,
		OwnerToken:   c.operatorToken,
		Policy:       c.policy,
		Certificate:  c.identifyCertificate,
	}
	if c.config.Authorize != nil {
		settings.Authorize = c.authorize
	} else if c.config.AuthToken != "" {
		settings.Authorize = ckhttp.BearerTokens(c.config.AuthToken)
	}
	return settings
}

// authorize calls Security.Authorize, and logs a fault.
func (c *credentials) authorize(r *http.Request) error {
	err := guard.Isolate(func() error { return c.config.Authorize(r) })
	if guard.FaultOf(err) != nil {
		c.logger.Error("Security.Authorize panicked", "error", guard.WithStack(err))
	}
	return err
}

// identifyCertificate returns the identity in the client or node certificate of a request, if it has a valid one.
func (c *credentials) identifyCertificate(r *http.Request) (access.Identity, bool) {
	if c.config.TLS == nil {
		return access.Identity{}, false
	}
	return certs.Identify(r, c.config.TLS.Domain)
}

// operatorToken returns the token that is stored in DataDir, or "" before Start.
func (c *credentials) operatorToken() string {
	if localAuth := c.localAuth.Load(); localAuth != nil {
		return localAuth.Token()
	}
	return ""
}
