package route

import (
	"bufio"
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// interruptDelay is how long a handler may use its connection after an interruption, for example to send a
	// WebSocket close frame.
	interruptDelay = 200 * time.Millisecond
	// endTimeout limits the time that a client gets to accept the end of an interrupted response.
	endTimeout = 500 * time.Millisecond
)

// isInterrupted reports whether a request was canceled with a cause, for example because the node stops or loses the
// key. A client that leaves gives no cause.
func isInterrupted(request context.Context) bool {
	return request.Err() == context.Canceled && context.Cause(request) != context.Canceled
}

// response is the ResponseWriter of a handler on the owner, and of the relay on the entry node. It does three things:
//   - It detects a stream.
//   - After an interruption, it makes blocked reads and writes fail, which a canceled context does not.
//   - It ends an interrupted response in the client's protocol. A handler that has been interrupted may have given up
//     silently, and the server would complete its response as a success.
//
// It has no Unwrap method. The client's connection may be on another node, so a handler cannot set its deadlines.
type response struct {
	http.ResponseWriter
	request      *http.Request
	tracked      *inflight.Request
	preset       http.Header // the headers that middleware had set; nil if none
	stream       inflight.StreamDetector
	stopWatching func() bool
	// awaitLease is called before anything is passed on, which an error prevents. Only the owner sets it.
	awaitLease func() error

	status   int      // the final status, or 0 if the handler has written none
	withheld bool     // the status came after an interruption, and nothing has been passed on
	protocol protocol // of the body
	messages frameWriter
	length   int64 // the declared length of the body, or -1
	written  int64
	flushed  bool
	failed   bool // a write has failed
	done     bool // finish or fail has been called

	unconfirmed bool // the request has ended while the node had no lease, so a part of the response is missing

	mu             sync.Mutex
	hijacked       *hijackedConn
	interruptTimer *time.Timer
	writing        bool // the handler is in Write or Flush
	cutOff         bool // interruptDelay has passed
	readExpired    bool // interrupt has set the read deadline
	detached       bool // the ResponseWriter must not be used by a timer
}

// newResponse returns the response to r. It tells tracked if the response turns out to be a stream.
// The caller must defer release.
func newResponse(w http.ResponseWriter, r *http.Request, tracked *inflight.Request) *response {
	res := &response{ResponseWriter: w, request: r, tracked: tracked, length: -1}
	res.stream.Mark = tracked.MarkStream
	res.awaitLease = func() error { return nil }
	if header := w.Header(); len(header) > 0 {
		res.preset = maps.Clone(header)
	}
	res.stopWatching = context.AfterFunc(r.Context(), res.scheduleInterrupt)
	return res
}

func (r *response) interrupted() bool { return isInterrupted(r.request.Context()) }

// confirmOwner waits until the node has a lease. It reports false if the request has ended first.
func (r *response) confirmOwner() bool {
	r.unconfirmed = r.unconfirmed || r.awaitLease() != nil
	return !r.unconfirmed
}

// WriteHeader implements http.ResponseWriter. It drops informational responses, which nodes do not relay.
func (r *response) WriteHeader(status int) {
	if !inflight.IsInformational(status) && r.begin(status) {
		r.ResponseWriter.WriteHeader(status)
	}
}

// begin records the status, unless the response has one. It reports whether the response is passed on.
func (r *response) begin(status int) bool {
	if r.status != 0 {
		return !r.withheld
	}
	isOwner := r.confirmOwner()
	header := r.Header()
	r.status = status
	if len(header) == 0 && r.request.ProtoMajor == 2 {
		// The HTTP/2 server's Flush waits for the status only if the response has a header field. Without one, the
		// reset of breakConnection can overtake the status. The server would add this field itself.
		header.Set("Date", time.Now().UTC().Format(http.TimeFormat))
	}
	if length := header.Get("Content-Length"); length != "" {
		r.length, _ = strconv.ParseInt(length, 10, 64) // The server reports an invalid length.
	}
	if status == http.StatusOK {
		r.protocol = protocolOf(header)
	}
	isEncoded := header["Content-Encoding"] != nil && r.preset["Content-Encoding"] == nil
	if r.protocol.hasMessages() && !isEncoded {
		r.messages.parse = parseMessage
	}
	r.stream.Begin(status, header, isEncoded)
	// After an interruption, an error is most likely its consequence, and may wrongly say that nothing has happened.
	r.withheld = !isOwner || (r.interrupted() &&
		(status >= http.StatusBadRequest || status < http.StatusOK || (r.mayBePartial() && r.length < 0)))
	return !r.withheld
}

// mayBePartial reports whether the client could take a part of the body for a successful response.
func (r *response) mayBePartial() bool {
	return r.status < http.StatusMultipleChoices && hasBody(r.request, r.status) && r.written != r.length
}

// Write implements http.ResponseWriter.
func (r *response) Write(p []byte) (n int, err error) {
	if err := r.enterWrite(); err != nil {
		return 0, err
	}
	if r.messages.parse == nil {
		n, err = r.ResponseWriter.Write(p)
	} else if err = r.messages.write(r.ResponseWriter, p, r.interrupted()); err == nil {
		n = len(p)
	}
	r.written += int64(n)
	r.leaveWrite(err)
	return n, err
}

