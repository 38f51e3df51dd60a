package http

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/auth/httpauth"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/tunnel"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
)

const (
	// maxRequestBody limits the body of requests other than POST. No such endpoint takes a body, but some
	// clients send an empty JSON object anyway.
	maxRequestBody = 1 << 10
	// maxURI limits the length of the path and query, in bytes. It fits the longest key and table name with every
	// byte percent-encoded as three characters, plus 256 bytes for the path and the parameter names.
	maxURI = 3*(maxKeyBytes+maxTableBytes) + 256
	// maxKeyBytes and maxTableBytes limit the parameters of /partitions/key. They equal the limits of a table.
	maxKeyBytes   = 4 << 10
	maxTableBytes = 128
)

// Handler serves the HTTP API of one node. It is safe for concurrent use.
type Handler struct {
	config   Config
	node     Node // config.Node
	mux      *http.ServeMux
	paths    []string // the endpoints that GET / lists
	build    buildJSON
	metrics  *metrics
	cache    atomic.Pointer[responseCache]
	feed     eventFeed
	polls    longRequests
	limiters rateLimiters
	// encodeMu serializes the encoding of topologies, and guards responseCache.encoded.
	encodeMu sync.Mutex
	// originGuard rejects cross-site requests and DNS rebinding.
	originGuard *httpauth.Guard

	ctx    context.Context // canceled by Close, to end event streams and long polls
	cancel context.CancelFunc
}

var _ http.Handler = (*Handler)(nil)

// route binds a path to an endpoint.
type route struct {
	path  string
	serve endpoint
	// query lists the allowed query parameters.
	query []string
}

// endpoint handles a request. If it returns an error, the caller writes the error response.
type endpoint func(http.ResponseWriter, *http.Request) error

// anyQuery is the route.query that allows all query parameters. It is for pages, metrics and health
// checks, to which browsers, scrapers and load balancers add parameters of their own.
var anyQuery = []string{"*"}

// New returns a handler for c.Node. It starts no goroutines and opens no listener.
func New(c Config) *Handler {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Access.Policy == nil {
		c.Access.Policy = access.NewPolicy(nil, access.Limits{}, access.Limits{})
	}
	h := &Handler{config: c, node: c.Node, mux: http.NewServeMux(), build: readBuild()}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	h.feed.streams.embeddedSlots = make(chan struct{}, maxStreams)
	h.polls.embeddedSlots = make(chan struct{}, maxPolls)
	h.limiters = newRateLimiters()
	h.originGuard = httpauth.NewGuard(c.Names...)
	h.metrics = newMetrics(h)
	methodsByPath := make(map[string][]string)
	reads := h.readRoutes()
	for _, r := range reads {
		h.paths = append(h.paths, r.path)
	}
	// GET / does not list these routes. The pattern "/{$}" matches only the root path.
	unlisted := append(uiRoutes(), route{"/{$}", h.serveIndex, anyQuery})
	for _, r := range append(reads, unlisted...) {
		h.handle("GET", r)
		methodsByPath[r.path] = []string{"GET", "HEAD"}
	}
	for _, r := range h.operationRoutes() {
		h.handle("POST", r)
		methodsByPath[r.path] = append(methodsByPath[r.path], "POST")
		h.paths = append(h.paths, "POST "+r.path)
	}
	for _, method := range keysMethods {
		h.handle(method, route{keysPath, h.serveKeys, anyQuery})
	}
	methodsByPath[keysPath] = append([]string{"HEAD"}, keysMethods...)
	h.paths = append(h.paths, keysPath)
	// A pattern without a method receives the methods that were not registered above.
	for path, methods := range methodsByPath {
		rejectMethod := methodNotAllowed(strings.Join(methods, ", "))
		h.mux.Handle(path, h.metrics.instrument(strings.TrimSuffix(path, "{$}"), rejectMethod))
	}
	h.mux.HandleFunc("/", h.notFound)
	return h
}

