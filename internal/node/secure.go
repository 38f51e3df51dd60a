package node

import (
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/certs"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/peer"
)

// openCerts reads the certificates, when the options name some.
func (n *Node) openCerts() error {
	t := n.settings.TLS
	if t == nil {
		return nil
	}
	store, err := certs.Open(certs.Config{
		CA: t.CA, Cert: t.Cert, Key: t.Key, Domain: t.Domain, NodeID: n.settings.NodeID, Logger: n.Logger,
	})
	if err != nil {
		return fmt.Errorf("clusterkit: Options.TLS: %w", err)
	}
	n.mu.Lock()
	n.certs = store
	n.mu.Unlock()
	return nil
}

// shownCerts are the certificates for a request, which may come before Start: nil until
// then, and without TLS.
func (n *Node) shownCerts() *certs.Store {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.certs
}

// listen opens the cluster port. Certificates say who is a node; without them it is who
// may read a node's DataDir, as with operators, unless Insecure lets in everybody.
func (b *base) listen(clusterID string, logger *slog.Logger) (*peer.Port, error) {
	s := &b.settings
	p := peer.Config{Network: s.towardsNodes(), Addr: s.RaftAddr, ClusterID: clusterID, Logger: logger}
	switch {
	case b.certs != nil:
		p.Security, p.Clear = b.certs, s.Insecure
	case !s.Insecure:
		p.Door = s.door.Load()
	}
	return peer.Listen(p)
}

// secureHTTP puts TLS on the listener of the HTTP API. With certificates it takes
// TLS also where the API is plain HTTP: nodes that join prove by it who they are,
// and see who answers.
func (n *Node) secureHTTP(l net.Listener) net.Listener {
	if n.certs == nil {
		return l
	}
	return n.certs.Listener(l, n.settings.TLS.HTTP == config.HTTPPlain, n.settings.TLS.HTTP == config.HTTPSMutual)
}

// served is the API at HTTPAddr, where requests say how they came.
type served struct{ *ckhttp.Handler }

// ServeHTTP implements http.Handler.
func (s served) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if state := certs.State(r); state != nil {
		r = r.WithContext(r.Context()) // a copy: the request is the server's
		r.TLS = state
	}
	s.Handler.ServeHTTP(w, r)
}

// Knows reports whether a request may come from a node of the cluster: with
// certificates it has shown one.
func (n *Node) Knows(r *http.Request) bool {
	store := n.shownCerts()
	return n.settings.TLS == nil || store != nil && store.Asks(r, certs.Node)
}

// knowsClient reports whether a request has shown the certificate of a client or a node.
func (n *Node) knowsClient(r *http.Request) bool {
	store := n.shownCerts()
	return store != nil && (store.Asks(r, certs.Client) || store.Asks(r, certs.Node))
}

// warnInsecure says at every start what Insecure leaves open.
func (n *Node) warnInsecure() {
	if open := n.settings.Unprotected(); open != nil {
		n.Logger.Warn("Options.Insecure is set: whoever reaches this node's addresses owns the cluster",
			"open", strings.Join(open, "; "))
	}
}

// access is who may ask the HTTP API for what.
func (s *settings) access() ckhttp.Access {
	a := ckhttp.Access{Authorize: s.Authorize, Reads: s.AuthReads, Anyone: s.Insecure, Own: s.ownToken}
	if a.Authorize == nil && s.AuthToken != "" {
		a.Authorize = ckhttp.BearerTokens(s.AuthToken)
	}
	return a
}

// ownToken is the token of DataDir, "" before the node has started.
func (s *settings) ownToken() string {
	if d := s.door.Load(); d != nil {
		return d.Token()
	}
	return ""
}

// warnOfAccess says at every start who may operate the cluster over HTTP, when
// that is more than the options say by themselves.
func (s *settings) warnOfAccess() {
	encrypted := s.TLS != nil && s.TLS.HTTP != config.HTTPPlain
	switch a := s.access(); {
	case !config.Exposed(s.HTTPAddr):
	case s.AuthToken != "" && !encrypted:
		s.Logger.Warn("AuthToken crosses the network in clear: set TLS.HTTP, or listen on loopback behind a proxy "+
			"that speaks TLS", "http", s.HTTPAddr)
	case a.Authorize != nil:
	case a.Anyone:
		s.Logger.Warn("anybody who reaches HTTPAddr can operate the cluster: set AuthToken", "http", s.HTTPAddr)
	default:
		s.Logger.Info("operations over HTTP need read access to DataDir: set AuthToken to allow others",
			"http", s.HTTPAddr)
	}
}