// FlushError flushes for http.ResponseController.
func (r *response) FlushError() error {
	if err := r.enterWrite(); err != nil {
		return err
	}
	err := http.NewResponseController(r.ResponseWriter).Flush()
	r.leaveWrite(err)
	r.flushed = true
	// A unary call may send its header long before its message.
	if r.messages.parse == nil || r.messages.begun {
		r.stream.Flushed()
	}
	return err
}

// Flush implements http.Flusher.
func (r *response) Flush() { _ = r.FlushError() }

func (r *response) enterWrite() error {
	passes := r.begin(http.StatusOK) && r.confirmOwner()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !passes || r.cutOff {
		r.length = -1 // The body is incomplete.
		return context.Cause(r.request.Context())
	}
	r.writing = true
	return nil
}

func (r *response) leaveWrite(err error) {
	r.failed = r.failed || (err != nil && !errors.Is(err, http.ErrNotSupported))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.writing = false
}

// Hijack implements http.Hijacker.
func (r *response) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	if r.interrupted() {
		return nil, nil, context.Cause(r.request.Context())
	}
	controller := http.NewResponseController(r.ResponseWriter)
	if r.status == http.StatusSwitchingProtocols {
		_ = controller.Flush() // gin delays the status until then. Hijack reports a broken connection.
	}
	conn, buffered, err := controller.Hijack()
	if err != nil {
		return nil, nil, err
	}
	hijacked := newHijackedConn(r.request.Context(), conn, r.awaitLease)
	_ = buffered.Flush() // The handler's next write reports the same error.
	buffered.Writer.Reset(hijacked)
	if buffered.Reader.Buffered() == 0 {
		buffered.Reader.Reset(hijacked)
	}
	handshakeSent := r.status == http.StatusSwitchingProtocols
	if strings.EqualFold(r.request.Header.Get("Upgrade"), "websocket") && (handshakeSent || r.status == 0) {
		hijacked.expectWebSocket(handshakeSent)
	}
	r.stream.Mark()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.hijacked = hijacked
	return hijacked, buffered, nil
}

// CloseNotify implements the deprecated http.CloseNotifier, on which the streams of gin depend.
func (r *response) CloseNotify() <-chan bool {
	ended := make(chan bool, 1)
	context.AfterFunc(r.request.Context(), func() { ended <- true })
	return ended
}

// EnableFullDuplex is for http.ResponseController. HTTP/2 is always full duplex. For HTTP/1, see requestBody.
func (r *response) EnableFullDuplex() error {
	if r.request.ProtoMajor == 1 {
		return http.ErrNotSupported
	}
	return nil
}

func (r *response) scheduleInterrupt() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.detached && (r.interrupted() || r.hijacked != nil) {
		r.interruptTimer = time.AfterFunc(interruptDelay, r.interrupt)
	}
}

// interrupt makes the handler's reads and writes fail. Unless a write is blocked, the route can still end the response.
func (r *response) interrupt() {
	r.mu.Lock()
	hijacked := r.hijacked
	if !r.detached && hijacked == nil {
		r.cutOff = true
		if r.readExpired = r.mayBeReading(); r.readExpired {
			failReads(r.ResponseWriter, r.tracked)
		}
		if r.writing {
			failWrites(r.ResponseWriter, r.tracked)
		}
	}
	r.mu.Unlock()
	if hijacked != nil {
		_ = hijacked.Close()
	}
}

// mayBeReading reports whether the request may have a body that has not been read to its end.
func (r *response) mayBeReading() bool {
	if link, isForwarded := r.ResponseWriter.(*linkWriter); isForwarded {
		return link.body.isOpen.Load()
	}
	return r.request.ContentLength != 0
}

// detach stops the timers. It may be called more than once.
func (r *response) detach() {
	r.stopWatching()
	r.stream.Stop()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.readExpired && !r.detached {
		// On HTTP/1.1, an expired read deadline also cancels the later requests of the connection.
		inflight.CloseAfterResponse(serverWriter(r.ResponseWriter))
	}
	r.detached = true
	if r.interruptTimer != nil {
		r.interruptTimer.Stop()
	}
}

// release ends the use of the connection. If the handler has panicked before the end of the body, it breaks the
// response, because middleware that recovers would complete it.
func (r *response) release() {
	r.detach()
	if r.hijacked != nil {
		_ = r.hijacked.close(r.interrupted())
	} else if !r.done && !r.withheld && (r.written > 0 || r.flushed || (r.status != 0 && r.mayBePartial())) {
		r.breakConnection()
	}
}

