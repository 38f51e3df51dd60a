package rpc

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// maxUnsent is the number of bytes of unsent responses above which a server stops reading requests.
const maxUnsent = 16 << 20

// minUnsent replaces maxUnsent while the client has no bytes left in its limits.
const minUnsent = 16 << 10

// Stream is a connection that a node has accepted for one of its protocols.
type Stream interface {
	net.Conn
	// NodeID returns the ID of the remote node, or "" for a client.
	NodeID() string
}

// Handler processes the requests of one connection.
// Both functions run on the goroutine that called Serve, and must not block.
type Handler struct {
	// Handle receives each request. It may keep the request and respond later.
	Handle func(*Request)
	// EndBatch, if set, runs after one or more calls of Handle, before the server waits or returns.
	EndBatch func()
	// Client, if set, is charged for the bytes of incomplete requests and of unsent responses.
	Client *access.Client
}

// Request is a call that a server received. Its methods are safe for concurrent use.
type Request struct {
	// Payload belongs to the handler. Respond clears the field, so that an unsent response does not keep the bytes.
	Payload []byte
	// Dropped, if set, is the limit of Handler.Client that made the server discard a part of the payload.
	Dropped error
	// Timeout is the time that the caller had left when it sent the request, or 0 if it has no deadline.
	// The server does not enforce it. The client cancels the request when it expires.
	Timeout time.Duration

	server *server
	// server.mu guards the remaining fields.
	response  outgoing
	onCancel  func()
	responded bool
	canceled  bool
}

// Respond queues the response and never blocks. It does not copy payload, so the caller must not modify payload
// afterwards. It does nothing after a cancellation or an earlier Respond.
// A payload that exceeds MaxPayload ends the connection with ErrTooLarge.
func (r *Request) Respond(payload []byte) {
	s := r.server
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.responded || r.canceled {
		return
	}
	r.responded = true
	r.Payload = nil
	r.onCancel = nil
	delete(s.requests, r.response.id)
	if len(payload) > MaxPayload {
		s.err = fmt.Errorf("send a response of %d bytes: %w", len(payload), ErrTooLarge)
	} else {
		r.response.unsent = payload
		s.queue.push(&r.response)
		s.chargeUnsent()
	}
	wakeup.Signal(s.wake)
}

// UnsentBytes returns the size of the responses that wait to be sent on the request's connection.
func (r *Request) UnsentBytes() int {
	r.server.mu.Lock()
	defer r.server.mu.Unlock()
	return r.server.queue.bytes
}

// OnCancel sets the function that runs, at most once, if the client cancels the request or the connection ends before
// Respond. It replaces an earlier function. The function runs on the goroutine that called Serve and must not block.
// If the request is already canceled, OnCancel calls it immediately.
func (r *Request) OnCancel(f func()) {
	r.server.mu.Lock()
	canceled := r.canceled
	if !canceled && !r.responded {
		r.onCancel = f
	}
	r.server.mu.Unlock()
	if canceled {
		f()
	}
}

type server struct {
	connection *connection
	handler    Handler
	wake       chan struct{}
	drained    chan struct{}    // signaled when the writer has taken responses from the queue
	fragments  assembler        // used only by the reader
	dropped    map[uint64]error // the incomplete requests that exceeded a limit; used only by the reader
	inBatch    bool             // used only by the reader

	mu       sync.Mutex
	requests map[uint64]*Request // neither answered nor canceled
	queue    sendQueue
	writing  int   // the size of the write in flight
	charged  int   // the part of queue.bytes and writing that the client has been charged for
	ended    bool  // the connection has ended, so nothing is sent anymore
	err      error // makes the writer end the connection
}

// Serve passes the requests on conn to handler until ctx is done or the connection fails. It then closes conn,
// cancels the unanswered requests and returns the cause, which is never nil. The cause is usually io.EOF if the
// client closed the connection.
//
// Serve reads no requests while more than 16 MiB of responses are unsent. It returns ErrPeerStalled if one write
// blocks for 10 seconds.
func Serve(ctx context.Context, conn net.Conn, handler Handler) error {
	s := &server{
		connection: newConnection(conn),
		handler:    handler,
		wake:       make(chan struct{}, 1),
		drained:    make(chan struct{}, 1),
		fragments:  make(assembler),
		dropped:    make(map[uint64]error),
		requests:   make(map[uint64]*Request),
	}
	s.connection.wake = s.wake
	s.connection.fill = s.fill
	s.connection.handle = s.handle
	s.connection.beforeRead = s.endBatch
	s.connection.isServer = true
	err := s.connection.run(ctx)
	s.endBatch()
	for id := range s.fragments {
		s.releaseFragments(id)
	}

	s.mu.Lock()
	s.ended = true
	s.chargeUnsent()
	unanswered := slices.Collect(maps.Keys(s.requests))
	s.mu.Unlock()
	for _, id := range unanswered {
		s.cancel(id)
	}
	return err
}

