package exchange

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/pool"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// PieceBytes is the best size for the pieces of a large Message.
	PieceBytes = 1 << 20
	// MaxHandlers is how many requests of other nodes a Courier serves concurrently.
	MaxHandlers = 16 << 10
	// offerTimeout is how long a Courier keeps the rest of a message while the other node does not ask for it.
	offerTimeout = 30 * time.Second
)

// A frame has this form, in which a message has its first pieces, and offers the others:
//
//	kind (1) | number of offered pieces (4, little-endian) | ID of the offer (8) | bytes
//
// The response to kindTake is only the piece, or empty if the offer has ended.
const frameHeaderBytes = 13

const (
	kindMessage = iota + 1
	kindTake    // asks for the next piece of an offer
	kindRefused // the handler has not run; the bytes say why
	kindFailed  // the handler has ended without a response
)

var failedFrame = [frameHeaderBytes]byte{kindFailed}

var (
	errMalformed  = errors.New("the other node has sent a malformed message")
	errOfferEnded = errors.New("the other node has dropped the rest of its message")
	errBusy       = fmt.Errorf("the node is serving %d requests already", MaxHandlers)
	// ErrNoResponse means that a handler has ended its goroutine.
	ErrNoResponse = errors.New("the handler has ended without a response")
)

// Message is a sequence of bytes in pieces, each of which has 1 to rpc.MaxPayload-13 bytes. A Courier may join pieces,
// but divides none, and modifies none.
type Message [][]byte

// Handler serves a request, and calls respond once. Its context has the caller's deadline, and ends when the caller
// leaves. For a large response, respond returns only when the caller has it, or has given up.
type Handler func(ctx context.Context, request Message, respond func(Message))

// Courier exchanges messages of any size with the couriers of the same protocol on other nodes.
// It is safe for concurrent use.
type Courier struct {
	conns    *rpc.SharedConns
	workers  *Workers
	offers   Offers[uint64, []byte]
	frames   sync.Pool // of *[]byte, for requests
	handlers atomic.Int64
}

// NewCourier returns a Courier whose connections belong to peers. Other nodes can take a large request only while Serve
// runs.
func NewCourier(peers *pool.Pool, protocol string) *Courier {
	c := &Courier{conns: rpc.NewSharedConns(peers, protocol), workers: NewWorkers()}
	c.frames.New = func() any { return new([]byte) }
	c.offers.Size, c.offers.Idle = func(piece []byte) int64 { return int64(len(piece)) }, offerTimeout
	return c
}

// Call sends a request to another node, and returns the response. Lanes share the connection equally. If the error
// matches rpc.ErrNotSent, the handler has not run, and never will.
func (c *Courier) Call(ctx context.Context, nodeID string, lane int, request Message) (Message, error) {
	buffer, _ := c.frames.Get().(*[]byte)
	defer c.frames.Put(buffer)
	frame, offer, _ := c.pack((*buffer)[:0], request)
	*buffer = frame
	if offer != 0 {
		defer c.offers.Withdraw(offer)
	}
	frame, err := Call(ctx, c.conns, nodeID, lane, frame)
	switch {
	case err != nil:
		return nil, err
	case len(frame) >= frameHeaderBytes && frame[0] == kindRefused:
		return nil, fmt.Errorf("%w: %s", rpc.ErrNotSent, frame[frameHeaderBytes:])
	case len(frame) >= frameHeaderBytes && frame[0] == kindFailed:
		return nil, ErrNoResponse
	}
	return c.unpack(ctx, nodeID, lane, frame)
}

// Serve calls handler for each request, concurrently, until ctx is done. It then closes the listener. It does not wait
// for the handlers, which may run the application's code.
func (c *Courier) Serve(ctx context.Context, listener net.Listener, handler Handler) {
	tasks := wakeup.NewTaskGroup(net.ErrClosed)
	defer tasks.Close()
	tasks.Go(func() {
		Serve(listener, tasks, func(request *rpc.Request, caller string) { c.handle(ctx, request, caller, handler) })
	})
	for wakeup.Sleep(ctx, offerTimeout/2) {
		c.offers.Expire()
	}
	_ = listener.Close() // It only unregisters the protocol.
}

