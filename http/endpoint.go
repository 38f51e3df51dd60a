package http

import (
	"context"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// Endpoint is one method of one path, with the rule for who may call it. To add one, put a line such as this into
// readRoutes, operationRoutes or an [Extension], and describe it in openapi.yaml:
//
//	Post("/rebalance/resume", PermOperate, h.CommandEndpoint(fsm.ResumeMoves{}))
//
// The tests of replica/internal/endpoints check the permission and the description of every endpoint, because only
// a node with tables has them all.
type Endpoint struct {
	// Method and Path form a pattern of [http.ServeMux]. GET includes HEAD.
	Method, Path string
	// Permission is required.
	Permission Permission
	Serve      ServeFunc
	// Query lists the allowed query parameters.
	Query []string
	// LimitsQuery lifts the limit on the length of the URI, for an endpoint of an Extension that has a name in its
	// path and limits its parameters itself.
	LimitsQuery bool

	rule  Rule
	scans bool
}

// ServeFunc handles a request. If it returns an error, the caller writes the error response.
type ServeFunc func(http.ResponseWriter, *http.Request) error

// Rule reports whether an authenticated client may make a request. action describes the request for an error message.
type Rule func(*access.Client, *http.Request) (allowed bool, action string)

// AnyQuery is the Endpoint.Query that allows all query parameters. It is for pages, metrics and health
// checks, to which browsers, scrapers and load balancers add parameters of their own.
var AnyQuery = []string{"*"}

// Get returns an endpoint for GET and HEAD.
func Get(path string, required Permission, serve ServeFunc, query ...string) Endpoint {
	return Endpoint{Method: http.MethodGet, Path: path, Permission: required, Serve: serve, Query: query}
}

// Post returns an endpoint for POST.
func Post(path string, required Permission, serve ServeFunc, query ...string) Endpoint {
	return Endpoint{Method: http.MethodPost, Path: path, Permission: required, Serve: serve, Query: query}
}

// OnlyIf returns e with a rule that a client must pass in addition to the Permission. No anonymous client passes.
func (e Endpoint) OnlyIf(rule Rule) Endpoint {
	e.rule = rule
	return e
}

// Scanning returns e with the rate limit of a request that visits every partition.
func (e Endpoint) Scanning() Endpoint {
	e.scans = true
	return e
}

func (e Endpoint) checkRule(r *http.Request) error {
	if e.rule == nil {
		return nil
	}
	client := access.FromContext(r.Context())
	if client == nil { // The rule would take it for the application itself, which has all rights.
		return codeUnauthorized.errorf("%v", errNoToken)
	}
	if allowed, action := e.rule(client, r); !allowed {
		return codeDenied.errorf("%s", client.Denial(action))
	}
	return nil
}

// Extension is what package replica adds to the API. Its functions are called concurrently.
type Extension struct {
	Endpoints []Endpoint
	// Status, unless it is nil, adds its part to GET /status and returns its warnings. It may block until ctx is done.
	Status func(ctx context.Context, status *httpjson.TableStatus) []public.Problem
}

// routeTable holds all endpoints of a handler. It is immutable.
type routeTable struct {
	extension Extension
	mux       *http.ServeMux
	paths     []string // the endpoints that GET / lists
	// named has the patterns of the extension that have a wildcard. One without a method has the zero Endpoint.
	named map[string]Endpoint
}

// Extend serves an extension in place of the previous one. It may be called while the handler serves. Like
// [http.ServeMux.Handle], it panics if two endpoints conflict. It also panics if one has no Permission.
func (h *Handler) Extend(extension Extension) {
	table := &routeTable{extension: extension, mux: http.NewServeMux(), named: make(map[string]Endpoint)}
	handle := func(pattern, path string, serve http.HandlerFunc) {
		table.mux.Handle(pattern, h.metrics.instrument(strings.TrimSuffix(path, "{$}"), serve))
	}
	listed := slices.Concat(h.readRoutes(), h.operationRoutes(), extension.Endpoints)
	for _, e := range listed {
		table.paths = append(table.paths, strings.TrimPrefix(e.Method+" "+e.Path, "GET "))
	}
	// GET / does not list these routes. The pattern "/{$}" matches only the root path.
	unlisted := append(uiRoutes(), Get("/{$}", PermRead, h.serveIndex, AnyQuery...))
	methodsByPath := make(map[string][]string)
	for _, e := range append(listed, unlisted...) {
		if e.Permission == 0 {
			panic(fmt.Sprintf("http: %s %s has no Permission: say who may call it", e.Method, e.Path))
		}
		handle(e.Method+" "+e.Path, e.Path, h.protect(e))
		methodsByPath[e.Path] = append(methodsByPath[e.Path], strings.Replace(e.Method, "GET", "GET, HEAD", 1))
	}
	// A pattern without a method receives the methods that were not registered above.
	for path, methods := range methodsByPath {
		handle(path, path, methodNotAllowed(strings.Join(methods, ", ")))
	}
	table.mux.HandleFunc("/", h.notFound)
	for _, e := range extension.Endpoints {
		if strings.Contains(e.Path, "{") {
			table.named[e.Method+" "+e.Path], table.named[e.Path] = e, Endpoint{}
		}
	}
	h.routes.Store(table)
}

// findNamed returns the endpoint of a request whose path has a name that the application has chosen. Unlike an ID,
// such a name may be "a//b" or "..", so only the escaped form of the path must be canonical.
func (t *routeTable) findNamed(r *http.Request) (e Endpoint, found bool) {
	if escaped := r.URL.EscapedPath(); path.IsAbs(escaped) && escaped == path.Clean(escaped) {
		_, pattern := t.mux.Handler(r)
		e, found = t.named[pattern]
	}
	return e, found
}

// ServeStream calls serve as one of the handler's event streams. Close cancels the context of its request.
func (h *Handler) ServeStream(w http.ResponseWriter, r *http.Request, serve ServeFunc) error {
	release, err := h.admitStream(r, "close some watches")
	if err != nil {
		return err
	}
	defer release()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(h.ctx, cancel)()
	return serve(w, r.WithContext(ctx))
}
