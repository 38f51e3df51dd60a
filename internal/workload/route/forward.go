package route

import (
	"context"
	"errors"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/topology"
)

// discardLog replaces the standard logger, to which ReverseProxy would report every broken stream.
var discardLog = log.New(io.Discard, "", 0)

// forward sends a request to the primary and relays the response. It returns an error only if it has sent nothing.
func (rt *Route) forward(w http.ResponseWriter, r *http.Request, primary *topology.Node, to target) error {
	exchange := new(exchange)
	ctx := context.WithValue(r.Context(), exchangeKey{}, exchange)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { exchange.maybeSent.Store(true) },
	})
	r = r.WithContext(ctx)
	if len(r.PostForm) > 0 {
		r.ContentLength = -1 // Middleware has read the body, and may have restored it. The envelope has the form.
	}
	if r.ContentLength != 0 && r.Body != nil {
		exchange.body = r.Body
		exchange.remaining = r.ContentLength
		r.Body = exchange
	}

	var failure error
	var responseBody io.Closer
	proxy := httputil.ReverseProxy{
		Transport:  rt.router.peerFor(primary).transportFor(r),
		BufferPool: &rt.router.buffers,
		ErrorLog:   discardLog,
		Rewrite:    func(request *httputil.ProxyRequest) { sealEnvelope(request, to, w.Header()) },
		ModifyResponse: func(response *http.Response) error {
			responseBody = response.Body
			rt.counts[outcomeForwarded].Add(1)
			// The response has the preset headers as the handler has left them.
			maps.DeleteFunc(w.Header(), func(name string, _ []string) bool { return !connectionHeaders[name] })
			exchange.allowEarlyResponse(w, r)
			return nil
		},
		ErrorHandler: func(_ http.ResponseWriter, _ *http.Request, err error) { failure = err },
	}
	proxy.ServeHTTP(w, r)
	if failure == nil {
		return nil
	}
	if responseBody != nil {
		_ = responseBody.Close() // ReverseProxy leaves the connection open if it cannot relay an upgrade.
	}
	rt.router.config.Logger.Debug("forwarding failed", "route", to.route, "primary", primary.ID, "error", failure)
	if !exchange.maybeSent.Load() {
		return errUnreachable
	}
	exchange.allowEarlyResponse(w, r)
	if bodyErr := exchange.bodyErr.Load(); bodyErr != nil {
		rt.counts[outcomeInvalid].Add(1)
		http.Error(w, "clusterkit: cannot forward the body: "+(*bodyErr).Error(), statusOfBodyError(*bodyErr))
		return nil
	}
	rt.counts[outcomeUnknown].Add(1)
	writeUnknown(w)
	return nil
}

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

// exchange is the state of one attempt to forward a request. It also wraps the request's body.
type exchange struct {
	// maybeSent is set when the transport has a connection for the request, before it writes or reads anything.
	maybeSent atomic.Bool

	body      io.Reader // nil if the request has none
	remaining int64     // the unread bytes of the body; negative if its length is unknown
	consumed  atomic.Bool
	bodyErr   atomic.Pointer[error] // set if the body has failed
}

type exchangeKey struct{}

// Read implements io.Reader. It does not use the body after its end, because the server may have closed it.
func (e *exchange) Read(p []byte) (int, error) {
	if e.consumed.Load() {
		return 0, io.EOF
	}
	read := e.body.Read
	if e.remaining > 0 {
		read = e.readWithinLength
	}
	n, err := read(p)
	if err == io.EOF {
		e.consumed.Store(true)
	} else if err != nil {
		e.bodyErr.Store(new(err))
	}
	return n, err
}

// readWithinLength reads from a body of known length. It withholds the last bytes until it has seen the end, because
// the handler would otherwise take the beginning of a longer body for all of it.
func (e *exchange) readWithinLength(p []byte) (int, error) {
	n, err := e.body.Read(p)
	e.remaining -= int64(n)
	if e.remaining == 0 && err == nil {
		var extra int64
		extra, err = io.CopyN(io.Discard, e.body, 1)
		e.remaining -= extra
	}
	switch {
	case e.remaining < 0 || (e.remaining > 0 && err == io.EOF):
		return 0, errWrongLength
	case err != nil && err != io.EOF:
		return 0, err
	}
	return n, err
}

// Close leaves the body open for another attempt.
func (e *exchange) Close() error { return nil }

// allowEarlyResponse lets an HTTP/1 response begin while the client is still sending. By default, the server would
// discard the rest of the body. The connection cannot be reused, because the transport may still read from it.
func (e *exchange) allowEarlyResponse(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor == 1 && e.body != nil && !e.consumed.Load() {
		_ = http.NewResponseController(w).EnableFullDuplex() // A writer without this method has nothing to enable.
		w.Header().Set("Connection", "close")
	}
}

var errConnectionLost = errors.New("the connection failed after the request may have been sent")

// preventReplay is the Proxy function of a transport, and selects no proxy. When a reused connection fails,
// http.Transport sends a GET request again, although the handler may have run. It has no option against that, but
// it calls Proxy before each attempt.
func preventReplay(r *http.Request) (*url.URL, error) {
	if r.Context().Value(exchangeKey{}).(*exchange).maybeSent.Load() {
		return nil, errConnectionLost
	}
	return nil, nil
}

// copyBufferBytes is the size of the buffer that ReverseProxy would otherwise allocate for each response.
const copyBufferBytes = 32 << 10

// bufferPool implements httputil.BufferPool.
type bufferPool struct{ pool sync.Pool }

func (p *bufferPool) Get() []byte {
	if buffer, ok := p.pool.Get().(*[copyBufferBytes]byte); ok {
		return buffer[:]
	}
	return make([]byte, copyBufferBytes)
}

func (p *bufferPool) Put(buffer []byte) { p.pool.Put((*[copyBufferBytes]byte)(buffer)) }
