package route

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/workload/failures"
)

// deadlineSlack is how long the entry node waits after the deadline of a request. The handler has the same deadline,
// and chooses the response to it.
const deadlineSlack = time.Second

// forward sends a request to the primary and relays the response. It calls markStream if the response turns out to be
// a stream. If the request's context ends, or the primary fails, it ends the response in the client's protocol.
//
// After an error, no handler has run and the body is unread. With errReturned, newer is the version of the topology in
// which the key has another primary.
func (rt *Route) forward(
	w http.ResponseWriter, r *http.Request, primary *topology.Node, to target, markStream func(),
) (newer uint64, err error) {
	e := &exchange{client: w, request: r}
	e.body.spawn = rt.router.config.Go
	defer e.close()
	ctx, cancel := e.newContext()
	defer cancel()
	to.isReturnable = to.isReturnable || !hasRequestBody(r) || expectsContinue(r)
	e.withholdsBody = to.isReturnable && hasRequestBody(r)
	out := sealEnvelope(ctx, r, to, w.Header())
	e.body.attach(out, r)
	if e.withholdsBody {
		withholdBody(out)
	}
	transport := rt.router.peerFor(primary).transports.acquire(r)
	defer transport.release()

	from, err := transport.RoundTrip(out)
	e.endInformation()
	if err != nil && !e.isValid.Load() && ctx.Err() == nil {
		rt.counts[outcomeInvalid].Add(1)
		failure{http.StatusBadRequest, "cannot forward the request: " + err.Error()}.respond(w, r)
		return 0, nil
	}
	rt.recordForward(e, primary, err)
	if err == nil {
		defer func() { _ = from.Body.Close() }()
		if newer := returnedAt(from); newer != 0 {
			if e.body.takeBack() {
				return newer, errReturned
			}
			e.allowEarlyResponse()
			writeUnavailable(w, r, errReturned)
			return 0, nil
		}
		rt.counts[outcomeForwarded].Add(1)
		e.relay(ctx, from, markStream)
		return 0, nil
	}
	rt.router.config.Logger.Debug("forwarding failed", "route", to.route, "primary", primary.ID, "error", err)
	if !e.maybeSent.Load() {
		return 0, errUnreachable
	}
	e.allowEarlyResponse()
	if bodyErr := e.body.err.Load(); bodyErr != nil {
		rt.counts[outcomeInvalid].Add(1)
		failure{statusOfBodyError(*bodyErr), "cannot forward the body: " + (*bodyErr).Error()}.respond(w, r)
		return 0, nil
	}
	rt.counts[outcomeUnknown].Add(1)
	failureOf(r.Context()).respond(w, r)
	return 0, nil
}

// recordForward records whether the primary has responded. It ignores the failures that the client has caused.
func (rt *Route) recordForward(e *exchange, primary *topology.Node, err error) {
	forwards, path := rt.router.config.Forwards, failures.PathTo(rt.workload.Name, primary)
	if err == nil {
		forwards.Succeed(path)
	} else if e.request.Context().Err() == nil && e.body.err.Load() == nil {
		forwards.Fail(time.Now(), path, err.Error())
	}
}

// exchange is the state of one attempt to forward a request.
type exchange struct {
	client  http.ResponseWriter
	request *http.Request
	body    requestBody
	trace   httptrace.ClientTrace
	// withholdsBody is true if status 100 is meant for this node; see withholdBody.
	withholdsBody bool
	// isValid is set when the transport has checked the request, and looks for a connection.
	isValid atomic.Bool
	// maybeSent is set when the transport has a connection for the request, before it writes or reads anything.
	maybeSent atomic.Bool
	// readDeadlineLifted is set when the handler has taken over the deadline of the request's body.
	readDeadlineLifted atomic.Bool

	mu        sync.Mutex
	responded bool            // RoundTrip has returned, so later informational responses are ignored
	informed  *sync.WaitGroup // writes the latest informational response; nil if there was none
}

type exchangeKey struct{}

// newContext returns the context for the transport. It has none of the application's values, such as a ClientTrace.
func (e *exchange) newContext() (context.Context, context.CancelFunc) {
	e.trace.GetConn = func(string) { e.isValid.Store(true) }
	e.trace.GotConn = func(got httptrace.GotConnInfo) {
		e.maybeSent.Store(true)
		e.body.begin(got.Conn)
	}
	e.trace.Got1xxResponse = e.inform
	values := httptrace.WithClientTrace(context.WithValue(context.Background(), exchangeKey{}, e), &e.trace)
	request := e.request.Context()
	deadline, hasDeadline := request.Deadline()
	if !hasDeadline {
		return &valuesContext{Context: request, values: values}, func() {}
	}
	ctx, cancel := context.WithDeadline(values, deadline.Add(deadlineSlack))
	stop := context.AfterFunc(request, func() {
		if request.Err() != context.DeadlineExceeded {
			cancel()
		}
	})
	return ctx, func() {
		stop()
		cancel()
	}
}

