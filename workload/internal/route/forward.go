package route

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// forward sends a request to the primary and relays the response. It tells tracked if the response turns out to be
// a stream. If the request's context ends, or the primary fails, it ends the response in the client's protocol.
//
// After an error, no handler has run and the body is unread. With errReturned, newer is the version of the topology in
// which the key has another primary.
func (rt *Route) forward(
	w http.ResponseWriter, r *http.Request, primary *topology.Node, to target, tracked *inflight.Request,
) (newer uint64, err error) {
	transports := rt.router.peerFor(primary)
	to.id = rand.Text()
	e := &exchange{client: w, tracked: tracked}
	relayCtx, release := endWith(context.Background(), r.Context(), func(relay context.Context) {
		if e.maybeSent.Load() {
			transports.passStopOn(relay, to.id)
		}
	})
	defer release()
	e.request = r.WithContext(relayCtx)
	e.body.spawn = rt.router.config.Go
	defer func() { _ = e.body.Close() }()
	ctx, margin := e.newContext(), responseMargin(r.Context())
	to.isReturnable = to.isReturnable || !hasRequestBody(r) || expectsContinue(r)
	out := sealEnvelope(ctx, r, to, w.Header())
	e.body.attach(out, r)
	if to.isReturnable && hasRequestBody(r) {
		withholdBody(out)
	}
	transport := transports.acquire(r)
	defer transport.release()

	from, err := transport.RoundTrip(out)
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
			e.takeTurn(ctx, true)
			e.allowEarlyResponse()
			writeUnavailable(w, r, to.attemptID, errReturned)
			return 0, nil
		}
		rt.counts[outcomeForwarded].Add(1)
		e.relay(ctx, from)
		awaitExpiry(r.Context(), margin)
		return 0, nil
	}
	rt.router.config.Logger.Debug("forwarding failed", "route", to.route, "primary", primary.ID, "error", err)
	if !e.maybeSent.Load() {
		return 0, errUnreachable
	}
	bodyErr := e.body.err.Load() // The pause may cause another, which is not the client's fault.
	e.takeTurn(ctx, true)
	e.allowEarlyResponse()
	if bodyErr != nil {
		rt.counts[outcomeInvalid].Add(1)
		failure{statusOfBodyError(*bodyErr), "cannot forward the body: " + (*bodyErr).Error()}.respond(w, r)
		return 0, nil
	}
	rt.counts[outcomeUnknown].Add(1)
	failureOf(ctx).respond(w, r)
	return 0, nil
}

// stopTimeout is how long a stopping node waits for the response to a request that it has canceled. The rest of the
// node's wait is for ending the response without the owner.
const stopTimeout = inflight.CancelTimeout - interruptDelay - closeTimeout

// passStopOn asks the owner to cancel a forwarded request with ownership.ErrRequestStopped, and waits until relay or
// stopTimeout ends. Closing the request's connection would cancel it too, but would lose the response, such as the 204
// of a long poll.
func (t *transports) passStopOn(relay context.Context, id string) {
	ctx, cancel := context.WithTimeout(relay, stopTimeout)
	defer cancel()
	stop, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://primary"+stopPath+"?"+id, nil) // It is valid.
	if response, err := t.stops.RoundTrip(stop); err == nil {
		_ = response.Body.Close()
	}
	<-ctx.Done() // Even after an error: an owner that stops too refuses new requests, but ends its own.
}

// recordForward records whether the primary has responded. It ignores the failures that the client has caused.
func (rt *Route) recordForward(e *exchange, primary *topology.Node, err error) {
	forwards, path := rt.router.config.Forwards, pathTo(rt.workload.Name, primary)
	if err == nil {
		forwards.Succeed(path)
	} else if e.request.Context().Err() == nil && e.body.err.Load() == nil {
		forwards.Fail(time.Now(), path, err.Error())
	}
}

