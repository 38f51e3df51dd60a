package http

import (
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
)

// maxApplicationConns limits the connections to the application's handler, in addition to maxConns.
const maxApplicationConns = 10_000

// Serves reports whether the path of r belongs to the API, whatever the method is.
func (h *Handler) Serves(r *http.Request) bool {
	if allowsTrailingSlash(strings.TrimSuffix(r.URL.Path, "/")) {
		return true
	}
	_, pattern := h.routes.Load().mux.Handler(r)
	return pattern != "/"
}

// ServeApplication passes a request to the application's handler, on a server from [NewServer]. The connection then
// counts toward a separate limit, so the application's clients cannot evict those of the API. The server's read and
// write timeouts do not apply, because the handler may stream. A panic is logged, and aborts the response.
func (h *Handler) ServeApplication(w http.ResponseWriter, r *http.Request, application http.Handler) {
	conn := connOf(r)
	conn.limit.MoveToSecondaryPool()
	conn.mounted = true
	r = r.WithContext(context.WithValue(r.Context(), connInfoKey{}, conn))
	controller := http.NewResponseController(w)
	_ = controller.SetReadDeadline(time.Time{}) // These calls fail only on a closed connection.
	_ = controller.SetWriteDeadline(time.Time{})
	fault := guard.FaultOf(guard.Call(func() error {
		application.ServeHTTP(w, r)
		return nil
	}))
	if fault == nil {
		return
	}
	if fault.Value != http.ErrAbortHandler {
		h.config.Logger.Error("mounted handler panicked", "path", r.URL.Path, "panic", fault.Text, "stack", fault.Stack)
	}
	panic(http.ErrAbortHandler)
}