// inform handles an informational response. It must not wait for the client, because an HTTP/2 transport calls it on
// the goroutine that reads the responses of all clients.
func (e *exchange) inform(status int, received textproto.MIMEHeader) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.responded || (status == http.StatusContinue && e.withholdsBody) {
		return nil
	}
	if text := received.Get(envelopeHeader); text != "" {
		number, err := strconv.ParseUint(text[1:], 10, 32)
		if err == nil {
			e.setDeadline(event{kind: text[0], number: uint32(number)})
		}
		return err
	}
	previous := e.informed
	e.informed = new(sync.WaitGroup)
	e.informed.Go(func() {
		if previous != nil {
			previous.Wait()
		}
		header := e.client.Header()
		preset := maps.Clone(header)
		clear(header)
		maps.Copy(header, received)
		e.client.WriteHeader(status)
		clear(header)
		maps.Copy(header, preset)
	})
	return nil
}

// endInformation waits until the informational responses have been written.
func (e *exchange) endInformation() {
	e.mu.Lock()
	e.responded = true
	e.mu.Unlock()
	if e.informed != nil {
		e.informed.Wait()
	}
}

// setDeadline repeats a handler's call on the client's connection. The handler cannot be told of an error.
func (e *exchange) setDeadline(call event) {
	controller := http.NewResponseController(e.client)
	switch {
	case call.kind == eventReadDeadline:
		e.readDeadlineLifted.Store(true)
		_ = controller.SetReadDeadline(time.Time{})
	case call.number == 0:
		_ = controller.SetWriteDeadline(time.Time{})
	default:
		_ = controller.SetWriteDeadline(time.Now().Add(time.Duration(call.number) * time.Millisecond))
	}
}

// allowEarlyResponse lets an HTTP/1 response begin while the client is still sending. By default, the server would
// discard the rest of the body. The connection cannot be reused, because the transport may still read from it.
func (e *exchange) allowEarlyResponse() {
	if e.request.ProtoMajor == 1 && e.body.isOpen() {
		server := serverWriter(e.client)
		_ = http.NewResponseController(server).EnableFullDuplex() // A writer without this method has nothing to enable.
		// The server then also gives the client time to read the response, which a reset would discard.
		closeAfterResponse(server)
		e.client.Header().Set("Connection", "close")
	}
}

// close ends the use of the client's request.
func (e *exchange) close() {
	_ = e.body.Close()
	if e.readDeadlineLifted.Load() && e.body.isOpen() {
		// The server would wait without a limit for the rest of the body.
		_ = http.NewResponseController(serverWriter(e.client)).SetReadDeadline(time.Now())
	}
}

// bodyReaders has the buffers through which responses are relayed.
var bodyReaders = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, 32<<10) }}

// relay passes the primary's response to the client. It acts as a handler would on this node.
func (e *exchange) relay(ctx context.Context, from *http.Response, markStream func()) {
	res := newResponse(e.client, e.request, markStream)
	defer res.release()
	if from.StatusCode == http.StatusSwitchingProtocols {
		tunnel(ctx, res, from)
		return
	}
	body := bodyReaders.Get().(*bufio.Reader)
	body.Reset(from.Body)
	defer bodyReaders.Put(body)
	defer body.Reset(nil)
	hasStatus, hasEvents := replayHeader(res, from)
	if hasEvents {
		// The first event is sent with the header. Until it has arrived, the route can still choose the status.
		if _, err := body.Peek(1); err != nil && err != io.EOF {
			res.fail()
			return
		}
	}
	e.allowEarlyResponse()
	if hasStatus { // Otherwise middleware may still choose one, such as 504 after its timeout.
		res.WriteHeader(from.StatusCode)
	}

	var err error
	if hasEvents {
		err = replayEvents(res, body, e.setDeadline)
	} else if from.ContentLength != 0 && hasBody(e.request, from.StatusCode) {
		_, err = io.Copy(flushingWriter{res}, from.Body)
	}
	if err != nil {
		res.fail()
		return
	}
	replayTrailers(res, e.request, from.Trailer)
	res.finish()
}

// flushingWriter relays what a handler writes to a hijacked connection, which has no buffer.
type flushingWriter struct{ *response }

func (w flushingWriter) Write(p []byte) (int, error) {
	defer w.Flush()
	return w.response.Write(p)
}

// tunnel relays a response with status 101, and then copies bytes in both directions until either side or ctx ends.
func tunnel(ctx context.Context, res *response, from *http.Response) {
	owner, isUpgraded := from.Body.(io.ReadWriteCloser)
	// The owner guards only a connection on which an upgrade was requested; see guardConnection.
	if !isUpgraded || !asksForUpgrade(res.request) {
		res.fail()
		return
	}
	client, buffered, err := res.Hijack()
	if err != nil {
		res.fail()
		return
	}
	// An error in either direction ends the copy below, and the client learns of it from the close frame.
	defer context.AfterFunc(ctx, func() { _ = owner.Close() })()
	fmt.Fprintf(buffered, "HTTP/1.1 %s\r\n", from.Status)
	_ = from.Header.Write(buffered)
	_, _ = buffered.WriteString("\r\n")
	_ = buffered.Flush()

	var upload sync.WaitGroup
	defer upload.Wait()
	upload.Go(func() {
		early, _ := buffered.Peek(buffered.Reader.Buffered())
		_, _ = owner.Write(early)
		_, _ = io.Copy(owner, client)
		_ = owner.Close()
	})
	_, _ = io.Copy(client, owner)
	_ = owner.Close()
	_ = res.hijacked.close(true)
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
