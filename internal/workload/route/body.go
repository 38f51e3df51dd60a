package route

import (
	"errors"
	"io"
	"net/http"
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
type requestBody struct {
	source    io.Reader // nil if the request has none
	remaining int64     // the unread bytes of the body; negative if its length is unknown
	consumed  atomic.Bool
	abandoned atomic.Bool           // set before the client's request ends, after which the transport must not read
	err       atomic.Pointer[error] // set if the body has failed
}

// Read implements io.Reader. It does not use the body after its end, because the server may have closed it.
func (b *requestBody) Read(p []byte) (int, error) {
	if b.consumed.Load() {
		return 0, io.EOF
	}
	if b.abandoned.Load() {
		return 0, http.ErrBodyReadAfterClose
	}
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

// Close leaves the body open for another attempt.
func (b *requestBody) Close() error { return nil }

// attach makes b the body of out, with the content of in.
func (b *requestBody) attach(out, in *http.Request) {
	out.ContentLength = in.ContentLength
	if len(in.PostForm) > 0 {
		out.ContentLength = -1 // Middleware has read the body, and may have restored it. The envelope has the form.
	}
	if out.ContentLength == 0 || in.Body == nil {
		out.ContentLength = 0
		return
	}
	b.source, b.remaining = in.Body, out.ContentLength
	out.Body = b
	frameBody(out)
}

// isOpen reports whether the client may still be sending.
func (b *requestBody) isOpen() bool { return b.source != nil && !b.consumed.Load() }
