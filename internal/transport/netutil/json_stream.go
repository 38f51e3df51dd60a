package netutil

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

// ErrMessageTooLarge means that the peer has sent a message of more than JSONLimits.ReceiveBytes.
var ErrMessageTooLarge = errors.New("the message is too large")

// JSONLimits bounds what a peer can cost.
type JSONLimits struct {
	// ReceiveBytes is the maximum size of a received message, without its newline. It is required.
	// The buffer grows only as far as the messages need.
	ReceiveBytes int
	// Timeout limits each call of Send and Receive. With 0, only the stream's context limits them.
	Timeout time.Duration
}

// JSONStream exchanges JSON messages on a connection, one message per line.
//
// Nodes use it for all their JSON calls. In "clusterkit verify", for example, the dialing node sends a task, and the
// other node responds with its progress:
//
//	→ {"partition":7}
//	← {"bytes":2097152}
//	← {"done":true}
//
// The receiver limits the size of each message, so that a faulty peer cannot exhaust its memory.
// One goroutine may send while another receives, and any may close the stream.
// After an error, the caller must close it.
type JSONStream struct {
	ctx    context.Context
	conn   net.Conn
	limits JSONLimits
	lines  *bufio.Reader
	// stopWatching ends the wait for ctx.
	stopWatching func() bool
}

// OpenJSONStream takes ownership of conn. When ctx is done, the stream closes conn, and calls that fail return
// the cause of ctx. The caller must call Close.
func OpenJSONStream(ctx context.Context, conn net.Conn, limits JSONLimits) *JSONStream {
	s := &JSONStream{ctx: ctx, conn: conn, limits: limits, lines: bufio.NewReader(conn)}
	s.stopWatching = context.AfterFunc(ctx, s.closeConn)
	return s
}

// Send writes the JSON form of a message.
func (s *JSONStream) Send(message any) error {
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
// closes the connection first, and ErrMessageTooLarge if the message exceeds the limit.
func (s *JSONStream) Receive(message any) error {
	// This fails only on a closed connection, whose last messages may still be in the buffer.
	_ = s.conn.SetReadDeadline(s.deadline())
	var line []byte
	for {
		part, err := s.lines.ReadSlice('\n')
		line = append(line, part...)
		switch {
		case len(line) > s.limits.ReceiveBytes+len("\n"):
			return fmt.Errorf("%w: the limit is %d bytes", ErrMessageTooLarge, s.limits.ReceiveBytes)
		case err == nil:
			return json.Unmarshal(line, message)
		case err == io.EOF: // The line may be half of a message, and a syntax error would hide why it has ended.
			return cmp.Or(context.Cause(s.ctx), io.ErrUnexpectedEOF)
		case err != bufio.ErrBufferFull:
			return cmp.Or(context.Cause(s.ctx), err)
		}
	}
}

// Rest returns the connection for the bytes that follow the last message, such as those of a snapshot. It keeps the
// deadlines of the last calls. Afterwards, the caller may only close the stream.
func (s *JSONStream) Rest() net.Conn {
	buffered, _ := s.lines.Peek(s.lines.Buffered()) // These bytes need no read.
	return WithPrefix(s.conn, buffered)
}

// Close closes the connection. It may be called more than once.
func (s *JSONStream) Close() {
	s.stopWatching()
	s.closeConn()
}

func (s *JSONStream) closeConn() { _ = s.conn.Close() } // The peer notices a missing message.

// deadline returns the deadline of a call that starts now. The zero time means that it has none.
func (s *JSONStream) deadline() time.Time {
	if s.limits.Timeout == 0 {
		return time.Time{}
	}
	return time.Now().Add(s.limits.Timeout)
}
