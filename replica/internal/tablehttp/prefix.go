package tablehttp

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/watch"
)

const (
	defaultListEntries = 100
	maxListEntries     = 1000
	// maxDeleteKeys is the highest limit of a request that deletes a prefix in pages.
	maxDeleteKeys = 100_000
	// maxListBytes is the size at which a page ends early.
	maxListBytes = 4 << 20
	// HeartbeatInterval is how often a watch sends a comment. It is below the idle timeouts of common proxies.
	HeartbeatInterval = 15 * time.Second
	// EventWriteTimeout ends a watch whose client has stopped reading.
	EventWriteTimeout = time.Minute
)

// servePrefix serves the empty path.
func (t *Table) servePrefix(w http.ResponseWriter, r *http.Request, query url.Values) error {
	switch {
	case r.Method == http.MethodDelete:
		return t.serveDeletePrefix(w, r, query)
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		return methodNotAllowed(w, "GET, HEAD, DELETE")
	case query.Has("watch"):
		return t.serveWatchPrefix(w, r, query)
	}
	return t.serveList(w, r, query)
}

// parsePage returns the range of the page that a request selects. The caller has refused the parameters that it does
// not support.
func parsePage(query url.Values, defaultLimit, maxLimit int) (protocol.Range, error) {
	options := rawtable.ScanOptions{After: query.Get("after"), Limit: defaultLimit, Reverse: query.Has("reverse")}
	if text := query.Get("limit"); text != "" {
		limit, err := strconv.Atoi(text)
		if err != nil || limit < 1 || limit > maxLimit {
			return protocol.Range{}, fmt.Errorf("%w: the limit is %q: use 1 to %d", tableerr.ErrInvalid, text, maxLimit)
		}
		options.Limit = limit
	}
	keys, err := options.Range(query.Get("prefix"))
	if cursor := query.Get("cursor"); cursor != "" && err == nil {
		keys.Start, err = parseCursor(&keys, cursor)
	}
	return keys, err
}

// The cursor of a page is the last key of the previous page, followed by one of these bytes.
const (
	forwardCursor = "\x00"
	reverseCursor = "\x01"
)

func cursorSuffix(keys *protocol.Range) string {
	if keys.Reverse {
		return reverseCursor
	}
	return forwardCursor
}

// pageCursor returns the cursor of the page of a range that follows lastKey.
func pageCursor(keys *protocol.Range, lastKey string) string {
	return base64.RawURLEncoding.EncodeToString([]byte(lastKey + cursorSuffix(keys)))
}

// parseCursor returns the start of the page that has a cursor. It refuses a cursor from another range, which would
// repeat or skip keys.
func parseCursor(keys *protocol.Range, cursor string) (start string, err error) {
	decoded, err := base64.RawURLEncoding.DecodeString(cursor)
	if err != nil {
		return "", fmt.Errorf("%w: the cursor is malformed: use that of the previous page", tableerr.ErrInvalid)
	}
	lastKey, hasDirection := strings.CutSuffix(string(decoded), cursorSuffix(keys))
	if !hasDirection || !strings.HasPrefix(lastKey, keys.Prefix) {
		return "", fmt.Errorf("%w: the cursor is not for this prefix and order: "+
			"use that of the previous page, and keep its prefix and reverse", tableerr.ErrInvalid)
	}
	return keys.StartAfter(lastKey), nil
}

