// Package jsonstream exchanges JSON messages on a connection, one message per line.
//
// Nodes use it for rare requests, such as those of "clusterkit verify". The dialing node sends a task, and the other
// node responds with its progress:
//
//	→ {"partition":7}
//	← {"bytes":2097152}
//	← {"done":true}
//
// The receiver limits the size of each message, so that a faulty peer cannot exhaust its memory.
package jsonstream

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

// ErrTooLarge means that the peer has sent a message of more than Limits.ReceiveBytes.
var ErrTooLarge = errors.New("the message is too large")

// Limits bounds what a peer can cost.
type Limits struct {
	// ReceiveBytes is the maximum size of a received message, without its newline. It is required.
	// The buffer grows only as far as the messages need.
	ReceiveBytes int
	// Timeout limits each call of Send and Receive. With 0, only the stream's context limits them.
	Timeout time.Duration
}

// Stream is one end of a connection. It is not safe for concurrent use. After an error, the caller must close it.
type Stream struct {
	ctx    context.Context
	conn   net.Conn
	limits Limits
	lines  *bufio.Scanner
	// stopWatching ends the wait for ctx.
	stopWatching func() bool
}

// Open takes ownership of conn. When ctx is done, the stream closes conn, and calls that fail return the cause of ctx.
// The caller must call Close.
func Open(ctx context.Context, conn net.Conn, limits Limits) *Stream {
	s := &Stream{ctx: ctx, conn: conn, limits: limits, lines: bufio.NewScanner(conn)}
	s.lines.Buffer(nil, limits.ReceiveBytes+len("\n"))
	s.lines.Split(scanCompleteLines)
	s.stopWatching = context.AfterFunc(ctx, s.closeConn)
	return s
}

// Send writes the JSON form of a message.
func (s *Stream) Send(message any) error {
	err := s.conn.SetWriteDeadline(s.deadline())
	if err == nil {
		err = json.NewEncoder(s.conn).Encode(message) // It escapes newlines in strings, and appends one.
	}
	if err != nil {
		return cmp.Or(context.Cause(s.ctx), err)
	}
	return nil
}

// Receive waits for the next message, and decodes it like json.Unmarshal. It returns io.ErrUnexpectedEOF if the peer
// closes the connection first, and ErrTooLarge if the message exceeds the limit.
func (s *Stream) Receive(message any) error {
	// This fails only on a closed connection, whose last messages may still be in the buffer.
	_ = s.conn.SetReadDeadline(s.deadline())
	if s.lines.Scan() {
		return json.Unmarshal(s.lines.Bytes(), message)
	}
	if errors.Is(s.lines.Err(), bufio.ErrTooLong) {
		return fmt.Errorf("%w: the limit is %d bytes", ErrTooLarge, s.limits.ReceiveBytes)
	}
	return cmp.Or(context.Cause(s.ctx), s.lines.Err(), io.ErrUnexpectedEOF)
}

// Close closes the connection. It may be called more than once.
func (s *Stream) Close() {
	s.stopWatching()
	s.closeConn()
}

func (s *Stream) closeConn() { _ = s.conn.Close() } // The peer notices a missing message.

// deadline returns the deadline of a call that starts now. The zero time means that it has none.
func (s *Stream) deadline() time.Time {
	if s.limits.Timeout == 0 {
		return time.Time{}
	}
	return time.Now().Add(s.limits.Timeout)
}

// scanCompleteLines is a bufio.SplitFunc. Unlike bufio.ScanLines, it drops a last line without a newline. Such a line
// may be half of a message, and a syntax error would hide why the connection has failed.
func scanCompleteLines(data []byte, _ bool) (advance int, line []byte, err error) {
	if end := bytes.IndexByte(data, '\n'); end >= 0 {
		return end + 1, data[:end], nil
	}
	return 0, nil, nil
}
