package rpc

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Send writes messages to a peer that runs Receive, until ctx is done or the connection fails. It then closes conn
// and returns the cause, which is never nil. Messages in flight at that time may be lost.
//
// Send calls next whenever the connection can take a message. After next returns an empty result, Send waits for a
// value on wake or for its next heartbeat. The channel needs a buffer of one and must not be closed.
//
// The function next receives an empty buffer and returns one message, usually appended to that buffer. It runs on one
// goroutine, must not block and must not retain the buffer. A message above MaxPayload causes ErrTooLarge.
//
// If next reports a message as bulk, Send writes it in segments as pacer allows. Later messages wait behind it.
func Send(
	ctx context.Context, conn net.Conn, pacer *Pacer, wake <-chan struct{},
	next func(buf []byte) (message []byte, bulk bool),
) error {
	s := &messageSender{flow: pacer.NewFlow(), next: next}
	c := newConnection(conn)
	c.wake = wake
	c.fill = s.fill
	c.onClose = s.flow.Close
	c.handle = func(h header, _ []byte) error {
		if h.kind != kindSegmentAck {
			return h.unexpected()
		}
		return s.flow.Acknowledge()
	}
	return c.run(ctx)
}

type messageSender struct {
	flow *Flow
	next func(buf []byte) (message []byte, bulk bool)
	// unsent is the rest of a bulk message.
	unsent []byte
}

func (s *messageSender) fill(buf []byte) ([]byte, error) {
	for len(buf) < batchSize && len(s.unsent) == 0 {
		// Offer the space after the header, so that a message that fits is already in place.
		buf = slices.Grow(buf, headerSize)
		start := len(buf) + headerSize
		message, bulk := s.next(buf[start:start])
		switch {
		case len(message) == 0:
			return buf, nil
		case len(message) > MaxPayload:
			return nil, fmt.Errorf("send a message of %d bytes: %w", len(message), ErrTooLarge)
		case bulk:
			s.unsent = slices.Clone(message)
		default:
			buf = header{kind: kindMessage}.append(buf, len(message))
			buf = append(buf, message...)
		}
	}
	if len(buf) > 0 {
		return buf, nil // Earlier messages do not wait for the window.
	}
	return s.appendSegment(buf)
}

func (s *messageSender) appendSegment(buf []byte) ([]byte, error) {
	size, err := s.flow.Reserve(len(s.unsent))
	if err != nil {
		return nil, err
	}
	buf = header{kind: kindSegment}.append(buf, size)
	buf = append(buf, s.unsent[:size]...)
	s.unsent = s.unsent[size:]
	if len(s.unsent) == 0 {
		s.unsent = nil
		buf = header{kind: kindMessage}.append(buf, 0)
	}
	return buf, nil
}

// Receive passes the messages from a peer that runs Send to handle, in order, until ctx is done, the connection fails
// or handle returns an error. It then closes conn and returns the cause, which is never nil.
//
// The function handle runs on the calling goroutine, and the message is valid only during the call. It may block to
// slow the sender down. Receive still sends heartbeats, and does not count that time as silence.
func Receive(ctx context.Context, conn net.Conn, handle func(message []byte) error) error {
	c := newConnection(conn)
	wake := make(chan struct{}, 1)
	c.wake = wake
	var acksDue atomic.Int64
	c.fill = func(buf []byte) ([]byte, error) {
		for len(buf) < batchSize && acksDue.Load() > 0 {
			acksDue.Add(-1)
			buf = header{kind: kindSegmentAck}.append(buf, 0)
		}
		return buf, nil
	}
	var partial []byte
	c.handle = func(h header, payload []byte) error {
		switch {
		case len(partial)+len(payload) > MaxPayload:
			return ErrTooLarge
		case h.kind == kindSegment:
			partial = append(partial, payload...)
			acksDue.Add(1)
			wakeup.Signal(wake)
			return nil
		case h.kind != kindMessage:
			return h.unexpected()
		case len(partial) > 0:
			partial = append(partial, payload...)
			payload = partial
			partial = nil
		}
		return handle(payload)
	}
	return c.run(ctx)
}