func (t *Table) serveList(w http.ResponseWriter, r *http.Request, query url.Values) error {
	if err := checkParameters(query, "prefix", "after", "reverse", "limit", "cursor", "keys_only"); err != nil {
		return err
	}
	keys, err := parsePage(query, defaultListEntries, maxListEntries)
	if err != nil {
		return err
	}
	limit := keys.Limit
	keys.Limit++ // One more record shows whether there is another page.
	keys.KeysOnly = query.Has("keys_only")
	page := struct {
		Entries []json.RawMessage `json:"entries"`
		Cursor  string            `json:"cursor,omitempty"`
	}{Entries: []json.RawMessage{}}
	lastKey := ""
	size := 0
	for record, err := range t.raw.Scan(r.Context(), keys) {
		if err != nil {
			return err
		}
		if len(page.Entries) == limit || size >= maxListBytes {
			page.Cursor = pageCursor(&keys, lastKey)
			break
		}
		document := t.appendEntry(r.Context(), nil, record, !keys.KeysOnly)
		page.Entries = append(page.Entries, document)
		size += len(document)
		lastKey = record.Name
	}
	// The request has reserved maxListBytes, and the last entry may exceed that.
	release, err := policy.ReserveBytes(r.Context(), int64(max(size-maxListBytes, 0)))
	if err != nil {
		return err
	}
	defer release()
	return writeJSON(w, http.StatusOK, page)
}

func (t *Table) serveDeletePrefix(w http.ResponseWriter, r *http.Request, query url.Values) error {
	if err := checkParameters(query, "prefix", "all", "limit", "cursor"); err != nil {
		return err
	}
	if (query.Get("prefix") == "") != query.Has("all") {
		return fmt.Errorf("%w: the request needs either a non-empty prefix, or all=true for every key",
			tableerr.ErrInvalid)
	}
	if preconditionsOf(r) != (preconditions{}) || r.Header.Get("Idempotency-Key") != "" {
		return fmt.Errorf("%w: deleting a prefix is not atomic: remove If-Match, If-None-Match and Idempotency-Key",
			tableerr.ErrInvalid)
	}
	page, err := parsePage(query, 0, maxDeleteKeys)
	if err != nil {
		return err
	}
	deleted, lastKey, err := t.raw.DeleteRange(r.Context(), page)
	if err != nil {
		return err
	}
	result := map[string]any{"deleted": deleted}
	if page.Limit > 0 && deleted == page.Limit {
		result["cursor"] = pageCursor(&page, lastKey)
	}
	return writeJSON(w, http.StatusOK, result)
}

func (t *Table) serveWatch(w http.ResponseWriter, r *http.Request, key string, query url.Values) error {
	if err := cmp.Or(checkParameters(query, "watch"), t.raw.Check(r.Context(), key, t.raw.Timeout())); err != nil {
		return err
	}
	return t.streamEvents(w, r, false, func(ctx context.Context) iter.Seq2[watch.Event, error] {
		return t.raw.Watch(ctx, key)
	})
}

// resyncEventID is the ID of a resync event, and stands for the zero Cursor. With an empty ID, a browser would
// send no Last-Event-ID, and the cursor in its URL would resume a watch whose state it has dropped.
const resyncEventID = "resync"