// readRoutes returns the GET routes, in the order in which GET / lists them.
func (h *Handler) readRoutes() []route {
	return []route{
		{"/cluster", h.serveCluster, []string{"version", "wait"}},
		{"/partitions", h.servePartitions, pageParams},
		{"/partitions/stats", h.servePartitionStats, nil},
		{"/partitions/key", h.servePartitionForKey, []string{"key", "table"}},
		{"/nodes", h.serveNodes, pageParams},
		{"/nodes/{id}", h.nodeEndpoint(h.describeNode), nil},
		{"/nodes/{id}/drain", h.nodeEndpoint(drainProgress), nil},
		{"/nodes/{id}/safe-to-stop", h.nodeEndpoint(h.safeToStop), nil},
		{"/settings", h.serveSettings, nil},
		{"/rebalance", h.serveRebalance, nil},
		{"/tables", h.serveTables, nil},
		{tablePath, h.serveTable, nil},
		{"/data", h.serveData, []string{"key"}},
		{"/consensus/leader", h.serveConsensusLeader, nil},
		{"/consensus/stats", h.serveConsensusStats, nil},
		{"/join-info", h.serveJoinInfo, nil},
		{tunnel.IdentityPath, h.serveIdentity, []string{"cluster", "node"}},
		{"/status", h.serveStatus, nil},
		{"/health", h.serveHealth, anyQuery},
		{"/health/detailed", h.serveHealthDetailed, nil},
		{"/ready", h.serveReady, anyQuery},
		{"/events", h.serveEvents, []string{"from"}},
		{"/timeline", h.serveTimeline, nil},
		{"/failovers", h.serveFailovers, pageParams},
		{"/metrics", h.metrics.serve, anyQuery},
		{debugPath, h.serveDebug, nil},
		{"/openapi.yaml", assetEndpoint("application/yaml", openAPIText), nil},
		{"/ui", dashboardEndpoint(), anyQuery},
	}
}

// handle registers a route for a method, with its access checks, rate limit and metrics. GET includes
// HEAD.
func (h *Handler) handle(method string, r route) {
	required := requiredPermission(method, r.path)
	serve := func(w http.ResponseWriter, req *http.Request) {
		err := h.checkOrigin(req, required)
		if err == nil {
			err = h.checkCluster(req)
		}
		if err == nil {
			req, err = h.config.Access.check(w, req, required)
		}
		if err == nil {
			err = checkQuery(req, r.query)
		}
		if err == nil {
			err = h.throttle(req, r.path)
		}
		if err == nil {
			chargeResponseTo(w, req, required)
			err = r.serve(w, req)
		}
		if err != nil {
			writeError(w, err)
		}
	}
	routeLabel := strings.TrimSuffix(r.path, "{$}")
	h.mux.Handle(method+" "+r.path, h.metrics.instrument(routeLabel, serve))
}

// checkOrigin rejects cross-site browser requests, and requests with an unknown Host header, which
// prevents DNS rebinding. Public routes are exempt, because probes and load balancers use arbitrary
// host names.
func (h *Handler) checkOrigin(r *http.Request, required permission) error {
	if required == permNone {
		return nil
	}
	err := h.originGuard.Check(r, r.TLS != nil)
	switch {
	case errors.Is(err, httpauth.ErrUnknownHost):
		return codeMisdirected.errorf("%v", err)
	case err != nil:
		return codeForbidden.errorf("%v", err)
	}
	return nil
}

// Close ends all /events streams and long polls, and rejects new streams. A stream whose client is not
// reading ends within 10 seconds. The other endpoints keep serving. Close does not block and is
// idempotent.
func (h *Handler) Close() { h.cancel() }

// ServeHTTP implements [http.Handler]. If an endpoint panics, ServeHTTP logs the panic and responds
// with status 500. It aborts the response instead if the status has already been written.
func (h *Handler) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	w := &statusRecorder{ResponseWriter: rw}
	defer h.recoverPanic(w, r)
	setSecurityHeaders(w.Header())
	sanitized, err := h.sanitizeRequest(w, r)
	err = cmp.Or(h.config.Access.countCertificate(w, r), err)
	if err != nil {
		h.metrics.count("(refused)", r.Method, statusByCode[codeFor(err)])
		writeError(w, err)
		return
	}
	h.mux.ServeHTTP(w, sanitized)
}

// setSecurityHeaders sets the headers that every response has. The dashboard overrides the content
// security policy. There are no CORS headers, so pages of other origins cannot read responses.
func setSecurityHeaders(header http.Header) {
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("X-Frame-Options", "DENY")
	header.Set("Referrer-Policy", "no-referrer")
	header.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'")
}

