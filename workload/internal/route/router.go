package route

import (
	"context"
	"log/slog"
	"maps"
	"math"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/workload/internal/hold"
)

const (
	// maxHeaderBytes fits the largest headers that an entry node accepts by default, and their envelope. That may have
	// a form of 10 MiB, which escaping makes up to five times as large.
	maxHeaderBytes = 64 << 20
)

// Config holds the dependencies of a Router. All fields are required.
type Config struct {
	attach.WorkloadHost
	// Holds admits the requests that this node serves itself.
	Holds *hold.Set
	// Forwards records the results of forwarded requests, for the health of the cluster.
	Forwards *Forwards
}

// Router holds the routes of one node. It is safe for concurrent use.
type Router struct {
	config   Config
	lifetime context.Context
	server   *http.Server // serves the requests that other nodes forward
	shares   *shares
	cancels  sync.Map // the context.CancelCauseFunc of each request that server is serving, by target.id
	// stopping is set by BeginStop, and refusesClients by RefuseClients.
	stopping, refusesClients atomic.Bool

	mu     sync.RWMutex
	routes map[string]*Route
	peers  map[string]*transports
}

// NewRouter returns a Router without routes. Its connections close when c.Lifetime is canceled.
func NewRouter(c Config) *Router {
	r := &Router{config: c, lifetime: c.Lifetime, routes: make(map[string]*Route), peers: make(map[string]*transports)}
	r.shares = newShares(c.MaxConns)
	//#nosec G112 -- only authenticated nodes connect. They close idle connections, which avoids a race with a request.
	r.server = &http.Server{
		Handler:        guardConnection(http.HandlerFunc(r.serveForwarded)),
		MaxHeaderBytes: maxHeaderBytes,
		ErrorLog:       slog.NewLogLogger(c.Logger.Handler(), slog.LevelWarn),
		Protocols:      new(http.Protocols),
		HTTP2:          serverHTTP2Config(),
		// The entry node has applied the program's limit, and middleware and the envelope have added to the headers.
		MaxHeaderValueCount: math.MaxInt,
	}
	r.server.Protocols.SetHTTP1(true)
	r.server.Protocols.SetUnencryptedHTTP2(true) // The cluster port provides TLS.
	return r
}

// Add returns a new route. The name must be unique.
func (r *Router) Add(
	name string, keyOf func(*http.Request) string, handler http.Handler, options attach.Options,
) *Route {
	route := &Route{
		router: r, workload: topology.Workload{Kind: topology.WorkloadRoute, Name: name},
		keyOf: keyOf, handler: handler, options: options,
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.routes[name] = route
	return route
}

// Routes returns all routes, in no particular order.
func (r *Router) Routes() []*Route {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.Collect(maps.Values(r.routes))
}

// Serve serves the requests that other nodes forward, until the lifetime ends or Shutdown is called.
// The listener must yield only connections from authenticated nodes.
func (r *Router) Serve(l net.Listener) {
	context.AfterFunc(r.lifetime, func() { _ = r.server.Close() })
	_ = r.server.Serve(lingerListener(l)) // The cluster port reports why it has closed.
}

// serveForwarded serves a request from another node.
func (r *Router) serveForwarded(w http.ResponseWriter, request *http.Request) {
	if request.URL.Path == stopPath { // A client's path follows pathPrefix, so only a node can send this one.
		if cancel, isRunning := r.cancels.Load(request.URL.RawQuery); isRunning {
			cancel.(context.CancelCauseFunc)(ownership.ErrRequestStopped)
		}
		return
	}
	e, err := openEnvelope(request)
	if err != nil {
		failure{http.StatusBadRequest, err.Error()}.respond(w, request)
		return
	}
	link := newLinkWriter(w, request, e)
	r.serveEnvelope(link, e)
	link.finish()
}

// serveEnvelope gives a forwarded request its role and its deadline, and passes it to its route.
func (r *Router) serveEnvelope(w http.ResponseWriter, e envelope) {
	request := e.request
	r.mu.RLock()
	route := r.routes[e.to.route]
	r.mu.RUnlock()
	if route == nil || route.handler == nil { // The sender's topology describes an earlier process of this node.
		writeUnavailable(w, request, e.to.attemptID, errUndeclared)
		return
	}
	release, err := r.shares.admit(request)
	if err != nil {
		route.counts[outcomeUnavailable].Add(1)
		writeUnavailable(w, request, e.to.attemptID, err)
		return
	}
	defer release()
	if e.client != (access.Identity{}) {
		resolved, err := r.config.Policy.Client(e.client)
		if err != nil {
			failure{http.StatusForbidden, strings.TrimPrefix(err.Error(), "clusterkit: ")}.respond(w, request)
			return
		}
		request = request.WithContext(access.NewContext(request.Context(), resolved))
	}
	if e.timeout > 0 {
		ctx, cancel := context.WithTimeout(request.Context(), e.timeout)
		defer cancel()
		request = request.WithContext(ctx)
	}
	ctx, cancel := context.WithCancelCause(request.Context())
	defer cancel(nil)
	r.cancels.Store(e.to.id, cancel)
	defer r.cancels.Delete(e.to.id)
	route.dispatch(w, request.WithContext(ctx), e.to)
}

// BeginStop tells the router that the node is about to release its lease. The router then forwards without one.
func (r *Router) BeginStop() { r.stopping.Store(true) }

// RefuseClients makes the routes respond to new requests of clients with "has not run".
func (r *Router) RefuseClients() { r.refusesClients.Store(true) }

// Shutdown stops accepting requests from other nodes, and waits until it has sent its responses or ctx is done.
func (r *Router) Shutdown(ctx context.Context) {
	_ = r.server.Shutdown(ctx) // The end of the lifetime closes the connections that remain.
}
