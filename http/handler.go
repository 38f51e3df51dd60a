package http

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"path"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/browser"
	"github.com/skshohagmiah/clusterkit/internal/strangers"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// maxRequestBody bounds the bodies of requests that only read: none takes
	// one, and some clients send an empty JSON object anyway.
	maxRequestBody = 1 << 10
	// maxURI bounds the path and the query: the longest key, escaped.
	maxURI = 3*maxKeyBytes + 256
	// maxKeyBytes bounds the key of /partitions/key.
	maxKeyBytes = 4 << 10
)

// Handler serves the API. It may be used concurrently.
type Handler struct {
	c        Config
	node     Node // of c
	mux      *http.ServeMux
	paths    []string
	build    buildJSON
	metrics  *metrics
	newest   atomic.Pointer[edition]
	feed     feed
	polls    places       // of requests that wait for a change
	limiters rateLimiters // of strangers
	// encoding is held while a map is encoded.
	encoding sync.Mutex
	// pages keeps out what pages of other sites make a browser ask.
	pages *browser.Guard

	closing sync.Once
	closed  chan struct{} // closed by Close: streams end
}

var _ http.Handler = (*Handler)(nil)

// route is one endpoint: GET and HEAD of one path, or POST.
type route struct {
	path  string
	serve endpoint
	// query names the parameters it takes; anyQuery takes all.
	query []string
}

// endpoint answers a request, or returns why not.
type endpoint func(http.ResponseWriter, *http.Request) error

// anyQuery is for pages and health checks, which browsers, scrapers and load
// balancers decorate as they like.
var anyQuery = []string{"*"}

// New returns the handler. It starts nothing.
func New(c Config) *Handler {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	h := &Handler{c: c, node: c.Node, mux: http.NewServeMux(), build: readBuild(), closed: make(chan struct{})}
	h.feed.streams.embedded, h.polls.embedded = make(chan struct{}, maxStreams), make(chan struct{}, maxPolls)
	h.pages = browser.New(c.Names...)
	h.metrics = newMetrics(h)
	allowed := make(map[string][]string) // methods by path
	reads := h.routes()
	for _, r := range reads {
		h.paths = append(h.paths, r.path)
	}
	for _, r := range append(reads, route{"/{$}", h.index, anyQuery},
		route{"/ui/app.js", asset("text/javascript; charset=utf-8", uiScript), anyQuery},
		route{"/ui/app.css", asset("text/css; charset=utf-8", uiStyle), anyQuery}) {
		h.handle("GET", r)
		allowed[r.path] = []string{"GET", "HEAD"}
	}
	for _, r := range h.operations() {
		h.handle("POST", r)
		allowed[r.path] = append(allowed[r.path], "POST")
		h.paths = append(h.paths, "POST "+r.path)
	}
	for path, methods := range allowed {
		refuse := methodNotAllowed(strings.Join(methods, ", "))
		h.mux.Handle(path, h.metrics.counted(strings.TrimSuffix(path, "{$}"), refuse))
	}
	h.mux.HandleFunc("/", h.notFound)
	return h
}

// routes lists the endpoints that only read, as GET / does.
func (h *Handler) routes() []route {
	all := []route{
		{"/cluster", h.cluster, []string{"version", "wait"}},
		{"/partitions", h.partitions, windowQuery},
		{"/partitions/stats", shown(h, h.partitionStats), nil},
		{"/partitions/key", h.partitionOfKey, []string{"key"}},
		{"/nodes", h.nodes, windowQuery},
		{"/nodes/{id}", h.ofNode(describeNode), nil},
		{"/nodes/{id}/drain", h.ofNode(drainProgress), nil},
		{"/nodes/{id}/safe-to-stop", h.ofNode(h.safeToStop), nil},
		{"/settings", shown(h, settings), nil},
		{"/rebalance", shown(h, h.describeRebalance), nil},
		{"/data", h.data, []string{"key"}},
		{"/consensus/leader", h.consensusLeader, nil},
		{"/consensus/stats", h.consensusStats, nil},
		{"/entrance", h.entrance, nil},
		{"/health", h.health, anyQuery},
		{"/health/detailed", h.healthDetailed, nil},
		{"/ready", h.ready, anyQuery},
		{"/events", h.events, []string{"from"}},
		{"/timeline", h.timeline, nil},
		{"/metrics", h.metrics.serve, anyQuery},
		{"/openapi.yaml", asset("application/yaml", openAPIText), nil},
		{"/ui", ui(), anyQuery},
	}
	if h.c.Profiles {
		all = append(all, route{"/debug/pprof/{profile}", h.profile, []string{"seconds", "debug", "gc"}})
	}
	return all
}