func (s *server) fill(buf []byte) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.queue.bytes > minUnsent {
		wakeup.Signal(s.drained)
	}
	buf = s.queue.fill(buf, func(*outgoing) bool { return true })
	s.writing = len(buf)
	s.chargeUnsent()
	return buf, s.err
}

// chargeUnsent brings the client's charge up to date with the queue. The caller holds s.mu.
func (s *server) chargeUnsent() {
	unsent := s.queue.bytes + s.writing
	if s.ended {
		unsent = 0
	}
	s.handler.Client.Charge(access.Bytes, int64(unsent-s.charged))
	s.charged = unsent
}

// isBacklogged reports whether the server must send responses before it reads requests.
func (s *server) isBacklogged() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	unsent := s.queue.bytes
	return unsent > maxUnsent || (unsent > minUnsent && !s.handler.Client.HasRoom(access.Bytes, minUnsent))
}

// addFragment stores a part of a request. If the client has no room for it, the server discards the whole request,
// and keeps only the number of its fragments.
func (s *server) addFragment(id uint64, fragment []byte) error {
	if s.dropped[id] == nil {
		if err := s.handler.Client.Reserve(access.Bytes, int64(len(fragment))); err != nil {
			s.releaseFragments(id)
			clear(s.fragments[id])
			s.dropped[id] = err
		}
	}
	stored := len(s.fragments[id])
	err := s.fragments.add(id, fragment)
	switch {
	case s.dropped[id] != nil:
		clear(s.fragments[id][stored:])
	case len(s.fragments[id]) == stored: // The fragment is malformed.
		s.handler.Client.Release(access.Bytes, int64(len(fragment)))
	}
	return err
}

// releaseFragments ends the charge for an incomplete request.
func (s *server) releaseFragments(id uint64) {
	if count := len(s.fragments[id]); count > 0 && s.dropped[id] == nil {
		s.handler.Client.Release(access.Bytes, int64(count*fragmentSize))
	}
	delete(s.dropped, id)
}

func (s *server) handle(h header, payload []byte) error {
	switch h.kind {
	case kindRequest:
		return s.handleRequest(h, payload)
	case kindFragment:
		return s.addFragment(h.id, payload)
	case kindCancel:
		s.releaseFragments(h.id)
		delete(s.fragments, h.id)
		s.cancel(h.id)
		return nil
	default:
		return h.unexpected()
	}
}

// awaitRoom blocks while the server is backlogged.
func (s *server) awaitRoom() error {
	for s.isBacklogged() {
		s.endBatch()
		select {
		case <-s.drained:
		case <-s.connection.done:
			return s.connection.err
		}
	}
	return nil
}

func (s *server) handleRequest(h header, last []byte) error {
	if err := s.awaitRoom(); err != nil { // The fragments stay charged during the wait.
		return err
	}
	dropped := s.dropped[h.id]
	s.releaseFragments(h.id)
	payload, err := s.fragments.finish(h.id, last)
	if err != nil {
		return err
	}
	request := &Request{Payload: payload, Dropped: dropped, Timeout: h.timeout, server: s}
	request.response.header = header{kind: kindResponse, id: h.id, lane: h.lane}

	s.mu.Lock()
	if h.timeout < 0 || s.requests[h.id] != nil {
		s.mu.Unlock()
		return h.unexpected()
	}
	s.requests[h.id] = request
	s.mu.Unlock()

	s.inBatch = true
	s.handler.Handle(request)
	return nil
}

func (s *server) endBatch() {
	if s.inBatch && s.handler.EndBatch != nil {
		s.handler.EndBatch()
	}
	s.inBatch = false
}

func (s *server) cancel(id uint64) {
	var onCancel func()
	s.mu.Lock()
	if request := s.requests[id]; request != nil {
		delete(s.requests, id)
		request.canceled = true
		onCancel, request.onCancel = request.onCancel, nil
	}
	s.mu.Unlock()
	if onCancel != nil {
		onCancel()
	}
}
