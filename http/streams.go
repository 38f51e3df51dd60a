package http

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/layers"
	"github.com/skshohagmiah/clusterkit/internal/streams"
)

// stream makes the connection of a request a stream of the application's own.
func (h *Handler) stream(w http.ResponseWriter, r *http.Request) error {
	if !strings.EqualFold(r.Header.Get("Upgrade"), streams.Upgrade) {
		return codeBadRequest.errorf("this is for streams: send Connection: Upgrade and Upgrade: %s", streams.Upgrade)
	}
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return errNotStreamed
	}
	if rec, ok := w.(*recorder); ok {
		rec.status = http.StatusSwitchingProtocols
	}
	if n := buffered.Reader.Buffered(); n > 0 {
		early, _ := buffered.Peek(n) // it is there
		conn = layers.Unread(conn, early)
	}
	if _, err := fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n",
		streams.Upgrade); err != nil {
		_ = conn.Close()
		return nil
	}
	h.node.Take(conn)
	return nil
}

var errNotStreamed = codeNotImplemented.errorf("application streams need a direct HTTP/1.1 connection to the " +
	"node's own HTTPAddr")
