package rpc

import (
	"context"
	"fmt"
	"net"
	"slices"
)

// Send writes messages to a peer that runs Receive, until ctx is done or the connection fails. It then closes conn
// and returns the cause, which is never nil. Messages in flight at that time may be lost.
//
// Send calls next whenever the connection can take a message. After next returns an empty result, Send waits for a
// value on wake or for its next heartbeat. The channel needs a buffer of one and must not be closed.
//
// The function next receives an empty buffer and returns one message, usually appended to that buffer. It runs on one
// goroutine, must not block and must not retain the buffer. A message above MaxPayload causes ErrTooLarge.
func Send(ctx context.Context, conn net.Conn, wake <-chan struct{}, next func(buf []byte) []byte) error {
	c := newConnection(conn)
	c.wake = wake
	c.handle = func(h header, _ []byte) error { return h.unexpected() }
	c.fill = func(buf []byte) ([]byte, error) {
		for len(buf) < batchSize {
			// Offer the space after the header, so that a message that fits is already in place.
			buf = slices.Grow(buf, headerSize)
			start := len(buf) + headerSize
			message := next(buf[start:start])
			if len(message) == 0 {
				break
			}
			if len(message) > MaxPayload {
				return nil, fmt.Errorf("send a message of %d bytes: %w", len(message), ErrTooLarge)
			}
			buf = header{kind: kindMessage}.append(buf, len(message))
			buf = append(buf, message...)
		}
		return buf, nil
	}
	return c.run(ctx)
}

// Receive passes the messages from a peer that runs Send to handle, in order, until ctx is done, the connection fails
// or handle returns an error. It then closes conn and returns the cause, which is never nil.
//
// The function handle runs on the calling goroutine, and the message is valid only during the call. It may block to
// slow the sender down. Receive still sends heartbeats, and does not count that time as silence.
func Receive(ctx context.Context, conn net.Conn, handle func(message []byte) error) error {
	c := newConnection(conn)
	c.fill = func(buf []byte) ([]byte, error) { return buf, nil }
	c.handle = func(h header, payload []byte) error {
		if h.kind != kindMessage {
			return h.unexpected()
		}
		return handle(payload)
	}
	return c.run(ctx)
}
