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

// The frames of a lease stream. The leader opens it, or the node does and says that it
// calls. The leader says hello to an incarnation; the node that is it says hello back. Then the leader sends pings,
// which the node answers with pongs, and grants.
//
//	hello  version, incarnation, length of the UUID, UUID
//	call   the same, of the node that calls
//	ping   term, round, duration of the leases that it confirms
//	pong   term, round, request, how long the record lets earlier leases go on
//	grant  request, registration, duration of the lease from the request on
//
// Times are in nanoseconds, and none is longer than the longest lease may go on.
//
// Before any of them there may be a load, as many bytes as fill a packet: hellos
// have one, and a ping now and then, and so have their answers. What a node stands
// for travels in full packets, and a path that loses those alone must not look alive.
const (
	frameHello byte = iota + 1
	framePing
	framePong
	frameGrant
	frameLoad
	frameCall
)

const (
	wireVersion = 5
	maxUUID     = 64
	loadBytes   = 1500 // no packet of an Ethernet holds them beside its headers
	maxFrame    = 1 + loadBytes + 1 + 1 + 8 + 1 + maxUUID
)

// load is what no tunnel compresses.
var load = func() (b [loadBytes]byte) {
	_, _ = rand.NewChaCha8([32]byte{}).Read(b[:]) //#nosec G404 -- what fills a packet is no secret; it never fails
	return b
}()

// errFrame means that a stream carries something else than frames.
var errFrame = errors.New("lease: malformed frame")

// frame is any of them; the fields that its kind does not have are 0.
type frame struct {
	kind                 byte
	term, round, request uint64
	registration         uint64
	d                    time.Duration // that of leases, and of a pong what is left of them
	who                  Incarnation
	loaded               bool // there is a load before it
}

// numbers returns the fields that a ping, a pong or a grant carries before its duration, in
// their order on the wire; none for any other kind.
func (f *frame) numbers() []*uint64 {
	switch f.kind {
	case framePing:
		return []*uint64{&f.term, &f.round}
	case framePong:
		return []*uint64{&f.term, &f.round, &f.request}
	case frameGrant:
		return []*uint64{&f.request, &f.registration}
	}
	return nil
}

// append adds the wire form to b.
func (f frame) append(b []byte) []byte {
	if f.loaded {
		b = append(append(b, frameLoad), load[:]...)
	}
	b = append(b, f.kind)
	if f.kind == frameHello || f.kind == frameCall {
		b = append(b, wireVersion)
		b = binary.BigEndian.AppendUint64(b, f.who.Number)
		b = append(b, byte(len(f.who.UUID))) //#nosec G115 -- this node's own, of 36 bytes
		return append(b, f.who.UUID...)
	}
	for _, n := range f.numbers() {
		b = binary.BigEndian.AppendUint64(b, *n)
	}
	return binary.BigEndian.AppendUint64(b, uint64(f.d)) //#nosec G115 -- a duration is not negative
}

// reader reads frames without allocating for each, and what has come by one call of the
// system: an idle node does little else.
type reader struct{ r *bufio.Reader }

func newReader(r io.Reader) reader { return reader{bufio.NewReaderSize(r, loadBytes)} }

// next reads one frame.
func (r reader) next() (frame, error) {
	kind, err := r.r.ReadByte()
	loaded := kind == frameLoad
	if err == nil && loaded {
		if _, err = r.take(loadBytes); err == nil {
			kind, err = r.r.ReadByte()
		}
	}
	if err != nil {
		return frame{}, err
	}
	f := frame{kind: kind, loaded: loaded}
	if kind == frameHello || kind == frameCall {
		f.who, err = r.who()
		return f, err
	}
	numbers := f.numbers()
	if numbers == nil {
		return frame{}, fmt.Errorf("%w: kind %d", errFrame, kind)
	}
	b, err := r.take(8*len(numbers) + 8)
	if err != nil {
		return frame{}, err
	}
	for _, n := range numbers {
		*n, b = binary.BigEndian.Uint64(b), b[8:]
	}
	f.d = time.Duration(binary.BigEndian.Uint64(b)) //#nosec G115 -- what is negative then is refused
	if f.d < 0 || f.d > overdue(Longest) {
		return frame{}, fmt.Errorf("%w: a lease of %v", errFrame, f.d)
	}
	return f, nil
}

// who reads what follows the kind of a hello or a call.
func (r reader) who() (Incarnation, error) {
	b, err := r.take(1 + 8 + 1)
	if err != nil {
		return Incarnation{}, err
	}
	version, number, length := b[0], binary.BigEndian.Uint64(b[1:]), int(b[9])
	if version != wireVersion || length == 0 || length > maxUUID {
		return Incarnation{}, fmt.Errorf("%w: hello of version %d with a name of %d bytes", errFrame, version, length)
	}
	uuid, err := r.take(length)
	return Incarnation{UUID: string(uuid), Number: number}, err
}

// take returns the next n bytes, until more are read.
func (r reader) take(n int) ([]byte, error) {
	b, err := r.r.Peek(n)
	_, _ = r.r.Discard(len(b)) // they are there
	return b, err
}