// finish completes the response after the handler has returned. It panics with http.ErrAbortHandler if it has to break
// the response.
func (r *response) finish() {
	ctx := r.request.Context()
	if r.hijacked != nil {
		// The handler may have passed the connection to other goroutines. It belongs to the request until it closes.
		if !wakeup.Wait(ctx, r.hijacked.closed) {
			grace, cancel := context.WithTimeout(context.Background(), interruptDelay)
			defer cancel()
			wakeup.Wait(grace, r.hijacked.closed)
		}
		return
	}
	if r.status == 0 {
		r.confirmOwner() // The server would respond with a success.
	}
	r.detach()
	r.done = true
	switch {
	case r.status == http.StatusSwitchingProtocols:
		r.fail() // No handler speaks the protocol that the client now expects.
	case r.unconfirmed:
		r.fail()
	case r.interrupted() && (r.status == 0 || r.withheld || r.failed || r.mayBePartial()):
		r.fail()
	case r.lacksGRPCStatus():
		r.fail() // The server of grpc-go drops the status if it stops, or if the deadline passes.
	case len(r.messages.held) > 0:
		_, _ = r.ResponseWriter.Write(r.messages.held) // The client reports the incomplete message.
	}
}

func (r *response) lacksGRPCStatus() bool {
	isGRPC := r.protocol == grpc || (r.status == 0 && protocolOf(r.request.Header) == grpc)
	return isGRPC && !hasGRPCStatus(r.Header())
}

// fail ends a response that is incomplete, so that the client can tell. It panics with http.ErrAbortHandler if the
// protocol has no way to say so. Middleware that stores responses then learns it too.
func (r *response) fail() {
	r.detach()
	r.done = true
	reason := failureOf(r.request.Context())
	if r.messages.begun && reason == failedUnknown {
		reason = failedStream
	}
	server := serverWriter(r.ResponseWriter)
	_ = http.NewResponseController(server).SetWriteDeadline(time.Now().Add(endTimeout))
	switch {
	case r.status == 0 || r.withheld:
		clear(r.Header())
		maps.Copy(r.Header(), r.preset)
		if r.mayBeReading() {
			inflight.CloseAfterResponse(server) // An HTTP/1.1 server would first wait for the rest of the request.
			if r.request.ProtoMajor == 1 {
				r.Header().Set("Connection", "close") // This also passes a wrapper without Unwrap.
			}
		}
		reason.respond(r.ResponseWriter, r.request)
	case !r.failed && r.messages.canEnd() && r.length < 0:
		reason.endMessages(r.ResponseWriter, r.protocol)
	case !r.failed && r.messages.ended && r.messages.remaining == 0:
	case !r.failed && r.protocol == eventStream && r.interrupted():
	default:
		r.breakConnection()
		panic(http.ErrAbortHandler)
	}
}

// failureOf returns the failure of a request that has ended without a result.
func failureOf(request context.Context) failure {
	if request.Err() == context.DeadlineExceeded {
		return failedDeadline
	}
	return failedUnknown
}

// breakConnection makes the client's read of the body fail, whatever middleware does afterwards.
// It resets the stream of an HTTP/2 request, and closes the connection of an HTTP/1 request.
func (r *response) breakConnection() {
	server := serverWriter(r.ResponseWriter)
	controller := http.NewResponseController(server)
	// Errors mean that the connection is broken already, or that only the panic can reach it.
	if _, isForwarded := r.ResponseWriter.(*linkWriter); !isForwarded {
		// Send the status, because a client may repeat a request to which it has received nothing at all.
		inflight.CloseAfterResponse(server)
		_ = controller.SetWriteDeadline(time.Now().Add(endTimeout))
		_ = controller.Flush()
		if !r.request.ProtoAtLeast(1, 1) {
			// In HTTP/1.0, closing the connection is the normal end of a body.
			if conn, _, err := controller.Hijack(); err == nil {
				netutil.Reset(conn)
			}
		}
	}
	failWrites(r.ResponseWriter, r.tracked)
}

// serverWriter returns the innermost writer that it can reach through Unwrap methods, like http.ResponseController.
func serverWriter(w http.ResponseWriter) http.ResponseWriter {
	for {
		switch wrapper := w.(type) {
		case *response: // A handler has passed its writer to another route.
			w = wrapper.ResponseWriter
		case interface{ Unwrap() http.ResponseWriter }:
			w = wrapper.Unwrap()
		default:
			return w
		}
	}
}

// canReachConn reports whether failReads and failWrites have an effect.
func canReachConn(w http.ResponseWriter, tracked *inflight.Request) bool {
	_, hasDeadlines := serverWriter(w).(interface{ SetWriteDeadline(time.Time) error })
	return hasDeadlines || tracked.Conn() != nil
}

// failReads makes the reads of a request's body fail, including one that is blocked.
func failReads(w http.ResponseWriter, tracked *inflight.Request) {
	err := http.NewResponseController(serverWriter(w)).SetReadDeadline(time.Now())
	if errors.Is(err, http.ErrNotSupported) && tracked.Conn() != nil {
		tracked.Conn().FailReads()
	}
}

// failWrites does the same for the response.
func failWrites(w http.ResponseWriter, tracked *inflight.Request) {
	err := http.NewResponseController(serverWriter(w)).SetWriteDeadline(time.Now().Add(-time.Second))
	if errors.Is(err, http.ErrNotSupported) && tracked.Conn() != nil {
		tracked.Conn().FailWrites()
	}
}
