package tablehttp

import (
	"net/http"

	"github.com/skshohagmiah/clusterkit/replica/internal/watch"
)

// resyncEventID is the ID of a resync event, and stands for the zero Cursor. With an empty ID, a browser would
// send no Last-Event-ID, and the cursor in its URL would resume a watch whose state it has dropped.
const resyncEventID = "resync"

const (
	// maxPartitionsForEachID is the number of a watch's partitions up to which each event has an ID. A cursor of more
	// would outweigh its event many times, so only the last event of a write has one.
	maxPartitionsForEachID = 128
	// maxPlainEventIDBytes is the length above which a cursor is compressed. Common proxies limit a header to 8 KiB.
	maxPlainEventIDBytes = 7 << 10
	// nodeAPIHeaderBytes equals the header limit of package http.
	nodeAPIHeaderBytes = 16 << 10
	// headerMarginBytes leaves room for the syntax of a request, and for headers that change between requests.
	headerMarginBytes = 512
)

// maxEventIDBytes returns the length of the longest Last-Event-ID with which the server would accept r.
func maxEventIDBytes(r *http.Request) int {
	limit := http.DefaultMaxHeaderBytes
	if server, ok := r.Context().Value(http.ServerContextKey).(*http.Server); ok && server.MaxHeaderBytes > 0 {
		limit = server.MaxHeaderBytes
	}
	if isNodeAPI(r.Context()) {
		limit = min(limit, nodeAPIHeaderBytes)
	}
	used := headerMarginBytes + len(r.RequestURI) - len(r.Header.Get("Last-Event-ID"))
	for name, values := range r.Header {
		for _, value := range values {
			used += len(name) + len(value)
		}
	}
	return limit - used
}

// appendIDLine appends the line with the ID of a cursor. If the cursor needs more than maxBytes, the ID starts a new
// listing instead. Otherwise the server would refuse every attempt to reconnect.
func appendIDLine(b []byte, encoder *watch.CursorEncoder, cursor watch.Cursor, maxBytes int) []byte {
	b = append(b, "id: "...)
	start := len(b)
	b = encoder.AppendText(b, cursor)
	if len(b)-start > min(maxPlainEventIDBytes, maxBytes) {
		b = encoder.AppendCompressedText(b[:start], cursor)
	}
	if len(b)-start > maxBytes {
		b = append(b[:start], resyncEventID...)
	}
	return append(b, '\n')
}
