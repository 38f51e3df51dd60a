package http

import (
	"context"
	"net/http"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
)

// Requirement is what a handler requires of a connection. The zero value accepts any.
//
// The listener cannot enforce it at the handshake, because the kubelet and most load balancers have no certificate,
// and must still reach /health and /ready on that port.
type Requirement struct {
	// TLS refuses plain HTTP.
	TLS bool
	// Certificate refuses a TLS client without a verified certificate.
	Certificate bool
}

// refusedKey marks the context of a probe whose connection does not meet its Requirement.
type refusedKey struct{}

// OtherHostRefusal begins the response to a client that Access.OwnHostOnly keeps out.
const OtherHostRefusal = "this node has no credentials, so it serves only its own host"

var errOtherHost = codeForbidden.errorf(OtherHostRefusal + ": create a " +
	"secret with `clusterkit keys generate`, and give it to every node as CLUSTER_SECRET (Security.Secret); " +
	"a mounted handler is then open unless you wrap it in Authenticate; " +
	"INSECURE=true also lets other hosts in, but allows them every operation")

// Enforce reports whether the connection of r meets Access.OwnHostOnly and, according to Request.TLS, the requirement.
// If not, Enforce has responded: to /health and /ready with only the status, and to any other path with an error.
func (h *Handler) Enforce(w http.ResponseWriter, r *http.Request, required Requirement) bool {
	var refusal error
	switch {
	case h.config.Access.OwnHostOnly && !isFromOwnHost(r):
		refusal = errOtherHost
	case required.TLS && r.TLS == nil:
		refusal = codeBadRequest.errorf("%s: use https://, and trust the cluster's authority", certs.HTTPSRequired)
	case required.Certificate && (r.TLS == nil || len(r.TLS.VerifiedChains) == 0):
		refusal = codeForbidden.errorf("this address requires a client certificate: " +
			"create one with `clusterkit cert client`")
	default:
		return true
	}
	w.Header().Set("Connection", "close")
	if path := strings.TrimSuffix(r.URL.Path, "/"); path == "/health" || path == "/ready" {
		r = r.Clone(context.WithValue(r.Context(), refusedKey{}, true))
		r.Header.Del(streams.ClusterHeader) // The response would confirm a guess of the cluster's ID.
		h.ServeHTTP(w, r)
		return false
	}
	connOf(r).limit.CountRefusal()
	setSecurityHeaders(w.Header())
	writeError(w, refusal)
	return false
}

// mayRead reports whether the client of a probe could read the rest of the API. It calls Access.Authorize only for
// a request with credentials, because a liveness probe must not wait for an application's function.
func (h *Handler) mayRead(w http.ResponseWriter, r *http.Request) bool {
	if r.Context().Value(refusedKey{}) != nil || h.checkOrigin(r, PermRead) != nil {
		return false
	}
	access := h.config.Access
	if !access.ProtectReads {
		return true
	}
	_, hasCertificate := access.certificate(r)
	if !hasCertificate && r.Header["Authorization"] == nil && !access.isOwner(r) {
		return false
	}
	_, err := access.check(w, r, PermRead)
	return err == nil
}

// serveHealth serves GET /health, the liveness probe. Its status never depends on the cluster.
// Otherwise a loss of quorum would make the orchestrator restart the very nodes that could restore it.
func (h *Handler) serveHealth(w http.ResponseWriter, r *http.Request) error {
	body := map[string]any{"status": "ok"}
	if h.mayRead(w, r) {
		body["node_id"], body["uptime_seconds"] = h.node.ID(), h.uptimeSeconds()
	}
	return WriteOK(w, body)
}

// serveReady serves GET /ready, the readiness probe. It responds with status 503 unless every check of
// Node.Ready passes.
func (h *Handler) serveReady(w http.ResponseWriter, r *http.Request) error {
	ok, checks := h.readiness()
	status := http.StatusOK
	if !ok {
		status = http.StatusServiceUnavailable
	}
	body := map[string]any{"ready": ok}
	if h.mayRead(w, r) {
		body["node_id"], body["checks"] = h.node.ID(), checks
	}
	writeJSON(w, status, body)
	return nil
}