// sanitizeRequest enforces the size limits and validates the path. It returns a copy of the request
// for the mux. Only a POST request, and the PUT request of a key, keep their body.
func (h *Handler) sanitizeRequest(w http.ResponseWriter, r *http.Request) (*http.Request, error) {
	headerBytes := 0
	for name, values := range r.Header {
		for _, v := range values {
			headerBytes += len(name) + len(v)
		}
	}
	action, forTable := tableAction(r)
	forKeys := forTable && action == "keys"
	keepsBody := r.Method == http.MethodPost || (forKeys && r.Method == http.MethodPut)
	switch {
	case headerBytes > maxHeaderBytes:
		return nil, codeHeadersTooLarge.errorf("the headers have %d bytes: send at most %d",
			headerBytes, maxHeaderBytes)
	case len(r.URL.Path)+len(r.URL.RawQuery) > maxURI && !forKeys: // a table limits its keys and cursors itself
		return nil, codeURITooLong.errorf("the path and query have %d bytes: send at most %d",
			len(r.URL.Path)+len(r.URL.RawQuery), maxURI)
	case r.ContentLength > maxRequestBody && !keepsBody:
		return nil, errBodyTooLarge
	}
	if r.Body != nil && r.ContentLength != 0 && !keepsBody {
		if _, err := io.Copy(io.Discard, limitBody(w, r, maxRequestBody)); err != nil {
			if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
				return nil, errBodyTooLarge
			}
			return nil, codeBadRequest.errorf("cannot read the body: send this request without one")
		}
	}
	urlPath := cmp.Or(r.URL.Path, "/")
	if trimmed := strings.TrimSuffix(urlPath, "/"); allowsTrailingSlash(trimmed) {
		urlPath = trimmed
	}
	// The mux would respond to a non-canonical path with an HTML redirect.
	if !forTable && urlPath != "/ui/" && (urlPath[0] != '/' || urlPath != path.Clean(urlPath)) {
		return nil, errNoEndpoint
	}
	sanitized := new(http.Request)
	*sanitized = *r
	sanitized.URL = &url.URL{Path: urlPath, RawQuery: r.URL.RawQuery}
	if forTable {
		sanitized.URL.RawPath = r.URL.RawPath // the name of a table may contain escaped slashes
	}
	sanitized.RequestURI = "" // the mux would reject "*" with its own error
	if !keepsBody || r.Body == nil {
		sanitized.Body = http.NoBody // the other endpoints read and limit the body themselves
	}
	return sanitized, nil
}

// allowsTrailingSlash reports whether path serves load balancers or scrapers, some of which append a slash.
func allowsTrailingSlash(path string) bool { return isProbe(path) || path == "/metrics" }

var errBodyTooLarge = codeBodyTooLarge.errorf("the body has more than %d bytes: send this request without one",
	maxRequestBody)

var errNoEndpoint = codeNotFound.errorf("no such endpoint: GET / lists them")

var errInternal = errors.New("internal error: see the node's log")

// recoverPanic handles a panic in an endpoint. It must be deferred.
func (h *Handler) recoverPanic(w *statusRecorder, r *http.Request) {
	fault := guard.FaultOf(guard.Result(recover(), nil))
	if fault == nil {
		return
	}
	if fault.Value == http.ErrAbortHandler {
		panic(http.ErrAbortHandler)
	}
	h.config.Logger.Error("http handler panicked", "path", r.URL.Path, "panic", fault.Text, "stack", fault.Stack)
	if w.status != 0 {
		panic(http.ErrAbortHandler) // a truncated response must not look complete
	}
	writeError(w, errInternal)
}

// statusRecorder is a ResponseWriter that records the response status.
type statusRecorder struct {
	http.ResponseWriter
	status int
	// client, if set, is charged for the response while it is sent; see reserveResponse.
	client *access.Client
}

// WriteHeader implements [http.ResponseWriter].
func (r *statusRecorder) WriteHeader(status int) {
	if r.status == 0 {
		r.status = status
	}
	r.ResponseWriter.WriteHeader(status)
}

// Write implements [http.ResponseWriter].
func (r *statusRecorder) Write(p []byte) (int, error) {
	if r.status == 0 {
		r.status = http.StatusOK
	}
	return r.ResponseWriter.Write(p)
}

// Unwrap gives http.ResponseController access to the underlying writer.
func (r *statusRecorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// methodNotAllowed returns the handler for the methods that a path does not support.
func methodNotAllowed(allowed string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Allow", allowed)
		if r.Method == http.MethodOptions { // some load balancers use OPTIONS as a health check
			w.WriteHeader(http.StatusNoContent)
			return
		}
		writeError(w, codeMethod.errorf("method not allowed: use %s", allowed))
	}
}

func (h *Handler) notFound(w http.ResponseWriter, r *http.Request) {
	h.metrics.count("(unknown)", r.Method, http.StatusNotFound)
	writeError(w, errNoEndpoint)
}

// serveIndex serves GET /. It lists the endpoints, or redirects a browser to the dashboard.
func (h *Handler) serveIndex(w http.ResponseWriter, r *http.Request) error {
	w.Header().Set("Vary", "Accept")
	if strings.Contains(r.Header.Get("Accept"), "text/html") {
		w.Header().Set("Location", "ui") // relative, so that it works under http.StripPrefix
		w.WriteHeader(http.StatusFound)
		return nil
	}
	return writeOK(w, map[string]any{"node": h.node.ID(), "endpoints": h.paths})
}

// bootstrappedTopology returns the current topology, or a not_ready error if the node has none yet.
func (h *Handler) bootstrappedTopology() (*topology.Topology, error) {
	t := h.node.Topology()
	if !t.Bootstrapped() {
		return nil, codeNotReady.errorf("this node has not learned the topology yet: it is starting or joining")
	}
	return t, nil
}

// uptime returns the time since the node was created.
func (h *Handler) uptime() time.Duration { return time.Since(h.config.Started) }
