package route

import (
	"bufio"
	"io"
	"maps"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
)

// linkWriter is the ResponseWriter of a request that another node has forwarded. It sends an ordinary response, and
// adds in envelopeHeader what a proxy would have to guess.
//
// Suppose that a handler writes "hello". The owner's server adds a Content-Length, which is wrong after middleware on
// the entry node has compressed the body. So the entry node ignores such headers, and takes those that the handler has
// set from the envelope. It must also tell a stream from a long response. So the writer holds the header back until the
// handler flushes, returns, or exceeds shortResponseBytes, and then says which of these has happened.
type linkWriter struct {
	server  http.ResponseWriter
	request *http.Request // as the server has received it
	header  http.Header   // The handler has its own map, so that it cannot change the connection between the nodes.
	body    linkBody

	mu     sync.Mutex // orders the final status and askForBody, which any goroutine may call
	status int        // 0 until the handler has written one

	sealed     []string // the headers that travel in the envelope; see addHeaderLine
	held       []byte   // the beginning of the body, until isSent
	isSent     bool     // the server has the header, or the handler has the connection
	isHijacked bool
}

// newLinkWriter returns the writer for a request, whose envelope is e.
func newLinkWriter(server http.ResponseWriter, request *http.Request, e envelope) *linkWriter {
	l := &linkWriter{server: server, request: request, header: e.preset}
	if request.ContentLength != 0 {
		l.body.ReadCloser, e.request.Body = e.request.Body, &l.body
		l.body.isOpen.Store(true)
		l.body.isWithheld.Store(e.to.isReturnable)
		l.body.link = l
	}
	return l
}

// linkBody is a request's body that knows whether it has been read to its end.
type linkBody struct {
	io.ReadCloser
	link   *linkWriter
	isOpen atomic.Bool
	// isWithheld is true while the sender waits for status 100; see withholdBody.
	isWithheld atomic.Bool
}

// Read implements io.Reader.
func (b *linkBody) Read(p []byte) (int, error) {
	if b.isWithheld.Load() && !b.link.askForBody() {
		return 0, errBodyRefused
	}
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		b.isOpen.Store(false)
	}
	return n, err
}

// Close implements io.Closer.
func (b *linkBody) Close() error {
	if b.isWithheld.Load() {
		return nil // An HTTP/1.1 server would wait for the body.
	}
	return b.ReadCloser.Close()
}

// Header implements http.ResponseWriter.
func (l *linkWriter) Header() http.Header { return l.header }

// WriteHeader implements http.ResponseWriter for a status that is not informational.
func (l *linkWriter) WriteHeader(status int) {
	if l.status != 0 || l.isSent {
		return
	}
	if status < http.StatusMultipleChoices {
		l.askForBody() // The handler may still read the body, and this is the last chance to ask for it.
	}
	l.mu.Lock()
	l.status = status
	l.mu.Unlock()

	out := l.server.Header()
	if status == http.StatusSwitchingProtocols { // The entry node passes this response on as it is.
		maps.Copy(out, l.header)
		l.server.WriteHeader(status)
		l.isSent = true
		return
	}
	out["Content-Type"], out["Date"] = nil, nil // The entry node's server adds these.
	if l.request.ProtoMajor == 1 && l.body.isOpen.Load() && l.header.Get("Connection") == "close" {
		// As on one node, the response then does not wait for the rest of the request.
		inflight.CloseAfterResponse(l.server)
	}
	for name, values := range l.header {
		switch {
		case len(values) == 0:
			l.sealed = append(l.sealed, name)
		case needsEnvelope(name):
			for _, value := range values {
				l.sealed = append(l.sealed, name+":"+value)
			}
		default:
			out[name] = values
		}
	}
	if !hasBody(l.request, status) {
		_ = l.send(sentWhole) // Only a body can fail.
	}
}

