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
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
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
	routes   atomic.Pointer[routeTable]
	store    atomic.Pointer[StoreEndpoints] // nil without package store
	build    buildJSON
	metrics  *metrics
	cache    atomic.Pointer[responseCache]
	feed     eventFeed
	polls    longRequests
	limiters rateLimiters
	// encodeMu serializes the encoding of topologies, and guards responseCache.encoded.
	encodeMu sync.Mutex
	// originGuard rejects cross-site requests and DNS rebinding.
	originGuard *access.BrowserGuard

	ctx    context.Context // canceled by Close, to end event streams and long polls
	cancel context.CancelFunc
}

var _ http.Handler = (*Handler)(nil)

// New returns a handler for c.Node. It starts no goroutines and opens no listener.
func New(c Config) *Handler {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Access.Policy == nil {
		c.Access.Policy = access.NewPolicy(nil, access.Limits{}, access.Limits{})
	}
	h := &Handler{config: c, node: c.Node, build: readBuild()}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	h.feed.streams.embeddedSlots = make(chan struct{}, maxStreams)
	h.polls.embeddedSlots = make(chan struct{}, maxPolls)
	h.limiters = newRateLimiters()
	h.originGuard = access.NewBrowserGuard(c.Names...)
	h.metrics = newMetrics(h)
	h.Extend(Extension{})
	return h
}

// readRoutes returns the GET routes, in the order in which GET / lists them.
func (h *Handler) readRoutes() []Endpoint {
	return []Endpoint{
		Get("/cluster", PermRead, h.serveCluster, "version", "wait"),
		Get("/partitions", PermRead, h.servePartitions, pageParams...),
		Get("/partitions/stats", PermRead, h.withTopology(h.servePartitionStats)).Scanning(),
		Get("/partitions/key", PermRead, h.servePartitionForKey, "key", "table"),
		Get("/nodes", PermRead, h.serveNodes, pageParams...),
		Get("/nodes/{id}", PermRead, h.nodeEndpoint(h.describeNode)).Scanning(),
		Get("/nodes/{id}/drain", PermRead, h.nodeEndpoint(drainProgress)).Scanning(),
		Get("/nodes/{id}/safe-to-stop", PermRead, h.nodeEndpoint(h.safeToStop)).Scanning(),
		Get("/settings", PermRead, h.withTopology(h.serveSettings)),
		Get("/rebalance", PermRead, h.withTopology(h.serveRebalance)).Scanning(),
		Get("/data", PermReadCustom, h.withTopology(h.serveData), "key", "values"),
		Get("/consensus/leader", PermRead, h.serveConsensusLeader),
		Get("/consensus/stats", PermRead, h.serveConsensusStats),
		Get("/join-info", PermNone, h.serveJoinInfo),
		Get(streams.IdentityPath, PermNone, h.serveIdentity, "cluster", "node"),
		Get("/status", PermRead, h.withTopology(h.serveStatus)).Scanning(),
		Get("/health", PermNone, h.serveHealth, AnyQuery...),
		Get("/health/detailed", PermRead, h.serveHealthDetailed).Scanning(),
		Get("/ready", PermNone, h.serveReady, AnyQuery...),
		Get("/events", PermRead, h.serveEvents, "from"),
		Get("/timeline", PermRead, h.serveTimeline),
		Get("/failovers", PermRead, h.serveFailovers, pageParams...),
		Get("/metrics", PermRead, h.metrics.serve, AnyQuery...),
		Get(debugPath, PermOperate, h.serveDebug),
		Get("/openapi.yaml", PermNone, assetEndpoint("application/yaml", openAPIText)),
		Get("/ui", PermNone, dashboardEndpoint(), AnyQuery...),
	}
}

