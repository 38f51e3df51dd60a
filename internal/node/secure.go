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
	t := n.config.TLS
	if t == nil {
		return nil
	}
	store, err := certs.Open(certs.Config{
		CA: t.CA, Cert: t.Cert, Key: t.Key, Domain: t.Domain, NodeID: n.config.NodeID, Logger: n.logger,
	})
	if err != nil {
		return fmt.Errorf("clusterkit: Options.TLS: %w", err)
	}
	n.certs.Store(store)
	return nil
}

// listen opens the cluster port. Certificates say who is a node; without them it is who
// may read a node's DataDir, as with operators, unless Insecure lets in everybody.
func (b *base) listen(clusterID string, logger *slog.Logger) (*peer.Port, error) {
	c := b.config
	p := peer.Config{Network: b.towardsNodes(), Addr: c.RaftAddr, ClusterID: clusterID, Logger: logger}
	switch store := b.certs.Load(); {
	case store != nil:
		p.Security, p.Clear = store, c.Insecure
	case !c.Insecure:
		p.Door = b.door.Load()
	}
	return peer.Listen(p)
}

// secureHTTP puts TLS on the listener of the HTTP API. With certificates it takes
// TLS also where the API is plain HTTP: nodes that join prove by it who they are,
// and see who answers.
func (n *Node) secureHTTP(l net.Listener) net.Listener {
	store := n.certs.Load()
	if store == nil {
		return l
	}
	return store.Listener(l, n.config.TLS.HTTP == config.HTTPPlain, n.config.TLS.HTTP == config.HTTPSMutual)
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
	store := n.certs.Load()
	return n.config.TLS == nil || store != nil && store.Asks(r, certs.Node)
}

// knowsClient reports whether a request has shown the certificate of a client or a node.
func (b *base) knowsClient(r *http.Request) bool {
	store := b.certs.Load()
	return store != nil && (store.Asks(r, certs.Client) || store.Asks(r, certs.Node))
}

// warnInsecure says at every start what Insecure leaves open.
func (n *Node) warnInsecure() {
	if open := n.config.Unprotected(); open != nil {
		n.logger.Warn("Options.Insecure is set: whoever reaches this node's addresses owns the cluster",
			"open", strings.Join(open, "; "))
	}
}

// access is who may ask the HTTP API for what.
func (b *base) access() ckhttp.Access {
	c := b.config
	a := ckhttp.Access{
		Authorize: c.Authorize, Reads: c.AuthReads, Anyone: c.Insecure, Own: b.ownToken, Client: b.knowsClient,
	}
	if a.Authorize == nil && c.AuthToken != "" {
		a.Authorize = ckhttp.BearerTokens(c.AuthToken)
	}
	return a
}

// ownToken is the token of DataDir, "" before the node has started.
func (b *base) ownToken() string {
	if d := b.door.Load(); d != nil {
		return d.Token()
	}
	return ""
}

// warnOfAccess says at every start who may operate the cluster over HTTP, when
// that is more than the options say by themselves.
func (b *base) warnOfAccess() {
	encrypted := b.config.TLS != nil && b.config.TLS.HTTP != config.HTTPPlain
	switch a := b.access(); {
	case !config.Exposed(b.httpAddr):
	case b.config.AuthToken != "" && !encrypted:
		b.logger.Warn("AuthToken crosses the network in clear: set TLS.HTTP, or listen on loopback behind a proxy "+
			"that speaks TLS", "http", b.httpAddr)
	case a.Authorize != nil:
	case a.Anyone:
		b.logger.Warn("anybody who reaches HTTPAddr can operate the cluster: set AuthToken", "http", b.httpAddr)
	default:
		b.logger.Info("operations over HTTP need read access to DataDir: set AuthToken to allow others",
			"http", b.httpAddr)
	}
}
