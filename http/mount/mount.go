// Package mount ties the application's HTTP handlers and servers to the life of a node. It is not public API.
//
// A server and a node need each other until the end. Suppose that a pod gets SIGTERM while it serves a request of 2 s,
// and its load balancer takes 4 s to notice. If the server stops first, it refuses 4 s of requests. If the node stops
// first, the request in flight loses its tables. The node therefore stops the servers in the middle of its own
// shutdown: [Servers.CloseListeners] after the 4 s, and [Servers.Shutdown] after the requests have ended.
package mount

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/http/route"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/httpauth"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/keyed"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// FlushTimeout limits how long a stopping node waits for its servers to send the responses of finished requests.
const FlushTimeout = time.Second

// Mount admits the application's requests: those of its handler on HTTPAddr, and those of its own servers.
// Its methods are safe for concurrent use.
type Mount struct {
	Requests inflight.Requests // those of the routes, the mounted handler and the application's servers
	API      *ckhttp.Handler
	handler  atomic.Pointer[http.Handler] // nil until the application mounts one
	Server   *http.Server                 // set during Start, before the node joins
	Own      Servers                      // the servers of Serve
	// Refuses is true while a node that leaves is being removed. That can be canceled, so the listener stays open.
	Refuses atomic.Bool
	// hasRoutingClients is true once a request has come from a client that follows the topology.
	hasRoutingClients atomic.Bool
}

// reroutingDelay is how long a stopping node gives such clients to learn of its handover. If it closed an idle
// connection just as a client sends on it, that client could not tell whether its request has run.
const reroutingDelay = 250 * time.Millisecond

// AwaitRerouting waits for reroutingDelay if the node has had such clients, or until ctx is done.
func (m *Mount) AwaitRerouting(ctx context.Context) {
	if m.hasRoutingClients.Load() {
		wakeup.Sleep(ctx, reroutingDelay)
	}
}

// Admit returns a handler that tracks the requests of next, so that a stopping node can wait for them.
func (m *Mount) Admit(grace inflight.Grace, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		request := m.Requests.Begin(r.Context(), grace)
		defer request.End()
		if r.Header[keyed.AttemptHeader] != nil {
			m.hasRoutingClients.Store(true)
		}
		if m.Refuses.Load() {
			keyed.MarkRefused(w, r.Header.Get(keyed.AttemptHeader))
			w.Header().Set("Connection", "close")
			w.Header().Set("Retry-After", "1")
			http.Error(w, "clusterkit: this node is leaving: send the request again", http.StatusServiceUnavailable)
			return
		}
		defer route.AttachConn(request, w)()
		response := &mountedResponse{w, request, route.StreamDetector{Mark: request.MarkStream}}
		defer response.stream.Stop()
		r = keyed.HideAttempt(r.WithContext(request.Context()))
		defer route.RemoveMultipartFiles(r) // The server removes only those of its own copy of the request.
		next.ServeHTTP(response, r)
		// A canceled handler may have given up, and the server would complete its response. A route ends its own.
		if errors.Is(context.Cause(request.Context()), route.ErrStopped) && !request.HasEnteredRoute() {
			panic(http.ErrAbortHandler)
		}
	})
}

// SetHandler mounts a handler on HTTPAddr. It returns topology.ErrConflict if there is one already.
func (m *Mount) SetHandler(handler http.Handler) error {
	if !m.handler.CompareAndSwap(nil, &handler) {
		return fmt.Errorf("%w: a handler is already mounted: combine the handlers with an http.ServeMux",
			topology.ErrConflict)
	}
	return nil
}

// ServeHTTP passes a request at HTTPAddr to the API or to the mounted handler.
func (m *Mount) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if mounted := m.handler.Load(); mounted != nil && !m.API.Serves(r) {
		m.API.ServeApplication(w, r, *mounted)
		return
	}
	m.API.ServeHTTP(w, withTLSState(r))
}

// withTLSState sets Request.TLS. The HTTP server leaves that field nil because the listener wraps its TLS connections.
func withTLSState(r *http.Request) *http.Request {
	if state := certs.ConnectionState(r); state != nil {
		r = r.WithContext(r.Context()) // Copy r, because a handler must not modify the server's request.
		r.TLS = state
	}
	return r
}