// handle registers a route for a method; GET includes HEAD. Every request is
// counted.
func (h *Handler) handle(method string, r route) {
	need := needs(method, r.path)
	serve := func(w http.ResponseWriter, req *http.Request) {
		err := h.foreign(req, need)
		if err == nil {
			err = h.c.Access.permits(req, need)
		}
		if err == nil {
			err = checkQuery(req, r.query)
		}
		if err == nil {
			err = h.queue(req, r.path)
		}
		if err == nil {
			err = r.serve(w, req)
		}
		if err != nil {
			fail(w, err)
		}
	}
	name := strings.TrimSuffix(r.path, "{$}")
	h.mux.Handle(method+" "+r.path, h.metrics.counted(name, serve))
}

// foreign refuses what a page of another site could have asked. Probes and load
// balancers call nodes by any name, and learn nothing else.
func (h *Handler) foreign(r *http.Request, need permission) error {
	if need == public {
		return nil
	}
	switch err := h.pages.Check(r, r.TLS != nil); {
	case errors.Is(err, browser.ErrHost):
		return codeMisdirected.errorf("%v: ask by an address or by localhost, or add the name to Options.HTTPNames",
			err)
	case err != nil:
		return codeForbidden.errorf("%v", err)
	}
	return nil
}

// Close ends every open stream of /events, and new ones at once; one whose
// client does not read ends within 10 seconds. The other endpoints keep
// serving. It does not block, and may be called twice.
func (h *Handler) Close() { h.closing.Do(func() { close(h.closed) }) }

// ServeHTTP answers one request. A panic in an endpoint is logged and answered
// with an error, and ends nothing else.
func (h *Handler) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	w := &recorder{ResponseWriter: rw, conn: strangers.From(r)}
	defer h.recovered(w, r)
	secure(w.Header())
	inner, err := h.admit(w, r)
	if err != nil {
		h.metrics.count("(refused)", r.Method, statusOf[codeFor(err)])
		fail(w, err)
		return
	}
	h.mux.ServeHTTP(w, inner)
}

// secure sets the headers that every answer has. The dashboard sets a policy
// of its own. There are no CORS headers: pages of other sites read nothing.
func secure(header http.Header) {
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("X-Frame-Options", "DENY")
	header.Set("Referrer-Policy", "no-referrer")
	header.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'")
}

// admit bounds a request and returns it as the endpoints see it: with nothing left to read.
func (h *Handler) admit(w http.ResponseWriter, r *http.Request) (*http.Request, error) {
	size := 0
	for name, values := range r.Header {
		for _, v := range values {
			size += len(name) + len(v)
		}
	}
	switch {
	case size > maxHeaderBytes:
		return nil, codeHeaders.errorf("the headers have %d bytes: send at most %d", size, maxHeaderBytes)
	case len(r.URL.Path)+len(r.URL.RawQuery) > maxURI:
		return nil, codeURI.errorf("the path and query have %d bytes: send at most %d",
			len(r.URL.Path)+len(r.URL.RawQuery), maxURI)
	case r.ContentLength > maxRequestBody && r.Method != http.MethodPost:
		return nil, errBodyTooLarge
	}
	if r.Body != nil && r.ContentLength != 0 && r.Method != http.MethodPost {
		if _, err := io.Copy(io.Discard, bounded(w, r, maxRequestBody)); err != nil {
			if _, large := errors.AsType[*http.MaxBytesError](err); large {
				return nil, errBodyTooLarge
			}
			return nil, codeBadRequest.errorf("the body cannot be read: send none, no endpoint takes one")
		}
	}
	p := cmp.Or(r.URL.Path, "/")
	// Load balancers ask with a slash at the end as well.
	if whole := strings.TrimSuffix(p, "/"); len(whole) < len(p) {
		if _, probe := waitLimit(whole); probe {
			p = whole
		}
	}
	// The mux would answer an unclean path with a redirect in HTML.
	if p[0] != '/' || p != path.Clean(p) {
		return nil, errNoEndpoint
	}
	inner := new(http.Request)
	*inner = *r
	inner.URL = &url.URL{Path: p, RawQuery: r.URL.RawQuery}
	inner.RequestURI = "" // the mux looks at it, and it may be "*"
	if r.Method != http.MethodPost || r.Body == nil {
		inner.Body = http.NoBody // an operation reads and bounds its own
	}
	return inner, nil
}