// send passes the header and the held bytes to the server, unless it has done so before.
func (l *linkWriter) send(reason string) (err error) {
	if l.isSent {
		return nil
	}
	l.isSent = true
	l.server.Header()[envelopeHeader] = append([]string{reason}, l.sealed...)
	l.server.WriteHeader(l.status)
	if len(l.held) > 0 {
		_, err = l.server.Write(l.held)
	}
	l.held = nil
	return err
}

func hasBody(r *http.Request, status int) bool {
	return r.Method != http.MethodHead &&
		status >= http.StatusOK && status != http.StatusNoContent && status != http.StatusNotModified
}

// Write implements http.ResponseWriter.
func (l *linkWriter) Write(p []byte) (int, error) {
	l.WriteHeader(http.StatusOK)
	if !l.isSent && len(l.held)+len(p) <= shortResponseBytes {
		l.held = append(l.held, p...)
		return len(p), nil
	}
	if err := l.send(sentLong); err != nil {
		return 0, err
	}
	return l.server.Write(p)
}

// FlushError flushes for http.ResponseController.
func (l *linkWriter) FlushError() error {
	l.WriteHeader(http.StatusOK)
	reason := sentFlushed
	if len(l.held) == 0 {
		reason = sentHeader
	}
	_ = l.send(reason) // The flush reports the same error.
	return http.NewResponseController(l.server).Flush()
}

// Hijack implements http.Hijacker.
func (l *linkWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	l.askForBody()
	if l.status != 0 {
		_ = l.send(sentHeader) // The handler's next write reports the same error.
	}
	conn, buffered, err := http.NewResponseController(l.server).Hijack()
	l.isHijacked = l.isHijacked || err == nil
	l.isSent = l.isSent || l.isHijacked
	return conn, buffered, err
}

// Unwrap gives http.ResponseController access to the server's writer.
func (l *linkWriter) Unwrap() http.ResponseWriter { return l.server }

// finish sends the header if the handler has not, and the trailers.
func (l *linkWriter) finish() {
	if l.isHijacked {
		return
	}
	reason := sentWhole
	if l.status == 0 {
		reason = sentNoStatus
	}
	l.WriteHeader(http.StatusOK)
	_ = l.send(reason) // The entry node notices an incomplete body.
	hasTrailers := false
	for name, values := range l.header {
		if trailer, ok := strings.CutPrefix(name, http.TrailerPrefix); ok || declaresTrailer(l.header, name) {
			l.server.Header()[http.TrailerPrefix+trailer] = values
			hasTrailers = true
		}
	}
	if hasTrailers && l.request.ProtoMajor == 1 {
		_ = http.NewResponseController(l.server).Flush() // A short body would get a length, and lose its trailers.
	}
}

// declaresTrailer reports whether the header Trailer lists a name.
func declaresTrailer(header http.Header, name string) bool {
	for _, list := range header["Trailer"] {
		for declared := range strings.SplitSeq(list, ",") {
			if strings.EqualFold(strings.TrimSpace(declared), name) {
				return true
			}
		}
	}
	return false
}

// copyHeader gives w the headers that a handler has given to a linkWriter. If the response has no envelope, the handler
// has hijacked the connection and written the response itself.
func copyHeader(w http.ResponseWriter, from *http.Response) {
	header, sealed := w.Header(), from.Header[envelopeHeader]
	clear(header) // The response has the preset headers as the handler has left them.
	for name, values := range from.Header {
		if !linkHeaders[name] || (name == "Content-Length" && sealed == nil) {
			header[name] = values
		}
	}
	for i := 1; i < len(sealed); i++ {
		addHeaderLine(header, sealed[i])
	}
}

// copyTrailers gives w the trailers of a response whose body has ended.
func copyTrailers(w http.ResponseWriter, r *http.Request, trailers http.Header) {
	for name, values := range trailers {
		if !declaresTrailer(w.Header(), name) {
			name = http.TrailerPrefix + name
			if r.ProtoMajor == 1 {
				_ = http.NewResponseController(w).Flush() // See linkWriter.finish.
			}
		}
		w.Header()[name] = values
	}
}
