package route

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// linkWriter is the ResponseWriter of a request that another node has forwarded. It records what the handler does, so
// that the entry node can do the same with the client's ResponseWriter; see replayEvents.
//
// A plain proxy has to guess. Suppose that a handler writes "hello". The owner's server would add a Content-Length,
// which is wrong after middleware on the entry node has compressed the body. The proxy could also not tell a flush
// from a full buffer, and would never learn that the handler has lifted the server's WriteTimeout.
//
// So the body is a sequence of events, such as write and flush. Before the status, an event travels in a response with
// status 102. The values of envelopeHeader have the headers that need the envelope, and those that are set to nil.
type linkWriter struct {
	server  http.ResponseWriter
	request *http.Request // as the server has received it
	header  http.Header   // The handler has its own map, because another goroutine may announce a deadline.
	body    linkBody

	// mu is held while the server's writer is in use.
	mu        sync.Mutex
	status    int  // 0 until the final status is written
	hasEvents bool // false if the response has no body, or has ended
	hijacked  bool
	scratch   [eventBytes]byte

	// A handler may set a deadline while another goroutine is blocked in Write. That goroutine then announces it.
	deadlinesMu     sync.Mutex
	unannounced     []event
	hasReadDeadline bool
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

// event is one thing that a handler has done.
type event struct {
	kind   byte
	number uint32
}

// Header implements http.ResponseWriter.
func (l *linkWriter) Header() http.Header { return l.header }

// WriteHeader implements http.ResponseWriter.
func (l *linkWriter) WriteHeader(status int) {
	l.mu.Lock()
	defer l.unlock()
	l.writeHeader(status)
}

// writeHeader sends a status, and adds the markers to envelopeHeader.
func (l *linkWriter) writeHeader(status int, markers ...string) {
	if l.status != 0 || l.hijacked {
		return
	}
	if !isInformational(status) && status < http.StatusMultipleChoices {
		l.sendContinue() // The handler may still read the body, and this is the last chance to ask for it.
	}
	out := l.server.Header()
	sealed := markers
	for name, values := range l.header {
		switch {
		case status < http.StatusOK:
			if !strings.EqualFold(name, envelopeHeader) {
				out[name] = values
			}
		case len(values) > 0 && !needsEnvelope(name):
			out[name] = values
		case len(values) == 0:
			sealed = append(sealed, name)
		default:
			for _, value := range values {
				sealed = append(sealed, name+":"+value)
			}
		}
	}
	if isInformational(status) {
		l.server.WriteHeader(status)
		clear(out)
		return
	}
	l.status = status
	l.hasEvents = hasBody(l.request, status)
	if l.hasEvents {
		sealed = append(sealed, eventsMarker)
		for _, automatic := range [...]string{"Content-Type", "Date"} {
			if _, ok := out[automatic]; !ok {
				out[automatic] = nil
			}
		}
	}
	out[envelopeHeader] = sealed
	l.server.WriteHeader(status)
}

func isInformational(status int) bool {
	return status < http.StatusOK && status != http.StatusSwitchingProtocols
}

func hasBody(r *http.Request, status int) bool {
	return r.Method != http.MethodHead &&
		status >= http.StatusOK && status != http.StatusNoContent && status != http.StatusNotModified
}

// Write implements http.ResponseWriter.
func (l *linkWriter) Write(p []byte) (written int, err error) {
	l.mu.Lock()
	defer l.unlock()
	l.writeHeader(http.StatusOK)
	if !l.hasEvents {
		return l.server.Write(p)
	}
	for written < len(p) && err == nil {
		size := min(len(p)-written, math.MaxInt32)
		if err = l.writeEvent(event{eventWrite, uint32(size)}); err == nil { //#nosec G115 -- limited above
			size, err = l.server.Write(p[written : written+size])
			written += size
		}
	}
	return written, err
}

func (l *linkWriter) writeEvent(e event) error {
	l.scratch[0] = e.kind
	binary.BigEndian.PutUint32(l.scratch[1:], e.number)
	_, err := l.server.Write(l.scratch[:])
	return err
}

// FlushError flushes for http.ResponseController.
func (l *linkWriter) FlushError() error {
	l.mu.Lock()
	defer l.unlock()
	l.writeHeader(http.StatusOK)
	if l.hasEvents {
		_ = l.writeEvent(event{kind: eventFlush}) // The flush reports the same error.
	}
	return http.NewResponseController(l.server).Flush()
}

// Hijack implements http.Hijacker.
func (l *linkWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	l.mu.Lock()
	defer l.unlock()
	l.sendContinue()
	conn, buffered, err := http.NewResponseController(l.server).Hijack()
	if err == nil {
		l.hijacked, l.hasEvents = true, false
	}
	return conn, buffered, err
}

// SetReadDeadline sets the deadline for http.ResponseController. The entry node reads ahead of the handler, so it only
// lifts its own deadline. The handler then sees the timeout, and chooses the response.
func (l *linkWriter) SetReadDeadline(deadline time.Time) error {
	if !l.body.isOpen.Load() {
		// On HTTP/1.1, the deadline could now only cancel the connection's later requests, which are those of others.
		return nil
	}
	l.deadlinesMu.Lock()
	isFirst := !l.hasReadDeadline
	l.hasReadDeadline = true
	l.deadlinesMu.Unlock()
	if isFirst {
		l.announce(event{kind: eventReadDeadline})
	}
	return http.NewResponseController(l.server).SetReadDeadline(deadline)
}

// SetWriteDeadline sets the deadline for http.ResponseController, on both nodes.
func (l *linkWriter) SetWriteDeadline(deadline time.Time) error {
	var milliseconds uint32
	if !deadline.IsZero() {
		left := time.Until(deadline).Milliseconds() + 1
		milliseconds = uint32(min(max(left, 1), math.MaxUint32)) //#nosec G115 -- limited to the range
	}
	err := http.NewResponseController(l.server).SetWriteDeadline(deadline)
	l.announce(event{eventWriteDeadline, milliseconds})
	return err
}

// announce sends an event, or leaves it to the goroutine that is using the server's writer.
func (l *linkWriter) announce(e event) {
	l.deadlinesMu.Lock()
	if last := len(l.unannounced) - 1; last >= 0 && l.unannounced[last].kind == e.kind {
		l.unannounced = l.unannounced[:last]
	}
	l.unannounced = append(l.unannounced, e)
	locked := l.mu.TryLock()
	l.deadlinesMu.Unlock()
	if locked {
		l.unlock()
	}
}

// unlock sends the unannounced events, and releases mu. The handler learns of an error from its next write.
func (l *linkWriter) unlock() {
	l.deadlinesMu.Lock()
	defer l.deadlinesMu.Unlock()
	defer l.mu.Unlock()
	for len(l.unannounced) > 0 {
		e := l.unannounced[0]
		l.unannounced = l.unannounced[1:]
		l.deadlinesMu.Unlock()
		if l.hasEvents {
			_ = l.writeEvent(e)
			_ = http.NewResponseController(l.server).Flush()
		} else if l.status == 0 && !l.hijacked {
			l.server.Header().Set(envelopeHeader, string(e.kind)+strconv.FormatUint(uint64(e.number), 10))
			l.server.WriteHeader(http.StatusProcessing)
			l.server.Header().Del(envelopeHeader)
		}
		l.deadlinesMu.Lock()
	}
}

// Unwrap gives http.ResponseController access to the server's writer.
func (l *linkWriter) Unwrap() http.ResponseWriter { return l.server }

// finish sends the header if the handler has not, and the trailers.
func (l *linkWriter) finish() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.writeHeader(http.StatusOK, noStatusMarker)
	if !l.hasEvents {
		return
	}
	l.hasEvents = false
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

// replayHeader gives w the headers that a handler has given to a linkWriter. It reports whether the handler has written
// a status, and whether the body has events. It has none if the handler has hijacked the connection and written the
// response itself.
func replayHeader(w http.ResponseWriter, from *http.Response) (hasStatus, hasEvents bool) {
	hasStatus = true
	header := w.Header()
	clear(header) // The response has the preset headers as the handler has left them.
	for name, values := range from.Header {
		if !linkHeaders[name] {
			header[name] = values
		}
	}
	for _, line := range from.Header[envelopeHeader] {
		switch line {
		case eventsMarker:
			hasEvents = true
		case noStatusMarker:
			hasStatus = false
		default:
			addHeaderLine(header, line)
		}
	}
	if length := from.Header["Content-Length"]; !hasEvents && length != nil && header["Content-Length"] == nil {
		header["Content-Length"] = length
	}
	return hasStatus, hasEvents
}

var errUnknownEvent = errors.New("the response has an unknown event: compare the nodes' releases")

// replayEvents does with w what a handler has done with a linkWriter, until the body ends. It passes the events that
// concern deadlines to setDeadline.
func replayEvents(w http.ResponseWriter, body *bufio.Reader, setDeadline func(event)) error {
	for {
		head, err := body.Peek(eventBytes)
		if err == io.EOF && len(head) == 0 {
			return nil
		} else if err != nil {
			return err
		}
		e := event{kind: head[0], number: binary.BigEndian.Uint32(head[1:])}
		_, _ = body.Discard(eventBytes) // These bytes are in the buffer.
		switch e.kind {
		case eventWrite:
			err = copyBuffered(w, body, int(e.number))
		case eventFlush:
			if err = http.NewResponseController(w).Flush(); errors.Is(err, http.ErrNotSupported) {
				err = nil
			}
		case eventReadDeadline, eventWriteDeadline:
			setDeadline(e)
		default:
			err = errUnknownEvent
		}
		if err != nil {
			return err
		}
	}
}

// copyBuffered is io.CopyN without a second buffer.
func copyBuffered(w io.Writer, from *bufio.Reader, size int) error {
	for size > 0 {
		if _, err := from.Peek(1); err != nil {
			return err
		}
		part, _ := from.Peek(min(size, from.Buffered()))
		if _, err := w.Write(part); err != nil {
			return err
		}
		_, _ = from.Discard(len(part))
		size -= len(part)
	}
	return nil
}

// replayTrailers gives w the trailers of a response whose body has ended.
func replayTrailers(w http.ResponseWriter, r *http.Request, trailers http.Header) {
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