// Guard sets Request.TLS and rejects the requests from untrusted pages. It also rejects those for other
// hosts, or only marks them if acceptsAnyHost is set.
func Guard(hosts, origins []string, acceptsAnyHost bool, next http.Handler) http.Handler {
	guard := httpauth.NewGuard(hosts...).TrustOrigins(origins...)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r = withTLSState(r)
		err := guard.Check(r, r.TLS != nil)
		switch {
		case errors.Is(err, httpauth.ErrUnknownHost) && acceptsAnyHost:
			httpauth.MarkUnknownHost(r)
			next.ServeHTTP(w, r)
		case errors.Is(err, httpauth.ErrUnknownHost):
			http.Error(w, err.Error(), http.StatusMisdirectedRequest)
		case err != nil:
			http.Error(w, err.Error()+": add the origin of your own front end to Security.TrustedOrigins",
				http.StatusForbidden)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// CloseListeners refuses new connections, and closes the others once they are idle. It does not wait.
func (m *Mount) CloseListeners() {
	done, cancel := context.WithCancel(context.Background())
	cancel()
	m.shutDownHTTPAddr(done)
	m.Own.CloseListeners()
}

// ShutDown is like CloseListeners, and waits until the connections are closed or ctx is done.
func (m *Mount) ShutDown(ctx context.Context) {
	m.CloseListeners()
	m.shutDownHTTPAddr(ctx)
	m.Own.Shutdown(ctx)
}

// shutDownHTTPAddr does nothing without a mounted handler, so that the API serves until the node has stopped.
func (m *Mount) shutDownHTTPAddr(ctx context.Context) {
	if m.handler.Load() != nil {
		_ = m.Server.Shutdown(ctx) // The task "http" closes the connections that remain.
	}
}

// CloseOwnServers ends the application's servers on a node that has terminated. After a graceful stop, they have
// ended already. After a failure, their requests get FlushTimeout to report it to their clients.
func (m *Mount) CloseOwnServers() {
	ctx, cancel := context.WithTimeout(context.Background(), FlushTimeout)
	defer cancel()
	m.Own.Shutdown(ctx)
	m.Requests.NewDrain(0, route.ErrStopped).CancelAll() // A server does not close hijacked connections.
}

// mountedResponse notices when a response becomes a stream. It has all optional methods of net/http's writer for
// HTTP/1.1. Over HTTP/2, Hijack returns http.ErrNotSupported.
type mountedResponse struct {
	http.ResponseWriter
	request *inflight.Request
	stream  route.StreamDetector
}

func (w *mountedResponse) begin(status int) {
	header := w.Header()
	w.stream.Begin(status, header, header["Content-Encoding"] != nil)
}

// WriteHeader implements http.ResponseWriter.
func (w *mountedResponse) WriteHeader(status int) {
	w.begin(status)
	w.ResponseWriter.WriteHeader(status)
}

// FlushError flushes for http.ResponseController.
func (w *mountedResponse) FlushError() error {
	w.begin(http.StatusOK)
	w.stream.Flushed()
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Flush implements http.Flusher.
func (w *mountedResponse) Flush() { _ = w.FlushError() }

// Hijack implements http.Hijacker.
func (w *mountedResponse) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffer, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err == nil {
		w.request.MarkStream()
	}
	return conn, buffer, err
}

// ReadFrom implements io.ReaderFrom.
func (w *mountedResponse) ReadFrom(r io.Reader) (int64, error) { return io.Copy(w.ResponseWriter, r) }

// CloseNotify implements http.CloseNotifier, which gin requires for streams.
func (w *mountedResponse) CloseNotify() <-chan bool {
	closed := make(chan bool, 1)
	context.AfterFunc(w.request.Context(), func() { closed <- true })
	return closed
}

// Unwrap gives http.ResponseController access to the server's writer.
func (w *mountedResponse) Unwrap() http.ResponseWriter { return w.ResponseWriter }