var errBodyTooLarge = codeBody.errorf("the body has more than %d bytes: send none, no endpoint takes one",
	maxRequestBody)

var errNoEndpoint = codeNotFound.errorf("no such endpoint: GET / lists them")

// recovered ends a request whose endpoint panicked.
func (h *Handler) recovered(w *recorder, r *http.Request) {
	p := recover()
	if p == nil {
		return
	}
	if err, ok := p.(error); ok && errors.Is(err, http.ErrAbortHandler) {
		panic(p)
	}
	h.c.Logger.Error("http handler panicked",
		"path", r.URL.Path, "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
	if w.status != 0 {
		panic(http.ErrAbortHandler) // half an answer must not look like a whole one
	}
	fail(w, errors.New("this is a bug: the node's log says more"))
}

// recorder remembers the status that was sent.
type recorder struct {
	http.ResponseWriter
	status int
	conn   *strangers.Conn // nil when it came by no Listener
}

// WriteHeader sends the status.
func (r *recorder) WriteHeader(status int) {
	if r.status == 0 {
		r.status = status
	}
	r.ResponseWriter.WriteHeader(status)
}

// Write sends a part of the body.
func (r *recorder) Write(p []byte) (int, error) {
	if r.status == 0 {
		r.status = http.StatusOK
	}
	return r.ResponseWriter.Write(p)
}

// Unwrap lets http.ResponseController find the connection.
func (r *recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

func methodNotAllowed(allowed string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Allow", allowed)
		if r.Method == http.MethodOptions { // a load balancer's usual health check
			w.WriteHeader(http.StatusNoContent)
			return
		}
		fail(w, codeMethod.errorf("this endpoint takes %s", allowed))
	}
}

func (h *Handler) notFound(w http.ResponseWriter, r *http.Request) {
	h.metrics.count("(unknown)", r.Method, http.StatusNotFound)
	fail(w, errNoEndpoint)
}

// index lists the endpoints, or sends a browser to the dashboard.
func (h *Handler) index(w http.ResponseWriter, r *http.Request) error {
	w.Header().Set("Vary", "Accept")
	if strings.Contains(r.Header.Get("Accept"), "text/html") {
		w.Header().Set("Location", "ui") // relative, so that it holds under http.StripPrefix
		w.WriteHeader(http.StatusFound)
		return nil
	}
	return answer(w, map[string]any{"node": h.node.ID(), "endpoints": h.paths})
}

// founded returns the topology, unless there is none yet.
func (h *Handler) founded() (*topology.Topology, error) {
	t := h.node.Topology()
	if !t.Founded() {
		return nil, codeNotReady.errorf("this node has not learned the topology yet: it is starting or joining")
	}
	return t, nil
}

// shown is an endpoint that answers with a part of the topology.
func shown[T any](h *Handler, part func(*topology.Topology) T) endpoint {
	return func(w http.ResponseWriter, _ *http.Request) error {
		t, err := h.founded()
		if err != nil {
			return err
		}
		return answer(w, part(t))
	}
}

// uptime returns how long the node has run.
func (h *Handler) uptime() time.Duration { return time.Since(h.c.Started) }