// exchange is the state of one attempt to forward a request.
type exchange struct {
	client  http.ResponseWriter
	request *http.Request // Its context has no values, and outlasts a stop; see passStopOn.
	tracked *inflight.Request
	body    requestBody
	trace   httptrace.ClientTrace
	// isValid is set when the transport has checked the request, and looks for a connection.
	isValid atomic.Bool
	// maybeSent is set when the transport has a connection for the request, before it writes or reads anything.
	maybeSent atomic.Bool
}

// newContext returns the context for the transport. It has no ClientTrace of the application.
func (e *exchange) newContext() context.Context {
	e.trace.GetConn = func(string) { e.isValid.Store(true) }
	e.trace.GotConn = func(got httptrace.GotConnInfo) {
		e.maybeSent.Store(true)
		e.body.begin(got.Conn)
	}
	return httptrace.WithClientTrace(e.request.Context(), &e.trace)
}

// takeTurn waits until the caller may use e.client. hasEnded means that nothing more will come from the owner.
func (e *exchange) takeTurn(ctx context.Context, hasEnded bool) {
	if !e.body.pause(ctx, hasEnded, func() { failReads(e.client, e.tracked) }) {
		inflight.CloseAfterResponse(serverWriter(e.client))
	}
}

// allowEarlyResponse lets an HTTP/1 response begin while the client is still sending. By default, the server would
// discard the rest of the body. The connection cannot be reused, because the transport may still read from it.
func (e *exchange) allowEarlyResponse() {
	if e.request.ProtoMajor == 1 && e.body.isOpen() {
		server := serverWriter(e.client)
		_ = http.NewResponseController(server).EnableFullDuplex() // A writer without this method has nothing to enable.
		// The server then also gives the client time to read the response, which a reset would discard.
		inflight.CloseAfterResponse(server)
		e.client.Header().Set("Connection", "close")
	}
}

// relay passes the primary's response to the client. It acts as a handler would on this node.
func (e *exchange) relay(ctx context.Context, from *http.Response) {
	buffer := readBuffers.Get().(*[readBufferBytes]byte)
	defer readBuffers.Put(buffer)
	reason := from.Header.Get(envelopeHeader)
	size, err := readBeginning(from, reason, buffer[:])
	e.takeTurn(ctx, err != nil)
	res := newResponse(e.client, e.request, e.tracked)
	defer res.release()
	if from.StatusCode == http.StatusSwitchingProtocols {
		tunnel(ctx, res, from)
		return
	}
	if size == 0 && err != nil && err != io.EOF {
		res.fail() // The route can still choose the status.
		return
	}
	copyHeader(res, from)
	if reason == sentLong && protocolOf(from.Header) == plainHTTP {
		res.stream.Mark = func() {} // The flushes below are not the handler's.
	}
	e.allowEarlyResponse()
	if reason != sentNoStatus { // Otherwise middleware may still choose one, such as 504 after its timeout.
		res.WriteHeader(from.StatusCode)
	}

	for {
		if size > 0 {
			if _, writeErr := res.Write(buffer[:size]); writeErr != nil && hasBody(e.request, from.StatusCode) {
				err = writeErr
			}
		}
		// The handler may have flushed any part that is not the last.
		if err == nil || (err == io.EOF && reason == sentFlushed && !res.flushed) {
			res.Flush()
		}
		if err != nil {
			break
		}
		e.body.endTurn()
		size, err = from.Body.Read(buffer[:])
		e.takeTurn(ctx, err != nil)
	}
	if err != io.EOF && hasBody(e.request, from.StatusCode) {
		res.fail()
		return
	}
	copyTrailers(res, e.request, from.Trailer)
	res.finish()
}

// readBeginning reads the part of a body that the owner has sent with the header, for the given reason.
func readBeginning(from *http.Response, reason string, buffer []byte) (size int, err error) {
	if from.StatusCode == http.StatusSwitchingProtocols {
		return 0, nil
	}
	switch reason {
	case sentFlushed, sentLong:
		return from.Body.Read(buffer)
	case sentWhole, sentNoStatus:
		for n := 0; err == nil && size < len(buffer); size += n {
			n, err = from.Body.Read(buffer[size:])
		}
	}
	return size, err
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
