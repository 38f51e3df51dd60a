package node

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/http/route"
	"github.com/skshohagmiah/clusterkit/internal/transport/keyed"
)

// mount admits the application's requests: those of its handler on HTTPAddr, and those of its own servers.
// Its methods are safe for concurrent use.
type mount struct {
	handler atomic.Pointer[http.Handler] // nil until the application mounts one
	server  *http.Server                 // set during Start, before the node joins
	own     appServers                   // the servers of Serve
	// refuses is true while a node that leaves is being removed. That can be canceled, so the listener stays open.
	refuses atomic.Bool
	// hasRoutingClients is true once a request has come from a client that follows the topology.
	hasRoutingClients atomic.Bool
}

// reroutingDelay is how long a stopping node gives such clients to learn of its handover. If it closed an idle
// connection just as a client sends on it, that client could not tell whether its request has run.
const reroutingDelay = 250 * time.Millisecond

// admit returns a handler that tracks the requests of next, so that a stopping node can wait for them.
func (m *mount) admit(requests *inflight.Requests, grace inflight.Grace, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		request := requests.Begin(r.Context(), grace)
		defer request.End()
		if r.Header[keyed.AttemptHeader] != nil {
			m.hasRoutingClients.Store(true)
		}
		if m.refuses.Load() {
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

// closeListeners refuses new connections, and closes the others once they are idle. It does not wait.
func (m *mount) closeListeners() {
	done, cancel := context.WithCancel(context.Background())
	cancel()
	m.shutDownHTTPAddr(done)
	m.own.CloseListeners()
}

// shutDown is like closeListeners, and waits until the connections are closed or ctx is done.
func (m *mount) shutDown(ctx context.Context) {
	m.closeListeners()
	m.shutDownHTTPAddr(ctx)
	m.own.Shutdown(ctx)
}

// shutDownHTTPAddr does nothing without a mounted handler, so that the API serves until the node has stopped.
func (m *mount) shutDownHTTPAddr(ctx context.Context) {
	if m.handler.Load() != nil {
		_ = m.server.Shutdown(ctx) // The task "http" closes the connections that remain.
	}
}

// closeOwnServers ends the application's servers on a node that has terminated. After a graceful stop, they have
// ended already. After a failure, their requests get flushTimeout to report it to their clients.
func (m *mount) closeOwnServers(requests *inflight.Requests) {
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	m.own.Shutdown(ctx)
	requests.NewDrain(0, route.ErrStopped).CancelAll() // A server does not close hijacked connections.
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
