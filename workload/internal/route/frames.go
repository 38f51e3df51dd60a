package route

import (
	"bytes"
	"encoding/binary"
	"io"
	"math"
)

const (
	// maxHeldBytes is the size of the largest frame that a frameWriter holds back. It fits the largest message that a
	// gRPC client accepts by default.
	maxHeldBytes = 4<<20 + 16
	// maxIdleBytes limits the buffer that a frameWriter keeps between frames.
	maxIdleBytes = 16 << 10
)

// frameWriter passes on only whole frames: the messages of gRPC and Connect, or the frames of a WebSocket. If their
// source fails in the middle of one, the route can therefore still add a last frame that says so.
type frameWriter struct {
	// parse returns the size of the frame with which data begins, or 0 if it needs more data to tell.
	// It also reports whether the frame ends the stream.
	parse func(data []byte) (size int64, isLast bool)

	held      []byte // the beginning of a frame
	remaining int64  // the missing bytes of a frame that is too large to hold back
	begun     bool   // a frame has been passed on, at least in part
	ended     bool   // the same for the last frame
}

// write adds p to the stream. If omitLast is set, it discards a frame that would end the stream.
func (f *frameWriter) write(w io.Writer, p []byte, omitLast bool) (err error) {
	if len(f.held) > 0 {
		f.held = append(f.held, p...)
		p = f.held
	}
	var ready int64
	for {
		passed := min(f.remaining, int64(len(p))-ready)
		ready += passed
		f.remaining -= passed
		rest := p[ready:]
		if len(rest) == 0 {
			break
		}
		size, isLast := f.parse(rest)
		if size == 0 || (size > int64(len(rest)) && size <= maxHeldBytes) {
			break
		}
		if isLast && omitLast {
			p = p[:ready]
			break
		}
		f.remaining, f.begun, f.ended = size, true, f.ended || isLast
	}
	if ready > 0 {
		_, err = w.Write(p[:ready])
	}
	if f.held = append(f.held[:0], p[ready:]...); len(f.held) == 0 && cap(f.held) > maxIdleBytes {
		f.held = nil
	}
	return err
}

// canEnd reports whether a last frame may follow what has been passed on.
func (f *frameWriter) canEnd() bool { return f.parse != nil && f.remaining == 0 && !f.ended }

// The flags of the message that ends a body.
const (
	flagEndStream = 0x02 // Connect
	flagTrailers  = 0x80 // gRPC-Web
)

// parseMessage parses a message of gRPC, gRPC-Web or Connect: one byte of flags, a length, and the content.
func parseMessage(data []byte) (size int64, isLast bool) {
	const headBytes = 5
	if len(data) < headBytes {
		return 0, false
	}
	return headBytes + int64(binary.BigEndian.Uint32(data[1:])), data[0]&(flagEndStream|flagTrailers) != 0
}

// goingAway is the WebSocket frame that closes with the code 1001.
var goingAway = []byte{0x88, 2, 0x03, 0xe9}

// parseWebSocketFrame parses a frame from a server, which has no mask; see RFC 6455, section 5.2.
func parseWebSocketFrame(data []byte) (size int64, isLast bool) {
	const opcodeBits, opcodeClose = 0x0f, 8
	isLast = data[0]&opcodeBits == opcodeClose
	switch {
	case len(data) >= 2 && data[1] < 126:
		return 2 + int64(data[1]), isLast
	case len(data) >= 4 && data[1] == 126:
		return 4 + int64(binary.BigEndian.Uint16(data[2:])), isLast
	case len(data) >= 10 && data[1] == 127:
		return 10 + int64(min(binary.BigEndian.Uint64(data[2:]), math.MaxInt64-10)), isLast //#nosec G115 -- limited
	case len(data) >= 2 && data[1] > 127:
		return math.MaxInt64, false // This is no WebSocket, so everything passes.
	}
	return 0, false
}

// parseHandshake parses the response that precedes the frames of a WebSocket, as if it were a frame.
// If the response refuses the upgrade, it never ends.
func parseHandshake(data []byte) (size int64) {
	accepted := []byte("HTTP/1.1 101")
	if !bytes.HasPrefix(accepted, data[:min(len(data), len(accepted))]) || len(data) > maxHeldBytes {
		return math.MaxInt64
	}
	for line := range bytes.Lines(data) {
		size += int64(len(line))
		if string(line) == "\r\n" || string(line) == "\n" {
			return size
		}
	}
	return 0
}
