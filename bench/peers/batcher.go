package main

import (
	"context"
	"runtime"
	"sync"
	"time"
)

// Pair is a key and its value. An empty value deletes the key.
type Pair struct{ Key, Value string }

// batcher collects the concurrent requests for one method. The zero value is ready for use.
type batcher[Request, Response any] struct {
	mu   sync.Mutex
	open *batch[Request, Response] // nil if no request is waiting
	last *batch[Request, Response] // the latest batch that was sent, or nil
}

type batch[Request, Response any] struct {
	requests []Request
	done     chan struct{} // closed when response and err are set
	response Response
	err      error
}

// wait returns the response to the batch.
func (b *batch[Request, Response]) wait(ctx context.Context) (response Response, err error) {
	select {
	case <-b.done:
		return b.response, b.err
	case <-ctx.Done():
		return response, ctx.Err()
	}
}

// add appends a request to the open batch, and returns the batch and the position in it. The first request of a
// batch provides the function that sends it.
func (b *batcher[Request, Response]) add(
	request Request, send func([]Request) (Response, error),
) (*batch[Request, Response], int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open == nil {
		b.open = &batch[Request, Response]{done: make(chan struct{})}
		go b.flush(b.last, send)
	}
	b.open.requests = append(b.open.requests, request)
	return b.open, len(b.open.requests) - 1
}

// flush sends the open batch after the response to the previous one, which makes batches larger. The wait has
// a limit, so that a node that hangs does not block the requests for its successor. Two batches in flight
// made neither etcd nor dragonboat faster.
func (b *batcher[Request, Response]) flush(previous *batch[Request, Response], send func([]Request) (Response, error)) {
	if previous != nil {
		select {
		case <-previous.done:
		case <-time.After(20 * time.Millisecond):
		}
	}
	runtime.Gosched() // lets the other runnable callers join the batch
	b.mu.Lock()
	full := b.open
	b.open = nil
	b.last = full
	b.mu.Unlock()
	full.response, full.err = send(full.requests)
	close(full.done)
}
