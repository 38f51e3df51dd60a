package client

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
)

var noBody io.ReadCloser = http.NoBody

// requestBody passes the body of a request from one attempt to the next, and sees to it that it is closed.
type requestBody struct {
	unread io.ReadCloser // nil while an attempt has the body
	loan   *bodyLoan     // the latest loan, if the request has no GetBody
}

// forAttempt returns the body for the attempt that ends with ctx.
func (b *requestBody) forAttempt(ctx context.Context, request *http.Request) io.ReadCloser {
	body := b.unread
	if body == noBody {
		return body
	}
	b.unread = nil
	if request.GetBody != nil {
		return body // Unwrapped, a body in memory leaves in the same packet as the header.
	}
	loan := &bodyLoan{source: body, closeSource: sync.OnceValue(body.Close)}
	context.AfterFunc(ctx, func() { _ = loan.Close() }) // Otherwise net/http would wait for a blocked read.
	b.loan = loan
	return loan
}

// reclaim takes back a body that the attempt has not begun to read. It reports whether b has an unread body.
func (b *requestBody) reclaim() bool {
	if b.loan != nil && b.loan.state.CompareAndSwap(loanOpen, loanReclaimed) {
		b.unread = b.loan.source
	}
	return b.unread != nil
}

// rewind prepares the body for another attempt.
func (b *requestBody) rewind(request *http.Request) (err error) {
	if b.reclaim() {
		return nil
	}
	if request.GetBody == nil {
		return errors.New(`cannot send the body again: set Request.GetBody, or the header "Expect: 100-continue"`)
	}
	b.unread, err = request.GetBody()
	return err
}

// close closes the body, unless that is up to net/http.
func (b *requestBody) close() {
	if b.reclaim() {
		_ = b.unread.Close()
	}
}

// The states of a bodyLoan.
const (
	loanOpen int32 = iota
	loanRead
	loanReclaimed
)

// bodyLoan is a body that belongs to net/http from its first read. Without it, a failed dial would close the body.
type bodyLoan struct {
	source      io.ReadCloser
	closeSource func() error
	state       atomic.Int32
}

func (l *bodyLoan) Read(p []byte) (int, error) {
	l.state.CompareAndSwap(loanOpen, loanRead)
	if l.state.Load() != loanRead {
		return 0, http.ErrBodyReadAfterClose
	}
	return l.source.Read(p)
}

func (l *bodyLoan) Close() error {
	if l.state.Load() != loanRead {
		return nil
	}
	return l.closeSource()
}

// afterResponse calls done once, when the response has ended or has become an upgraded connection.
func afterResponse(response *http.Response, done func()) {
	if response.Body == noBody || response.StatusCode == http.StatusSwitchingProtocols {
		done()
		return
	}
	response.Body = &responseBody{response.Body, sync.OnceFunc(done)}
}

type responseBody struct {
	source io.ReadCloser
	done   func()
}

func (b *responseBody) Read(p []byte) (int, error) {
	n, err := b.source.Read(p)
	if err != nil {
		b.done()
	}
	return n, err
}

func (b *responseBody) Close() error {
	defer b.done()
	return b.source.Close()
}
