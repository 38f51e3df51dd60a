package lease

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"time"
)

// Frame kinds. Either the leader dials the node, or the node dials the leader and sends a reverse-dial
// frame. The leader then sends a hello that names the incarnation it expects, and that incarnation
// echoes it. After this handshake the leader sends pings and grants, and the node responds to each ping
// with a pong. A node that has restarted responds to a hello for its earlier incarnation with a report,
// and closes the stream.
//
//	hello         version, incarnation, UUID length, UUID
//	reverse dial  the same fields, for the dialing node
//	ping          term, round, announced lease duration
//	pong          term, round, request, remaining time of leases from earlier terms
//	grant         request, registration, lease duration counted from the request
//	report        term, remaining time of leases from earlier terms
//
// Integers are big-endian. Durations are in nanoseconds and never exceed the expiry bound of
// MaxDuration.
//
// A padding frame may precede any frame. The leader pads its hellos and an occasional ping, and the
// node pads its responses to those. This detects a path that drops full-size packets (an MTU black
// hole).
const (
	frameHello byte = iota + 1
	framePing
	framePong
	frameGrant
	framePadding
	frameReverseDial
	frameReport
)

const (
	wireVersion  = 5
	maxUUID      = 64
	paddingBytes = 1500 // more than the payload of one Ethernet packet
	uint64Bytes  = 8
	// helloHeaderBytes covers the version, the incarnation and the UUID length.
	helloHeaderBytes = 1 + uint64Bytes + 1
	// maxFrame is the size of a padding frame plus the largest hello. Each starts with a kind byte.
	maxFrame = (1 + paddingBytes) + (1 + helloHeaderBytes + maxUUID)
)

// padding is pseudorandom so that a tunnel cannot compress it.
var padding = func() (b [paddingBytes]byte) {
	_, _ = rand.NewChaCha8([32]byte{}).Read(b[:]) //#nosec G404 -- padding is not secret; Read never fails
	return b
}()

// errMalformedFrame means that a stream carries data that is not a valid frame.
var errMalformedFrame = errors.New("lease: malformed frame")

// frame is a decoded frame of any kind. Fields that its kind does not use are zero.
type frame struct {
	kind                 byte
	term, round, request uint64
	registration         uint64
	duration             time.Duration // the lease duration; in a pong or report, the time left on earlier leases
	node                 Incarnation
	padded               bool // a padding frame precedes this frame
}

// integerFields returns the fields that precede the duration in a ping, pong, grant or report, in wire
// order. It returns nil for other kinds.
func (f *frame) integerFields() []*uint64 {
	switch f.kind {
	case framePing:
		return []*uint64{&f.term, &f.round}
	case framePong:
		return []*uint64{&f.term, &f.round, &f.request}
	case frameGrant:
		return []*uint64{&f.request, &f.registration}
	case frameReport:
		return []*uint64{&f.term}
	}
	return nil
}

// append appends the encoded frame to b.
func (f frame) append(b []byte) []byte {
	if f.padded {
		b = append(append(b, framePadding), padding[:]...)
	}
	b = append(b, f.kind)
	if f.kind == frameHello || f.kind == frameReverseDial {
		b = append(b, wireVersion)
		b = binary.BigEndian.AppendUint64(b, f.node.Number)
		b = append(b, byte(len(f.node.UUID))) //#nosec G115 -- a UUID has 36 bytes
		return append(b, f.node.UUID...)
	}
	for _, n := range f.integerFields() {
		b = binary.BigEndian.AppendUint64(b, *n)
	}
	return binary.BigEndian.AppendUint64(b, uint64(f.duration)) //#nosec G115 -- a duration is not negative
}

// frameReader decodes frames without allocating for each one. It buffers, so that frames that arrive
// together cost one system call.
type frameReader struct{ buf *bufio.Reader }

func newFrameReader(r io.Reader) frameReader {
	return frameReader{bufio.NewReaderSize(r, paddingBytes)}
}

// next reads one frame.
func (r frameReader) next() (frame, error) {
	kind, err := r.buf.ReadByte()
	padded := kind == framePadding
	if err == nil && padded {
		if _, err = r.take(paddingBytes); err == nil {
			kind, err = r.buf.ReadByte()
		}
	}
	if err != nil {
		return frame{}, err
	}
	f := frame{kind: kind, padded: padded}
	if kind == frameHello || kind == frameReverseDial {
		f.node, err = r.readIncarnation()
		return f, err
	}
	numbers := f.integerFields()
	if numbers == nil {
		return frame{}, fmt.Errorf("%w: kind %d", errMalformedFrame, kind)
	}
	b, err := r.take(uint64Bytes*len(numbers) + uint64Bytes) // the integer fields and the duration
	if err != nil {
		return frame{}, err
	}
	for _, n := range numbers {
		*n, b = binary.BigEndian.Uint64(b), b[uint64Bytes:]
	}
	f.duration = time.Duration(binary.BigEndian.Uint64(b)) //#nosec G115 -- negative values are rejected below
	if f.duration < 0 || f.duration > expiryBound(MaxDuration) {
		return frame{}, fmt.Errorf("%w: duration %v is out of range", errMalformedFrame, f.duration)
	}
	return f, nil
}

// readIncarnation reads the body of a hello or reverse-dial frame.
func (r frameReader) readIncarnation() (Incarnation, error) {
	b, err := r.take(helloHeaderBytes)
	if err != nil {
		return Incarnation{}, err
	}
	version, number, length := b[0], binary.BigEndian.Uint64(b[1:]), int(b[1+uint64Bytes])
	if version != wireVersion || length == 0 || length > maxUUID {
		return Incarnation{}, fmt.Errorf("%w: hello has version %d and a UUID of %d bytes",
			errMalformedFrame, version, length)
	}
	uuid, err := r.take(length)
	return Incarnation{UUID: string(uuid), Number: number}, err
}

// take returns the next n bytes. The slice is valid until the next read.
func (r frameReader) take(n int) ([]byte, error) {
	b, err := r.buf.Peek(n)
	_, _ = r.buf.Discard(len(b)) // cannot fail, because the bytes are buffered
	return b, err
}
