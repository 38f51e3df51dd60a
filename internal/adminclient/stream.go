package adminclient

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// StreamIdleTimeout is how long an event stream may be idle before the client closes it.
// It spans three of the API's heartbeats.
const StreamIdleTimeout = 45 * time.Second

// initialLineBytes is the initial size of the buffer for one line of an event stream.
const initialLineBytes = 64 << 10

// ErrStreamIdle ends a stream that was idle for StreamIdleTimeout.
var ErrStreamIdle = errors.New("no data received for 45s")

// Event is one server-sent event (SSE).
type Event struct {
	ID, Name string
	Data     []byte
}

// StreamEvents opens /events and calls handle for each event. It resumes after lastEventID, or
// starts with a snapshot if lastEventID is empty. It returns only when the stream fails or
// is closed, so the error is never nil.
func (c Client) StreamEvents(ctx context.Context, lastEventID string, handle func(Event) error) error {
	return c.StreamFrom(ctx, c.Addr.Base.JoinPath("events"), lastEventID, StreamHandler{Event: handle})
}

// StreamHandler receives a stream. An error of its functions ends the stream.
type StreamHandler struct {
	// Open, if set, gets the response's header before the first event.
	Open  func(http.Header)
	Event func(Event) error
	// Flush, if set, is called before each wait for the node, when Event has got all events that have arrived.
	Flush func() error
}

// StreamFrom is like StreamEvents for any URL.
func (c Client) StreamFrom(ctx context.Context, u *url.URL, lastEventID string, handler StreamHandler) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	header := http.Header{"Accept": {"text/event-stream"}}
	if lastEventID != "" {
		header.Set("Last-Event-ID", lastEventID)
	}
	resp, err := c.Send(ctx, http.MethodGet, u, nil, header)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if contentType := resp.Header.Get("Content-Type"); !strings.HasPrefix(contentType, "text/event-stream") {
		return NotAPIError(resp.Request.URL, fmt.Sprintf("content type %q", contentType))
	}
	if handler.Open != nil {
		handler.Open(resp.Header)
	}
	idle := time.AfterFunc(StreamIdleTimeout, func() { cancel(ErrStreamIdle) })
	defer idle.Stop()
	err = ReadEvents(streamBody{body: resp.Body, idle: idle, flush: handler.Flush}, handler.Event)
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	return err
}

// streamBody runs the idle timer only during a read, so that a slow handler does not make the stream idle.
type streamBody struct {
	body  io.Reader
	idle  *time.Timer
	flush func() error
}

// Read implements io.Reader.
func (s streamBody) Read(b []byte) (int, error) {
	if s.flush != nil {
		if err := s.flush(); err != nil {
			return 0, err
		}
	}
	s.idle.Reset(StreamIdleTimeout)
	defer s.idle.Stop()
	return s.body.Read(b)
}

// ReadEvents parses server-sent events from r, and calls handle for each complete one. At the end of the input it
// returns io.ErrUnexpectedEOF.
func ReadEvents(r io.Reader, handle func(Event) error) error {
	lines := bufio.NewScanner(r)
	lines.Buffer(make([]byte, 0, initialLineBytes), MaxResponseBytes)
	var e Event
	for lines.Scan() {
		line := lines.Bytes()
		if len(line) == 0 {
			if e.Data != nil {
				if err := handle(e); err != nil {
					return err
				}
			}
			e = Event{}
			continue
		}
		name, value, _ := bytes.Cut(line, []byte(":"))
		value = bytes.TrimPrefix(value, []byte(" "))
		switch string(name) {
		case "id":
			e.ID = string(value)
		case "event":
			e.Name = string(value)
		case "data":
			if e.Data != nil {
				e.Data = append(e.Data, '\n')
			}
			e.Data = append(e.Data, value...)
		}
	}
	if err := lines.Err(); err != nil {
		return err
	}
	return io.ErrUnexpectedEOF
}