const (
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

// eventID returns the ID for an event with a cursor. If the cursor needs more than maxBytes, the ID starts a new
// listing instead. Otherwise the server would refuse every attempt to reconnect.
func eventID(cursor watch.Cursor, maxBytes int) string {
	id := cursor.String()
	if len(id) > min(maxPlainEventIDBytes, maxBytes) {
		id = cursor.CompressedString()
	}
	if len(id) > maxBytes {
		return resyncEventID
	}
	return id
}

func (t *Table) serveWatchPrefix(w http.ResponseWriter, r *http.Request, query url.Values) error {
	prefix := query.Get("prefix")
	if err := checkParameters(query, "watch", "prefix", "cursor"); err != nil {
		return err
	}
	// A browser repeats the original URL when it reconnects, so the header is newer than the parameter.
	var cursor watch.Cursor
	if id := cmp.Or(r.Header.Get("Last-Event-ID"), query.Get("cursor")); id != resyncEventID {
		if err := cursor.UnmarshalText([]byte(id)); err != nil {
			return err
		}
	}
	if err := cursor.Check(t.raw.Name(), prefix); err != nil {
		return err
	}
	if err := t.raw.Check(r.Context(), prefix, t.raw.Timeout()); err != nil {
		return err
	}
	// A client that lost its connection during a listing has no cursor, and must drop what it has received.
	return t.streamEvents(w, r, cursor.IsZero(), func(ctx context.Context) iter.Seq2[watch.Event, error] {
		return t.raw.WatchPrefix(ctx, prefix, cursor)
	})
}

// streamEvents sends a watch as server-sent events until the watch ends or the client leaves. Each event counts
// toward the client's byte limit while it is sent. If an event does not fit, the watch ends with ErrTooManyBytes.
func (t *Table) streamEvents(
	w http.ResponseWriter, r *http.Request, resync bool, events func(context.Context) iter.Seq2[watch.Event, error],
) error {
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // nginx buffers responses by default.
	if r.Method == http.MethodHead {
		return nil
	}
	stream := eventStream{writer: w, controller: http.NewResponseController(w)}
	if err := stream.controller.Flush(); errors.Is(err, http.ErrNotSupported) {
		return fmt.Errorf("the ResponseWriter cannot flush: give the middleware's wrapper an Unwrap method: %w", err)
	}
	var heartbeats sync.WaitGroup
	defer heartbeats.Wait()
	ctx, cancel := context.WithCancel(policy.MarkForClient(r.Context()))
	defer cancel()
	stream.cancel = cancel
	heartbeats.Go(func() { stream.sendHeartbeats(ctx) })

	maxIDBytes := maxEventIDBytes(r)
	if resync {
		stream.send(t.formatEvent(ctx, watch.Event{Kind: watch.Resync}, nil, maxIDBytes))
	}
	for event, err := range events(ctx) {
		if ctx.Err() != nil {
			break
		}
		text := t.formatEvent(ctx, event, err, maxIDBytes)
		release, err := policy.ReserveBytes(ctx, int64(len(text)))
		if err != nil {
			stream.send(t.formatEvent(ctx, watch.Event{}, err, maxIDBytes))
			break
		}
		stream.send(text)
		release()
	}
	return nil
}

func (t *Table) formatEvent(ctx context.Context, event watch.Event, err error, maxIDBytes int) []byte {
	name := event.Kind.String()
	var document any = struct{}{}
	switch event.Kind {
	case watch.Put, watch.Delete, watch.Expire:
		document = json.RawMessage(t.appendEntry(ctx, nil, &event.Record, event.Kind == watch.Put))
	case watch.Synced, watch.Resync:
	default:
		name = "failure" // EventSource uses "error" for its connection.
		_, document = describeError(err)
	}
	data, _ := json.Marshal(document) // The documents have only strings, numbers and valid JSON.
	text := fmt.Appendf(nil, "event: %s\ndata: %s\n", name, data)
	if event.Kind == watch.Resync {
		text = fmt.Appendf(text, "id: %s\n", resyncEventID)
	} else if !event.Cursor.IsZero() {
		text = fmt.Appendf(text, "id: %s\n", eventID(event.Cursor, maxIDBytes))
	}
	return append(text, '\n')
}

// eventStream writes to the response of a watch. Its methods may be called concurrently.
type eventStream struct {
	mu         sync.Mutex
	writer     http.ResponseWriter
	controller *http.ResponseController
	// cancel ends the watch after a failed write.
	cancel context.CancelFunc
}

func (s *eventStream) send(text []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// This replaces the server's WriteTimeout. A writer without deadlines has no timeout to replace.
	_ = s.controller.SetWriteDeadline(time.Now().Add(EventWriteTimeout))
	_, err := s.writer.Write(text) //#nosec G705 -- the content type is text/event-stream
	if err != nil || s.controller.Flush() != nil {
		s.cancel()
	}
}

// sendHeartbeats also keeps the write deadline from passing while the watch is idle.
func (s *eventStream) sendHeartbeats(ctx context.Context) {
	ticker := time.NewTicker(HeartbeatInterval)
	defer ticker.Stop()
	for {
		s.send([]byte(": heartbeat\n\n"))
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}
