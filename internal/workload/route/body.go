package route

import (
	"errors"
	"io"
	"net"
	"net/http"
	"reflect"
	"sync"
	"sync/atomic"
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
type requestBody struct {
	spawn     func(func()) // see Config.Go
	source    io.Reader    // nil if the request has none
	remaining int64        // the unread bytes of the body; negative if its length is unknown
	isTouched atomic.Bool  // Read has been called
	consumed  atomic.Bool
	err       atomic.Pointer[error] // set if the body has failed

	// The HTTP/2 transport shows the end of an exchange by closing the body, and the other by closing the connection.
	closed     chan struct{} // has an element after Close
	connClosed <-chan struct{}
	stopped    bool // Read has left a goroutine behind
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
	if b.stopped || len(b.closed) > 0 {
		return 0, http.ErrBodyReadAfterClose
	}
	if b.remaining > 0 && b.remaining <= shortBodyBytes {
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

func (b *requestBody) readSource(p []byte) (int, error) {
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
	select {
	case b.closed <- struct{}{}:
	default:
	}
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
	out.Body = b
	frameBody(out)
	if in.ProtoMajor == 1 {
		detachLimits(in.Body)
	}
}

var limitType = reflect.TypeOf(http.MaxBytesReader(nil, nil, 0)).Elem()

// detachLimits makes each http.MaxBytesReader in body forget its ResponseWriter. The limit still applies.
//
// Such a reader sets the header "Connection: close" from within Read. Another goroutine reads a forwarded body, so
// that would race with the response. The route closes the connection itself; see allowEarlyResponse.
// net/http has no way to ask for this, so the function changes a private field. If a release of Go renames it,
// a test fails.
func detachLimits(body any) {
	const maxLayers = 100
	for layer, depth := reflect.ValueOf(body), 0; depth < maxLayers; depth++ {
		if layer = reflect.Indirect(layer); layer.Kind() != reflect.Struct {
			return
		}
		if layer.Type() == limitType {
			if writer := layer.FieldByName("w"); writer.CanAddr() {
				reflect.NewAt(writer.Type(), writer.Addr().UnsafePointer()).Elem().SetZero()
			}
		}
		layer = wrappedBody(layer)
	}
}

// wrappedBody returns the body in a field of a struct, or the zero Value if it has none.
func wrappedBody(wrapper reflect.Value) reflect.Value {
	for i := range wrapper.NumField() {
		switch field := wrapper.Field(i); field.Type() {
		case reflect.TypeFor[io.ReadCloser](), reflect.TypeFor[io.Closer]():
			return field.Elem()
		}
	}
	return reflect.Value{}
}

// isOpen reports whether the client may still be sending.
func (b *requestBody) isOpen() bool { return b.source != nil && !b.consumed.Load() }
