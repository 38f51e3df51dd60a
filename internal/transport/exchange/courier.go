package exchange

import (
	"cmp"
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

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/internal/transport/pool"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// PieceBytes is the best size for the pieces of a large Message.
	PieceBytes = 1 << 20
	// MaxHandlers is how many requests of other nodes a Courier serves concurrently.
	MaxHandlers = 16 << 10
	// stripes is the number of offers among which a message's pieces are dealt. The other node takes from all of them
	// concurrently, so that each round trip carries several.
	stripes = 8
	// maxPieces limits a message to a terabyte.
	maxPieces = 1 << 20
	// offerTimeout is how long a Courier keeps the rest of a message while the other node does not ask for it.
	offerTimeout = 30 * time.Second
)

// A frame has this form, in which a message has its first pieces, and offers the others:
//
//	kind (1) | number of offered pieces (4, little-endian) | ID of the first offer (8) | bytes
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
	frame, offers := c.pack((*buffer)[:0], request)
	*buffer = frame
	defer func() {
		for _, offer := range offers {
			c.offers.Withdraw(offer.id)
		}
	}()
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
			frame, offers := c.pack(nil, response)
			request.Respond(frame)
			for _, offer := range offers {
				wakeup.Wait(lifetime, offer.ended)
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

// pack appends a frame with the first pieces of m to b, and offers the others.
func (c *Courier) pack(b []byte, m Message) (frame []byte, offers []pendingOffer) {
	inline, size := 0, 0
	for ; inline < len(m) && (inline == 0 || size+len(m[inline]) <= PieceBytes); inline++ {
		size += len(m[inline])
	}
	// A restarted node must not serve the ID of its earlier process.
	first := rand.Uint64() //#nosec G404 -- only authenticated nodes can ask for an offer
	for i, piece := range m[inline:] {
		id := first + uint64(i%stripes) //#nosec G115 -- not negative
		if ended := c.offers.Add(id, piece); i < stripes {
			offers = append(offers, pendingOffer{id: id, ended: ended})
		}
	}
	frame = appendHeader(slices.Grow(b, frameHeaderBytes+size), kindMessage, len(m)-inline, first)
	for _, piece := range m[:inline] {
		frame = append(frame, piece...)
	}
	return frame, offers
}

type pendingOffer struct {
	id    uint64
	ended <-chan struct{}
}

// unpack returns the message that a frame of another node begins. It has at least one piece, which may be empty.
func (c *Courier) unpack(ctx context.Context, nodeID string, lane int, frame []byte) (Message, error) {
	if len(frame) < frameHeaderBytes || frame[0] != kindMessage {
		return nil, errMalformed
	}
	offered, first := int(binary.LittleEndian.Uint32(frame[1:])), binary.LittleEndian.Uint64(frame[5:])
	if offered > maxPieces {
		return nil, errMalformed
	}
	m := make(Message, 1+offered)
	if m[0] = frame[frameHeaderBytes:]; offered == 0 {
		return m, nil
	}
	taking, ctx := errgroup.WithContext(ctx)
	for stripe := range min(offered, stripes) {
		taking.Go(func() (err error) {
			take := appendHeader(nil, kindTake, 0, first+uint64(stripe)) //#nosec G115 -- not negative
			for i := 1 + stripe; i < len(m); i += stripes {
				if m[i], err = Call(ctx, c.conns, nodeID, lane, take); err != nil || len(m[i]) == 0 {
					return cmp.Or(err, errOfferEnded)
				}
			}
			_, _ = Call(ctx, c.conns, nodeID, lane, take) // This ends the offer, which would otherwise expire.
			return nil
		})
	}
	if err := taking.Wait(); err != nil {
		// The error must not match rpc.ErrNotSent, which would deny that the request has arrived.
		return nil, errors.New("take the rest of a message: " + err.Error())
	}
	return m, nil
}

func refusal(reason error) []byte {
	return append(appendHeader(nil, kindRefused, 0, 0), reason.Error()...)
}

func appendHeader(b []byte, kind byte, offered int, offer uint64) []byte {
	b = binary.LittleEndian.AppendUint32(append(b, kind), uint32(offered)) //#nosec G115 -- the pieces are in memory
	return binary.LittleEndian.AppendUint64(b, offer)
}
