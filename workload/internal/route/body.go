package route

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

var errWrongLength = errors.New("its size differs from Request.ContentLength: " +
	"middleware that replaces the body must set that field to -1, or run inside the route")

func statusOfBodyError(err error) int {
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return http.StatusRequestEntityTooLarge
	}
	if errors.Is(err, errWrongLength) {
		return http.StatusInternalServerError
	}
	return http.StatusBadRequest
}

// requestBody is the body of a request that a node forwards.
//
// A transport does not report a failure while it is blocked in Read, and the client of a stream may send nothing for
// hours. So another goroutine reads from the client, and Read returns as soon as the exchange with the owner is over.
//
// On HTTP/1, reading the body and writing the response take turns, as in a handler with one goroutine. Suppose that
// middleware has wrapped the body in http.MaxBytesReader, which uses the ResponseWriter from within Read. If the relay
// were setting a header at that moment, the concurrent writes to the map would end the process.
type requestBody struct {
	spawn     func(func()) // see Config.Go
	source    io.Reader    // nil if the request has none
	remaining int64        // the unread bytes of the body; negative if its length is unknown
	isTouched atomic.Bool  // Read has been called
	consumed  atomic.Bool
	err       atomic.Pointer[error] // set if the body has failed
	turn      chan struct{}         // has an element during a read or a pause; nil if they need not take turns

	// hasDeadline is true if the request has one, which even a stalled read of a short body must not delay.
	hasDeadline bool

	// The HTTP/2 transport shows the end of an exchange by closing the body, and the other by closing the connection.
	closed     chan struct{} // has an element after Close
	connClosed <-chan struct{}
	stopped    bool // Read has seen that end, and may have left a goroutine behind
}

// readResult is the result of one read from the client.
type readResult struct {
	size int
	err  error
}

const (
	readBufferBytes = 32 << 10
	// shortBodyBytes is the largest rest of a body that is not worth a goroutine. It usually comes with the header.
	shortBodyBytes = 4 << 10
	// stallTimeout is how long the end of a response waits for its turn while the client sends nothing.
	stallTimeout = time.Second
)

var readBuffers = sync.Pool{New: func() any { return new([readBufferBytes]byte) }}

// begin prepares the body for a connection. The transport may have closed it after another one was unusable.
func (b *requestBody) begin(conn net.Conn) {
	if b.source == nil {
		return
	}
	if watched, ok := conn.(*watchedConn); ok {
		b.connClosed = watched.closed
	}
	select {
	case <-b.closed:
	default:
	}
}

// Read implements io.Reader. It does not use the body after its end, because the server may have closed it.
func (b *requestBody) Read(p []byte) (int, error) {
	b.isTouched.Store(true)
	if b.consumed.Load() {
		return 0, io.EOF
	}
	if b.stopped || len(b.closed) > 0 || !b.awaitTurn() {
		return 0, http.ErrBodyReadAfterClose
	}
	if b.remaining > 0 && b.remaining <= shortBodyBytes && !b.hasDeadline {
		return b.readSource(p)
	}
	buffer := readBuffers.Get().(*[readBufferBytes]byte)
	limit := min(len(p), len(buffer))
	done := make(chan readResult, 1)
	b.spawn(func() {
		size, err := b.readSource(buffer[:limit])
		done <- readResult{size, err}
	})
	select {
	case result := <-done:
		defer readBuffers.Put(buffer)
		return copy(p, buffer[:result.size]), result.err
	case <-b.closed:
	case <-b.connClosed:
	}
	b.stopped = true
	return 0, http.ErrBodyReadAfterClose
}

// awaitTurn waits for the end of a pause. It reports false if the exchange ends first.
func (b *requestBody) awaitTurn() bool {
	if b.turn == nil {
		return true
	}
	select {
	case b.turn <- struct{}{}:
		return true
	case <-b.closed:
	case <-b.connClosed:
	}
	b.stopped = true
	return false
}

// pause waits for the read in progress, and prevents further reads until endTurn. If ctx is done first, it calls
// failRead to end that read, and reports false.
//
// If the owner's response has ended, it needs no more of the body, so pause waits for at most stallTimeout.
func (b *requestBody) pause(ctx context.Context, hasEnded bool, failRead func()) bool {
	if b.turn == nil {
		return true
	}
	select {
	case b.turn <- struct{}{}:
		return true
	default:
	}
	var stalled <-chan time.Time
	if hasEnded {
		stalled = time.After(stallTimeout)
	}
	select {
	case b.turn <- struct{}{}:
		return true
	case <-ctx.Done():
	case <-stalled:
	}
	failRead()
	b.turn <- struct{}{}
	return false
}

// endTurn ends a read or a pause.
func (b *requestBody) endTurn() {
	if b.turn != nil {
		<-b.turn
	}
}

func (b *requestBody) readSource(p []byte) (int, error) {
	defer b.endTurn()
	read := b.source.Read
	if b.remaining > 0 {
		read = b.readWithinLength
	}
	n, err := read(p)
	if err == io.EOF {
		b.consumed.Store(true)
	} else if err != nil {
		b.err.Store(new(err))
	}
	return n, err
}

// readWithinLength reads from a body of known length. It withholds the last bytes until it has seen the end, because
// the handler would otherwise take the beginning of a longer body for all of it.
func (b *requestBody) readWithinLength(p []byte) (int, error) {
	n, err := b.source.Read(p)
	b.remaining -= int64(n)
	if b.remaining == 0 && err == nil {
		var extra int64
		extra, err = io.CopyN(io.Discard, b.source, 1)
		b.remaining -= extra
	}
	switch {
	case b.remaining < 0 || (b.remaining > 0 && err == io.EOF):
		return 0, errWrongLength
	case err != nil && err != io.EOF:
		return 0, err
	}
	return n, err
}

// Close makes Read fail. It leaves the client's body open for another attempt.
func (b *requestBody) Close() error {
	wakeup.Signal(b.closed)
	return nil
}

// takeBack closes the body, and reports whether the client's body is still unread.
func (b *requestBody) takeBack() bool {
	_ = b.Close()
	return !b.isTouched.Load()
}

// hasRequestBody reports whether attach would find a body in r.
func hasRequestBody(r *http.Request) bool {
	return r.Body != nil && (r.ContentLength != 0 || len(r.PostForm) > 0)
}

// attach makes b the body of out, with the content of in.
func (b *requestBody) attach(out, in *http.Request) {
	if !hasRequestBody(in) {
		return
	}
	out.ContentLength = in.ContentLength
	if len(in.PostForm) > 0 {
		out.ContentLength = -1 // Middleware has read the body, and may have restored it. The envelope has the form.
	}
	b.source, b.remaining, b.closed = in.Body, out.ContentLength, make(chan struct{}, 1)
	_, b.hasDeadline = in.Context().Deadline()
	out.Body = b
	if in.ProtoMajor == 1 {
		b.turn = make(chan struct{}, 1)
	}
}

// isOpen reports whether the client may still be sending.
func (b *requestBody) isOpen() bool { return b.source != nil && !b.consumed.Load() }