// handle starts to serve a request. It does not block.
func (c *Courier) handle(lifetime context.Context, request *rpc.Request, caller string, handler Handler) {
	frame := request.Payload
	if len(frame) == frameHeaderBytes && frame[0] == kindTake {
		request.Respond(c.take(binary.LittleEndian.Uint64(frame[5:])))
		return
	}
	if c.handlers.Add(1) > MaxHandlers {
		c.handlers.Add(-1)
		request.Respond(refusal(errBusy))
		return
	}
	c.workers.Run(lifetime, func() {
		defer c.handlers.Add(-1)
		ctx, cancel := contextOf(request)
		defer cancel()
		defer request.Respond(failedFrame[:]) // Only the first response counts.
		message, err := c.unpack(ctx, caller, 0, frame)
		if err != nil {
			request.Respond(refusal(err))
			return
		}
		handler(ctx, message, func(response Message) {
			frame, _, taken := c.pack(nil, response)
			if request.Respond(frame); taken != nil {
				wakeup.Wait(lifetime, taken)
			}
		})
	})
}

// contextOf returns the context for the handler of a request.
func contextOf(request *rpc.Request) (ctx context.Context, cancel context.CancelFunc) {
	if request.Timeout > 0 {
		ctx, cancel = context.WithTimeout(context.Background(), request.Timeout)
	} else {
		ctx, cancel = context.WithCancel(context.Background())
	}
	request.OnCancel(cancel)
	return ctx, cancel
}

// take returns the next piece of an offer, or nil.
func (c *Courier) take(offer uint64) (piece []byte) {
	c.offers.Take(offer, func(pieces [][]byte) int {
		piece = pieces[0]
		return 1
	})
	return piece
}

// pack appends a frame with the first pieces of m to b. If there are others, it also returns the ID of their offer, and
// the result of Offers.Add.
func (c *Courier) pack(b []byte, m Message) (frame []byte, offer uint64, ended <-chan struct{}) {
	inline, size := 0, 0
	for ; inline < len(m) && (inline == 0 || size+len(m[inline]) <= PieceBytes); inline++ {
		size += len(m[inline])
	}
	if inline < len(m) {
		// A restarted node must not serve the ID of its earlier process.
		offer = rand.Uint64() | 1 //#nosec G404 -- only authenticated nodes can ask for an offer
		ended = c.offers.Add(offer, m[inline:]...)
	}
	frame = appendHeader(slices.Grow(b, frameHeaderBytes+size), kindMessage, len(m)-inline, offer)
	for _, piece := range m[:inline] {
		frame = append(frame, piece...)
	}
	return frame, offer, ended
}

// unpack returns the message that a frame of another node begins. It has at least one piece, which may be empty.
func (c *Courier) unpack(ctx context.Context, nodeID string, lane int, frame []byte) (Message, error) {
	if len(frame) < frameHeaderBytes || frame[0] != kindMessage {
		return nil, errMalformed
	}
	m := Message{frame[frameHeaderBytes:]}
	offered := binary.LittleEndian.Uint32(frame[1:])
	if offered == 0 {
		return m, nil
	}
	take := appendHeader(nil, kindTake, 0, binary.LittleEndian.Uint64(frame[5:]))
	for range offered {
		piece, err := Call(ctx, c.conns, nodeID, lane, take)
		if err != nil {
			// The error must not match rpc.ErrNotSent, which would deny that the request has arrived.
			return nil, errors.New("take the rest of a message: " + err.Error())
		}
		if len(piece) == 0 {
			return nil, errOfferEnded
		}
		m = append(m, piece)
	}
	_, _ = Call(ctx, c.conns, nodeID, lane, take) // This ends the offer, which would otherwise expire.
	return m, nil
}

func refusal(reason error) []byte {
	return append(appendHeader(nil, kindRefused, 0, 0), reason.Error()...)
}

func appendHeader(b []byte, kind byte, offered int, offer uint64) []byte {
	b = binary.LittleEndian.AppendUint32(append(b, kind), uint32(offered)) //#nosec G115 -- the pieces are in memory
	return binary.LittleEndian.AppendUint64(b, offer)
}
