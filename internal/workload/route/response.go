package route

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/ownership"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// interruptDelay is how long a handler may use its connection after the ownership has ended, for example to send a
// WebSocket close frame.
const interruptDelay = 200 * time.Millisecond

// ownedResponse is the ResponseWriter of a handler on the owner. It detects streams. When the ownership ends, it also
// interrupts the handler's reads and writes, which a canceled context does not.
type ownedResponse struct {
	http.ResponseWriter
	hold         *ownership.Hold
	stopWatching func() bool
	status       int // the final status, or 0 if the handler has written none

	mu          sync.Mutex
	hijacked    *hijackedConn
	timer       *time.Timer // calls interrupt
	interrupted bool        // the connection has an expired deadline
	detached    bool        // the ResponseWriter must not be used by the timer
}

func newOwnedResponse(w http.ResponseWriter, hold *ownership.Hold) *ownedResponse {
	r := &ownedResponse{ResponseWriter: w, hold: hold}
	r.stopWatching = context.AfterFunc(hold.Context(), r.scheduleInterrupt)
	return r
}

func (r *ownedResponse) lostOwnership() bool {
	return errors.Is(context.Cause(r.hold.Context()), topology.ErrNotPrimary)
}

func (r *ownedResponse) scheduleInterrupt() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.detached && (r.lostOwnership() || r.hijacked != nil) {
		r.timer = time.AfterFunc(interruptDelay, r.interrupt)
	}
}

func (r *ownedResponse) interrupt() {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.detached:
	case r.hijacked != nil:
		_ = r.hijacked.Close()
	default:
		controller := http.NewResponseController(r.ResponseWriter)
		readErr := controller.SetReadDeadline(time.Now())
		writeErr := controller.SetWriteDeadline(time.Now())
		r.interrupted = readErr == nil || writeErr == nil
	}
}

// detach prevents a later interrupt, and closes a hijacked connection. It may be called more than once.
func (r *ownedResponse) detach() {
	r.stopWatching()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.detached = true
	if r.timer != nil {
		r.timer.Stop()
	}
	if r.hijacked != nil {
		_ = r.hijacked.Close()
	}
}

// finish completes the response after the handler has returned.
func (r *ownedResponse) finish() {
	if r.hijacked != nil {
		// The handler may have passed the connection to other goroutines. It belongs to the hold until it closes.
		if !wakeup.Wait(r.hold.Context(), r.hijacked.closed) {
			grace, cancel := context.WithTimeout(context.Background(), interruptDelay)
			defer cancel()
			wakeup.Wait(grace, r.hijacked.closed)
		}
		return
	}
	r.detach()
	// After status 101 without a hijack, no handler speaks the protocol that the client now expects.
	if r.interrupted || r.status == http.StatusSwitchingProtocols {
		panic(http.ErrAbortHandler) // The server must not reuse the connection.
	}
	// A handler that has lost its key may have given up. The server would complete its response as a success.
	switch {
	case !r.lostOwnership():
	case r.status == 0:
		writeUnknown(r.ResponseWriter)
	case r.status == http.StatusOK && !revealsTruncation(r.Header()):
		panic(http.ErrAbortHandler)
	}
}

// framedTypes are the prefixes of the content types that mark their own end, or that have none.
var framedTypes = []string{"application/grpc", "application/connect+", "text/event-stream"}

// revealsTruncation reports whether a client cannot mistake a part of the response for all of it.
func revealsTruncation(header http.Header) bool {
	isType := func(prefix string) bool { return strings.HasPrefix(header.Get("Content-Type"), prefix) }
	return header.Get("Content-Length") != "" || slices.ContainsFunc(framedTypes, isType)
}

// WriteHeader implements http.ResponseWriter.
func (r *ownedResponse) WriteHeader(status int) {
	if status >= http.StatusOK || status == http.StatusSwitchingProtocols {
		r.status = cmp.Or(r.status, status)
	}
	r.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (r *ownedResponse) Write(p []byte) (int, error) {
	r.status = cmp.Or(r.status, http.StatusOK)
	return r.ResponseWriter.Write(p)
}

// FlushError flushes for http.ResponseController.
func (r *ownedResponse) FlushError() error {
	r.status = cmp.Or(r.status, http.StatusOK)
	r.hold.MarkStream()
	return http.NewResponseController(r.ResponseWriter).Flush()
}

// Flush implements http.Flusher.
func (r *ownedResponse) Flush() { _ = r.FlushError() }

// Hijack implements http.Hijacker.
func (r *ownedResponse) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	if r.lostOwnership() {
		return nil, nil, topology.ErrNotPrimary
	}
	conn, buffered, err := http.NewResponseController(r.ResponseWriter).Hijack()
	if err != nil {
		return nil, nil, err
	}
	r.hold.MarkStream()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.hijacked = &hijackedConn{Conn: conn, closed: make(chan struct{})}
	return r.hijacked, buffered, nil
}

// Unwrap gives http.ResponseController access to the server's writer.
func (r *ownedResponse) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// hijackedConn is a connection that reports when it is closed.
type hijackedConn struct {
	net.Conn
	once   sync.Once
	closed chan struct{}
}

// Close implements net.Conn.
func (c *hijackedConn) Close() error {
	defer c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}
