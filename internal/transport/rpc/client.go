package rpc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Client makes calls over one connection. Its methods are safe for concurrent use.
type Client struct {
	connection *connection
	wake       chan struct{}
	fragments  assembler // used only by the reader
	pool       sync.Pool // of *call; not global, because a channel must stay in its synctest bubble

	mu     sync.Mutex
	lastID uint64
	calls  map[uint64]*call
	queue  sendQueue
	err    error // set when the connection has ended
}

type call struct {
	request  outgoing
	ctx      context.Context
	lane     int
	response []byte
	err      error
	done     chan struct{} // receives one value when the call leaves Client.calls
}

// NewClient returns a client that owns conn. The caller must call Run or Close. Calls wait until Run starts.
func NewClient(conn net.Conn) *Client {
	c := &Client{
		connection: newConnection(conn),
		wake:       make(chan struct{}, 1),
		fragments:  make(assembler),
		calls:      make(map[uint64]*call),
	}
	c.pool.New = func() any { return &call{done: make(chan struct{}, 1)} }
	c.connection.wake = c.wake
	c.connection.fill = c.fill
	c.connection.handle = c.handle
	return c
}

// Run carries calls until ctx is done, Close is called or the connection fails. It then closes the connection,
// fails all calls and returns the cause, which is never nil. Call it at most once.
func (c *Client) Run(ctx context.Context) error {
	err := c.connection.run(ctx)
	if errors.Is(err, ctx.Err()) || errors.Is(err, ErrClosed) {
		c.failCalls(ErrClosed) // A caller must not mistake the error of this context for that of its own.
	} else {
		c.failCalls(fmt.Errorf("%w: %w", ErrClosed, err))
	}
	return err
}

// Close closes the connection and fails all current and future calls with ErrClosed. It does not wait for Run.
func (c *Client) Close() {
	c.failCalls(ErrClosed)
	c.connection.fail(ErrClosed)
}

// Call sends request and returns the response, which the caller owns. It does not retain request after it returns.
// The server learns the remaining timeout of ctx, and is notified if the call ends without a response.
//
// Requests on one lane are sent in order. Lanes share the connection equally by bytes, in both directions.
// At most eight payloads above 16 KiB are in transit in each direction, and further ones wait for their turn.
// The client buffers one write of about 64 KiB. Call waits for its lane's turn, and does not copy request until then.
//
// The error matches ctx.Err(), ErrAborted, ErrClosed or ErrTooLarge. If it also matches ErrNotSent, the server did not
// receive the request. Otherwise the server may have received it.
func (c *Client) Call(ctx context.Context, lane int, request []byte) ([]byte, error) {
	if len(request) > MaxPayload {
		return nil, notSent(ErrTooLarge)
	}
	pending, _ := c.pool.Get().(*call)
	defer c.recycle(pending)
	pending.ctx, pending.lane = ctx, lane
	if err := c.start(pending, request); err != nil {
		return nil, notSent(err)
	}
	select {
	case <-pending.done:
	case <-ctx.Done():
		c.mu.Lock()
		if c.calls[pending.request.id] == pending {
			c.abandon(pending, ctx.Err())
		}
		c.mu.Unlock()
		<-pending.done
	}
	return pending.response, pending.err
}

// Abort fails the current calls on the lanes that match, with ErrAborted. It does not affect later calls.
// The function match must be quick and must not use the client.
func (c *Client) Abort(match func(lane int) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, pending := range c.calls {
		if match(pending.lane) {
			c.abandon(pending, ErrAborted)
		}
	}
}

func notSent(err error) error { return fmt.Errorf("%w: %w", ErrNotSent, err) }

func (c *Client) recycle(finished *call) {
	*finished = call{done: finished.done}
	c.pool.Put(finished)
}

func (c *Client) start(pending *call, request []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return c.err
	}
	c.lastID++
	lane := uint32(pending.lane) //#nosec G115 -- lanes that collide only share their turn
	pending.request = outgoing{header: header{kind: kindRequest, id: c.lastID, lane: lane}, unsent: request}
	c.calls[c.lastID] = pending
	c.queue.push(&pending.request)
	wakeup.Signal(c.wake)
	return nil
}

// abandon fails a call, and tells the server if it may have received a part of it. The caller holds c.mu.
func (c *Client) abandon(pending *call, err error) {
	request := &pending.request
	queued := request.queuedIn != nil
	if !queued || request.partial {
		c.queue.cancel(request.id)
		wakeup.Signal(c.wake)
	}
	if queued {
		c.queue.remove(request)
		err = notSent(err)
	}
	delete(c.calls, request.id)
	pending.err = err
	pending.done <- struct{}{}
}

func (c *Client) failCalls(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.err = err
	}
	for _, pending := range c.calls {
		c.abandon(pending, c.err)
	}
}

func (c *Client) fill(buf []byte) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.queue.fill(buf, c.prepare), nil
}

// prepare sets the timeout of a request, or abandons the call if its context is done. The caller holds c.mu.
func (c *Client) prepare(request *outgoing) bool {
	pending := c.calls[request.id]
	err := pending.ctx.Err()
	deadline, hasDeadline := pending.ctx.Deadline()
	if err == nil && hasDeadline {
		request.timeout = time.Until(deadline)
		if request.timeout <= 0 {
			err = context.DeadlineExceeded
		}
	}
	if err != nil {
		c.abandon(pending, err)
	}
	return err == nil
}

func (c *Client) handle(h header, payload []byte) error {
	if h.kind == kindFragment {
		return c.fragments.add(h.id, payload)
	}
	if h.kind != kindResponse {
		return h.unexpected()
	}
	response, err := c.fragments.finish(h.id, payload)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	pending := c.calls[h.id]
	if pending == nil {
		return nil // The call was abandoned.
	}
	if pending.request.queuedIn != nil {
		return h.unexpected()
	}
	delete(c.calls, h.id)
	pending.response = response
	pending.done <- struct{}{}
	return nil
}
