package tablehttp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"sync"

	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/watch"
)

func (t *Table) serveWatch(w http.ResponseWriter, r *http.Request, key string, query url.Values) error {
	if err := cmp.Or(checkParameters(query, "watch"), t.raw.Check(r.Context(), key, t.raw.Timeout())); err != nil {
		return err
	}
	return t.streamEvents(w, r, false, func(ctx context.Context) iter.Seq2[watch.Event, error] {
		return t.raw.Watch(ctx, key)
	})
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
// toward the client's byte limit until it is sent. If an event does not fit, the watch ends with ErrTooManyBytes.
func (t *Table) streamEvents(
	w http.ResponseWriter, r *http.Request, resync bool, events func(context.Context) iter.Seq2[watch.Event, error],
) error {
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // nginx buffers responses by default.
	if r.Method == http.MethodHead {
		return nil
	}
	if err := http.NewResponseController(w).Flush(); errors.Is(err, http.ErrNotSupported) {
		return fmt.Errorf("the ResponseWriter cannot flush: give the middleware's wrapper an Unwrap method: %w", err)
	}
	ctx, cancel := context.WithCancel(policy.MarkForClient(r.Context()))
	defer cancel()
	stream := newEventStream(ctx, maxEventIDBytes(r))
	defer stream.held.Release()
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stream.close()
	writer.Go(func() {
		defer cancel() // A failed write ends the watch.
		stream.writeTo(w)
	})

	if resync {
		first := watch.Event{Kind: watch.Resync}
		stream.sendExempt(func(b []byte) []byte { return t.appendEvent(ctx, b, &first, nil) })
	}
	for event, err := range events(ctx) {
		if ctx.Err() != nil {
			break
		}
		err := stream.send(event.Cursor, func(b []byte) []byte { return t.appendEvent(ctx, b, &event, err) })
		if err != nil {
			stream.sendExempt(func(b []byte) []byte { return t.appendEvent(ctx, b, &watch.Event{}, err) })
			break
		}
	}
	return nil
}

// appendEvent appends the lines of an event, or of an error, except the ID of a cursor.
func (t *Table) appendEvent(ctx context.Context, b []byte, event *watch.Event, err error) []byte {
	switch event.Kind {
	case watch.Put, watch.Delete, watch.Expire:
		b = append(append(append(b, "event: "...), event.Kind.String()...), "\ndata: "...)
		b, _ = t.appendEntry(ctx, b, &event.Record, event.Kind == watch.Put) // One bad value must not end the watch.
		return append(b, '\n')
	case watch.Synced:
		return append(b, "event: synced\ndata: {}\n"...)
	case watch.Resync:
		return append(b, "event: resync\ndata: {}\nid: "+resyncEventID+"\n"...)
	}
	_, described := describeError(err)
	// EventSource uses the name "error" for its connection.
	return append(described.appendTo(append(b, "event: failure\ndata: "...)), '\n')
}
