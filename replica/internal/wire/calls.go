package wire

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
)

// Errors of Call.
var (
	// ErrBroken: the stream is, or End was called: perhaps the call was carried out.
	ErrBroken = errors.New("the connection to the node has ended")
	// ErrBusy: too much is under way on the stream. Nothing was done.
	ErrBusy = errors.New("too much is under way to the node")
)

// Serve answers what comes by a stream, until that ends or ctx does, and closes it. Ask must
// not block, and may answer later; the request is valid until it returns. An empty answer ends
// its call with ErrBroken: it is sent in the place of one that finds no room.
func Serve(ctx context.Context, stream net.Conn, ask func(request []byte, answer func([]byte))) {
	out := newFrames()
	var under atomic.Int64
	converse(ctx, stream, out, func(id uint64, request []byte) error {
		if under.Add(1) > maxCalls || !out.room() {
			return ErrBusy
		}
		ask(request, func(answer []byte) {
			if under.Add(-1); !out.put(id, answer) {
				out.put(id, nil) // who does not read loses the stream after writeWithin
			}
		})
		return nil
	})
}

// converse writes what is to be written, and takes what comes, until the stream or ctx ends.
func converse(ctx context.Context, stream net.Conn, out *frames, take func(id uint64, body []byte) error) {
	defer context.AfterFunc(ctx, func() { _ = stream.Close() })()
	done := make(chan struct{})
	var writing sync.WaitGroup
	writing.Go(func() {
		out.write(stream, done)
		_ = stream.Close()
	})
	_ = read(stream, take) // whoever asks opens another stream
	close(done)
	_ = stream.Close()
	writing.Wait()
}

// Caller asks the node at the other end of a stream. Its methods may be called concurrently.
type Caller struct {
	stream net.Conn
	out    *frames

	mu    sync.Mutex
	last  uint64
	calls map[uint64]call // nil when the stream is broken
}

type call struct {
	topic  int
	answer chan<- []byte // cap 1; nil is none
}

// New returns who asks by a stream, once Run runs.
func New(stream net.Conn) *Caller {
	return &Caller{stream: stream, out: newFrames(), calls: make(map[uint64]call)}
}

// Run carries calls and answers until the stream or ctx ends, and closes it.
func (c *Caller) Run(ctx context.Context) {
	converse(ctx, c.stream, c.out, func(id uint64, answer []byte) error {
		c.mu.Lock()
		k, ok := c.calls[id]
		delete(c.calls, id)
		c.mu.Unlock()
		if ok {
			k.answer <- append([]byte(nil), answer...)
		}
		return nil
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, k := range c.calls {
		k.answer <- nil
	}
	c.calls = nil
}

// End ends the calls whose topics are not to be asked about here any more.
func (c *Caller) End(goes func(topic int) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, k := range c.calls {
		if !goes(k.topic) {
			delete(c.calls, id)
			k.answer <- nil
		}
	}
}

// Call returns the answer to a request that concerns a topic. Errors: ErrBroken, ErrBusy,
// that of ctx: but for ErrBusy, perhaps it was carried out.
func (c *Caller) Call(ctx context.Context, topic int, request []byte) ([]byte, error) {
	answer := make(chan []byte, 1)
	c.mu.Lock()
	if c.calls == nil || len(c.calls) >= maxCalls/2 { // the node still has some that were given up
		c.mu.Unlock()
		return nil, ErrBusy
	}
	c.last++
	id := c.last
	c.calls[id] = call{topic, answer}
	c.mu.Unlock()
	forget := func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.calls, id)
	}
	if !c.out.put(id, request) {
		forget()
		return nil, ErrBusy
	}
	select {
	case b := <-answer:
		if b == nil {
			return nil, ErrBroken
		}
		return b, nil
	case <-ctx.Done():
		forget()
		return nil, ctx.Err()
	}
}
