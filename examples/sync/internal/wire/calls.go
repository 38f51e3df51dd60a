// Package wire asks small questions over streams, many at a time.
//
//	Pool.Ask ──▶ outbox ──▶ one write for all that waits ──▶ Serve ──▶ handler
//	    then ◀── answers in any order, matched by ID ◀────── outbox ◀── reply
//
// What is asked while a write is under way travels together in the next one: under load many
// requests share the system calls, and an idle stream adds no delay.
//
// A stream that breaks fails all its calls with ErrBroken; whether they were carried
// out is then unknown. The next question opens another. Nothing is sent twice.
package wire

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"
)

var (
	// ErrBusy is a stream with too much waiting already: nothing was sent.
	ErrBusy = errors.New("wire: too much is waiting for this node")
	// ErrBroken is a stream that could not be opened, or ended: whether the request
	// was carried out is unknown.
	ErrBroken = errors.New("wire: the stream is broken")
)

// Reply sends the answer to a request, once, from any goroutine. One to a stream that has
// ended is dropped: the other side asks again.
type Reply func(kind byte, body []byte)

// Handler handles a request. It holds up what comes after it on the stream, so that what
// takes long belongs on another goroutine, whose end somebody must wait for.
type Handler func(kind byte, body []byte, reply Reply)

// Serve handles the requests of a stream until it or ctx ends, and closes it.
func Serve(ctx context.Context, stream net.Conn, handle Handler) {
	out := newOutbox()
	_ = converse(ctx, stream, out, func(f frame) error { // whoever asks opens another stream
		handle(f.kind, f.body, func(kind byte, body []byte) {
			if out.add(frame{f.id, kind, body}) != nil {
				_ = stream.Close() // who asks and does not read learns so that he does not know what was carried out
			}
		})
		return nil
	})
}

// dialWithin bounds the opening of a stream.
const dialWithin = time.Second

// Pool keeps one stream to each of those who are asked, opened when it is first needed.
// It is safe for concurrent use.
type Pool[To comparable] struct {
	dial   func(context.Context, To) (net.Conn, error)
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	tasks  sync.WaitGroup

	mu    sync.Mutex
	links map[To]*link
}

// NewPool returns a Pool that opens its streams by dial. Close it.
func NewPool[To comparable](dial func(context.Context, To) (net.Conn, error)) *Pool[To] {
	p := &Pool[To]{dial: dial, links: make(map[To]*link)}
	p.ctx, p.cancel = context.WithCancel(context.Background()) //#nosec G118 -- Close calls it
	return p
}

// Close breaks every stream and returns when nothing runs any more.
func (p *Pool[To]) Close() {
	p.mu.Lock()
	p.cancel()
	p.mu.Unlock()
	p.tasks.Wait()
}

// Then is called with the answer to a request, ErrBusy, or an error that wraps ErrBroken, by a
// goroutine that must not be held up.
type Then func(kind byte, body []byte, err error)

// Ask sends a request, and has then called, perhaps before it returns. Requests that are sent
// one after the other arrive in this order, if they arrive.
func (p *Pool[To]) Ask(to To, kind byte, body []byte, then Then) {
	if err := p.link(to).ask(kind, body, then); err != nil {
		then(0, nil, err)
	}
}

func (p *Pool[To]) link(to To) *link {
	p.mu.Lock()
	defer p.mu.Unlock()
	l := p.links[to]
	switch {
	case p.ctx.Err() != nil:
		return &link{}
	case l == nil:
		l = &link{out: newOutbox(), calls: make(map[uint64]Then)}
		p.links[to] = l
		p.tasks.Go(func() {
			err := p.run(to, l)
			p.mu.Lock()
			delete(p.links, to)
			p.mu.Unlock()
			l.end(fmt.Errorf("%w: %w", ErrBroken, err))
		})
	}
	return l
}

// run opens the stream, and carries calls until it ends.
func (p *Pool[To]) run(to To, l *link) error {
	ctx, cancel := context.WithTimeout(p.ctx, dialWithin)
	defer cancel()
	stream, err := p.dial(ctx, to)
	if err != nil {
		return err
	}
	return converse(p.ctx, stream, l.out, l.take)
}

// link is one stream, from the dialling to the end.
type link struct {
	out *outbox

	mu    sync.Mutex
	last  uint64
	calls map[uint64]Then // nil when the link has ended
}

func (l *link) ask(kind byte, body []byte, then Then) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.calls == nil {
		return ErrBroken
	}
	l.last++
	if err := l.out.add(frame{l.last, kind, body}); err != nil {
		return err
	}
	l.calls[l.last] = then
	return nil
}

// take hands an answer to its call.
func (l *link) take(f frame) error {
	l.mu.Lock()
	then := l.calls[f.id]
	delete(l.calls, f.id)
	l.mu.Unlock()
	if then == nil {
		return errDamaged // an answer to no request
	}
	then(f.kind, f.body, nil)
	return nil
}

func (l *link) end(err error) {
	l.mu.Lock()
	calls := l.calls
	l.calls = nil
	l.mu.Unlock()
	for _, then := range calls {
		then(0, nil, err)
	}
}