// protect returns the handler of an endpoint, with its access checks and its rate limit.
func (h *Handler) protect(e Endpoint) http.HandlerFunc {
	required := e.Permission
	return func(w http.ResponseWriter, req *http.Request) {
		err := h.checkOrigin(req, required)
		if err == nil {
			err = h.checkCluster(req)
		}
		if err == nil {
			req, err = h.config.Access.check(w, req, required)
		}
		if err == nil {
			err = checkQuery(req, e.Query)
		}
		if err == nil {
			err = h.throttle(req, e)
		}
		if err == nil {
			err = e.checkRule(req)
		}
		if err == nil && required != PermNone { // Without a permission, a caller must not learn the version.
			err = h.checkMinVersion(req)
		}
		if err == nil {
			chargeResponseTo(w, req, required)
			err = e.Serve(w, req)
		}
		if err != nil {
			writeError(w, err)
		}
	}
}

// checkOrigin rejects cross-site browser requests, and requests with an unknown Host header, which
// prevents DNS rebinding. Public routes are exempt, because probes and load balancers use arbitrary
// host names.
func (h *Handler) checkOrigin(r *http.Request, required Permission) error {
	if required == PermNone {
		return nil
	}
	err := h.originGuard.Check(r, r.TLS != nil)
	switch {
	case errors.Is(err, access.ErrUnknownHost):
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
	h.routes.Load().mux.ServeHTTP(w, sanitized)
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
// for the mux. Only a POST request, and a request for a PUT endpoint, keep their body.
func (h *Handler) sanitizeRequest(w http.ResponseWriter, r *http.Request) (*http.Request, error) {
	headerBytes := 0
	for name, values := range r.Header {
		for _, v := range values {
			headerBytes += len(name) + len(v)
		}
	}
	target, hasName := h.routes.Load().findNamed(r)
	keepsBody := r.Method == http.MethodPost || target.Method == http.MethodPut
	switch {
	case headerBytes > maxHeaderBytes:
		return nil, codeHeadersTooLarge.errorf("the headers have %d bytes: send at most %d",
			headerBytes, maxHeaderBytes)
	case len(r.URL.Path)+len(r.URL.RawQuery) > maxURI && !target.LimitsQuery:
		return nil, codeURITooLong.errorf("the path and query have %d bytes: send at most %d",
			len(r.URL.Path)+len(r.URL.RawQuery), maxURI)
	case r.ContentLength > maxRequestBody && !keepsBody:
		return nil, errBodyTooLarge
	}
	if r.Body != nil && r.ContentLength != 0 && !keepsBody {
		if _, err := io.Copy(io.Discard, LimitBody(w, r, maxRequestBody)); err != nil {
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
	if !hasName && urlPath != "/ui/" && (urlPath[0] != '/' || urlPath != path.Clean(urlPath)) {
		return nil, errNoEndpoint
	}
	sanitized := new(http.Request)
	*sanitized = *r
	sanitized.URL = &url.URL{Path: urlPath, RawQuery: r.URL.RawQuery}
	if hasName {
		sanitized.URL.RawPath = r.URL.RawPath // the name may contain escaped slashes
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
	r.status = cmp.Or(r.status, status)
	r.ResponseWriter.WriteHeader(status)
}

// Write implements [http.ResponseWriter].
func (r *statusRecorder) Write(p []byte) (int, error) {
	r.status = cmp.Or(r.status, http.StatusOK)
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
	return WriteOK(w, map[string]any{"node": h.node.ID(), "endpoints": h.routes.Load().paths})
}

// BootstrappedTopology returns the current topology, or a not_ready error if the node has none yet.
func (h *Handler) BootstrappedTopology() (*topology.Topology, error) {
	t := h.node.Topology()
	if !t.Bootstrapped() {
		cause := cmp.Or(h.node.Observations().NoQuorumCause, "it is starting or joining")
		return nil, codeNotReady.errorf("this node has not learned the topology yet: %s", cause)
	}
	return t, nil
}

// withTopology returns an endpoint that calls serve with the result of BootstrappedTopology, or fails with its error.
func (h *Handler) withTopology(serve func(http.ResponseWriter, *http.Request, *topology.Topology) error) ServeFunc {
	return func(w http.ResponseWriter, r *http.Request) error {
		t, err := h.BootstrappedTopology()
		if err != nil {
			return err
		}
		return serve(w, r, t)
	}
}

// uptime returns the time since the node was created.
func (h *Handler) uptime() time.Duration { return time.Since(h.config.Started) }
