package main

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

// streamIdleTimeout is how long an event stream may be idle before the client closes it.
// It spans three of the API's heartbeats.
const streamIdleTimeout = 45 * time.Second

// initialLineBytes is the initial size of the buffer for one line of an event stream.
const initialLineBytes = 64 << 10

var errStreamIdle = errors.New("no data received for 45s")

// serverEvent is one server-sent event (SSE).
type serverEvent struct {
	id, name string
	data     []byte
}

// streamEvents opens /events and calls handle for each event. It resumes after lastEventID, or
// starts with a snapshot if lastEventID is empty. It returns only when the stream fails or
// is closed, so the error is never nil.
func (a apiClient) streamEvents(ctx context.Context, lastEventID string, handle func(serverEvent) error) error {
	return a.streamFrom(ctx, a.Addr.base.JoinPath("events"), lastEventID, func(http.Header) {}, handle)
}

// streamFrom is like streamEvents for any URL. It calls onOpen with the response's header before the first event.
func (a apiClient) streamFrom(
	ctx context.Context, u *url.URL, lastEventID string, onOpen func(http.Header), handle func(serverEvent) error,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	header := http.Header{"Accept": {"text/event-stream"}}
	if lastEventID != "" {
		header.Set("Last-Event-ID", lastEventID)
	}
	resp, err := a.send(ctx, http.MethodGet, u, nil, header)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if contentType := resp.Header.Get("Content-Type"); !strings.HasPrefix(contentType, "text/event-stream") {
		return a.notAPIError(resp.Request.URL, fmt.Sprintf("content type %q", contentType))
	}
	onOpen(resp.Header)
	idle := time.AfterFunc(streamIdleTimeout, func() { cancel(errStreamIdle) })
	defer idle.Stop()
	err = readEvents(resp.Body, func() { idle.Reset(streamIdleTimeout) }, func(event serverEvent) error {
		idle.Stop() // a slow reader of standard output does not make the stream idle
		defer idle.Reset(streamIdleTimeout)
		return handle(event)
	})
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	return err
}

// readEvents parses server-sent events from r. It calls onLine for each line, and handle for each
// complete event. At the end of the input it returns io.ErrUnexpectedEOF.
func readEvents(r io.Reader, onLine func(), handle func(serverEvent) error) error {
	lines := bufio.NewScanner(r)
	lines.Buffer(make([]byte, 0, initialLineBytes), maxResponseBytes)
	var e serverEvent
	for lines.Scan() {
		onLine()
		line := lines.Bytes()
		if len(line) == 0 {
			if e.data != nil {
				if err := handle(e); err != nil {
					return err
				}
			}
			e = serverEvent{}
			continue
		}
		name, value, _ := bytes.Cut(line, []byte(":"))
		value = bytes.TrimPrefix(value, []byte(" "))
		switch string(name) {
		case "id":
			e.id = string(value)
		case "event":
			e.name = string(value)
		case "data":
			if e.data != nil {
				e.data = append(e.data, '\n')
			}
			e.data = append(e.data, value...)
		}
	}
	if err := lines.Err(); err != nil {
		return err
	}
	return io.ErrUnexpectedEOF
}
