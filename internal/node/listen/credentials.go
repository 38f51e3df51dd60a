package listen

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
)

// LoadCerts loads the certificates if Security.Secret or Security.TLS is set.
func (p *Ports) LoadCerts() error {
	if p.config.TLS == nil {
		return nil
	}
	store, err := p.openCertStore()
	if err != nil {
		return err
	}
	p.certs.Store(store)
	return nil
}

// Certs returns the node's certificates. It returns nil without TLS, and before LoadCerts.
func (p *Ports) Certs() *certs.Store { return p.certs.Load() }

// openCertStore opens a new store for the secret or the files. The node must have one of them.
func (p *Ports) openCertStore() (*certs.Store, error) {
	files := p.config.TLS
	store, err := certs.Open(certs.Config{
		CA: files.CA, Cert: files.Cert, Key: files.Key, Domain: files.Domain, NodeID: p.config.NodeID, Logger: p.logger,
		Secrets: p.config.Secrets, Hosts: p.config.CertificateHosts(),
	})
	if err != nil {
		return nil, fmt.Errorf("clusterkit: Options.Security.TLS: %w", err)
	}
	return store, nil
}

// LoadOperatorToken loads or creates the operator token in DataDir. A node with a secret has none, because a stolen
// copy would outlast the secret's rotation, and a sidecar makes every client look local.
func (p *Ports) LoadOperatorToken() error {
	if len(p.config.Secrets) > 0 {
		return nil
	}
	localAuth, err := localauth.Open(p.config.DataDir)
	if err != nil {
		return fmt.Errorf("clusterkit: open the operator token: %w", err)
	}
	p.localAuth.Store(localAuth)
	return nil
}

// ListenCluster opens RaftAddr. With TLS, peers authenticate by certificate. Without TLS, they
// must prove that they can read a node's DataDir. Security.Insecure also admits unauthenticated peers.
func (p *Ports) ListenCluster(clusterID string, logger *slog.Logger) (*peer.Port, error) {
	portConfig := peer.Config{
		Network: p.clusterPortNetwork(), Addr: p.config.RaftAddr, ClusterID: clusterID, Logger: logger,
		// Another node may forward all its clients to this one.
		Limits: peer.Limits{Tunnels: p.policy.TotalConnections()},
	}
	if store := p.certs.Load(); store != nil {
		portConfig.Security = store
		portConfig.AllowPlaintext = p.config.Insecure
	} else if !p.config.Insecure {
		portConfig.LocalAuth = p.localAuth.Load()
	}
	return peer.Listen(portConfig)
}

// SecureHTTP adds local authentication and TLS to the listener of the HTTP API. It accepts clients with and without
// TLS, because joining nodes always use it, and probes may not. The handler must enforce a Requirement.
func (p *Ports) SecureHTTP(l net.Listener) net.Listener {
	if localAuth := p.localAuth.Load(); localAuth != nil {
		l = localAuth.Listener(l)
	}
	store := p.certs.Load()
	if store == nil {
		return l
	}
	return store.Listener(l, true, false, "http/1.1")
}

// Requirement returns what a handler on a listener of SecureHTTP must require, for a level of security.
func Requirement(level config.HTTPSecurity) ckhttp.Requirement {
	return ckhttp.Requirement{TLS: level != config.HTTPPlain, Certificate: level == config.HTTPSMutual}
}

// SecureApplication adds TLS to the listener of an application's server, if the node has certificates.
// It loads them itself, so it works before LoadCerts. On error, it closes l. It also prepares the server
// for HTTP/2 over that listener.
func (p *Ports) SecureApplication(server *http.Server, l net.Listener) (net.Listener, error) {
	if p.config.TLS == nil {
		return l, nil
	}
	store, err := p.openCertStore()
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	mode := p.config.TLS.HTTP
	return store.ListenerFor(server, l, mode == config.HTTPPlain, mode == config.HTTPSMutual), nil
}

// HTTPAccess returns the access policy of the HTTP API.
func (p *Ports) HTTPAccess() ckhttp.Access {
	settings := ckhttp.Access{
		ProtectReads: p.config.AuthReads,
		AllowAnyone:  p.config.Insecure,
		OwnHostOnly:  p.config.ServesOnlyOwnHost(),
		OwnerToken:   p.operatorToken,
		Policy:       p.policy,
		Certificate:  p.identifyCertificate,
	}
	if p.config.Authorize != nil {
		settings.Authorize = p.authorize
	} else if tokens := p.config.OperatorTokens(); len(tokens) > 0 {
		settings.Authorize = ckhttp.BearerTokens(tokens...)
	}
	return settings
}

// authorize calls Security.Authorize, and logs a fault.
func (p *Ports) authorize(r *http.Request) error {
	err := guard.Isolate(func() error { return p.config.Authorize(r) })
	if guard.FaultOf(err) != nil {
		p.logger.Error("Security.Authorize panicked", "error", guard.WithStack(err))
	}
	return err
}

// identifyCertificate returns the identity in the client or node certificate of a request, if it has a valid one.
func (p *Ports) identifyCertificate(r *http.Request) (access.Identity, bool) {
	if p.config.TLS == nil {
		return access.Identity{}, false
	}
	return certs.Identify(r, p.config.TLS.Domain)
}

// operatorToken returns the token that is stored in DataDir, or "" if the node has not loaded one.
func (p *Ports) operatorToken() string {
	if localAuth := p.localAuth.Load(); localAuth != nil {
		return localAuth.Token()
	}
	return ""
}
