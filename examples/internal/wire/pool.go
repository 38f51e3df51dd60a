package wire

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"sync"
	"time"
)

const (
	// silenceTimeout is how long a node may be silent before the requests to it fail.
	silenceTimeout = 2 * time.Second
	// maxQueued limits the requests that wait for one node.
	maxQueued = 4096
)

// DialFunc opens a stream to a node.
type DialFunc func(ctx context.Context, nodeID, protocol string) (net.Conn, error)

// Result is a node's response, or the error that prevented it.
type Result struct {
	Response
	Node string
	Err  error
}

// Pool keeps one connection to each node, with one batch in flight. It is safe for concurrent use.
type Pool struct {
	ctx  context.Context
	dial DialFunc

	mu     sync.Mutex
	queues map[string]chan *call // by node ID
}

type call struct {
	request Request
	results chan<- Result
}

// NewPool returns a pool that works until ctx is done.
func NewPool(ctx context.Context, dial DialFunc) *Pool {
	return &Pool{ctx: ctx, dial: dial, queues: make(map[string]chan *call)}
}

// Call sends a request to one node, and waits for the response.
func (p *Pool) Call(ctx context.Context, node string, request Request) (Response, error) {
	result := p.Send(request, node)(ctx)
	return result.Response, result.Err
}

// Send sends a request to several nodes in parallel. Each call of next waits for the result of one more node.
// If ctx or the pool ends first, that result has an error and no Node. The caller need not wait for all results.
func (p *Pool) Send(request Request, nodes ...string) (next func(ctx context.Context) Result) {
	results := make(chan Result, len(nodes))
	for _, node := range nodes {
		select {
		case p.queue(node) <- &call{request, results}:
		default:
			results <- Result{Node: node, Err: fmt.Errorf("too many requests wait for %s: try again later", node)}
		}
	}
	return func(ctx context.Context) Result {
		select {
		case result := <-results:
			return result
		case <-ctx.Done():
			return Result{Err: ctx.Err()}
		case <-p.ctx.Done():
			return Result{Err: net.ErrClosed}
		}
	}
}

func (p *Pool) queue(node string) chan<- *call {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.queues[node] == nil {
		p.queues[node] = make(chan *call, maxQueued)
		go p.sendBatches(node, p.queues[node])
	}
	return p.queues[node]
}

// sendBatches sends whatever has queued up during the previous batch, so a lone request does not wait.
func (p *Pool) sendBatches(node string, queue <-chan *call) {
	var s *stream
	for calls := p.nextBatch(queue); calls != nil; calls = p.nextBatch(queue) {
		var err error
		if s == nil {
			s, err = p.connect(node)
		}
		if err == nil {
			err = s.writeBatch(calls)
		}
		for _, c := range calls {
			result := Result{Node: node}
			if err == nil {
				err = s.readResult(&result)
			}
			if err != nil {
				result.Err = fmt.Errorf("%s: %w", node, err)
			}
			c.results <- result
		}
		if err != nil && s != nil {
			s.close()
			s = nil
		}
	}
}

// nextBatch waits for at least one call. It returns nil when the pool ends.
func (p *Pool) nextBatch(queue <-chan *call) []*call {
	select {
	case <-p.ctx.Done():
		return nil
	case first := <-queue:
		runtime.Gosched() // Callers that are ready to run join this batch.
		calls := []*call{first}
		for bytes := 0; bytes < messageBytes && len(queue) > 0; {
			next := <-queue
			calls = append(calls, next)
			bytes += sizeOf(next.request.Record) + sizeOf(next.request.Batch...)
		}
		return calls
	}
}

func (p *Pool) connect(node string) (*stream, error) {
	ctx, cancel := context.WithTimeout(p.ctx, silenceTimeout)
	defer cancel()
	conn, err := p.dial(ctx, node, Protocol)
	if err != nil {
		return nil, err
	}
	return newStream(p.ctx, impatientConn{conn}), nil
}

func (s *stream) writeBatch(calls []*call) error {
	batch := make([]Request, len(calls))
	for i, c := range calls {
		batch[i] = c.request
	}
	return errors.Join(s.Encode(batch), s.flush())
}

// readResult reads the frames of one response. It returns an error only if the connection has failed.
func (s *stream) readResult(result *Result) error {
	for more := true; more; {
		var f frame
		if err := s.Decode(&f); err != nil {
			return err
		}
		if f.Error != "" {
			result.Err = fmt.Errorf("%s: %s", result.Node, f.Error)
		}
		result.Record = f.Record
		result.Batch = append(result.Batch, f.Batch...)
		more = f.More
	}
	return nil
}

// impatientConn fails with os.ErrDeadlineExceeded when the other end stalls.
type impatientConn struct{ net.Conn }

func (c impatientConn) Read(b []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(silenceTimeout)) // If this fails, so does Read.
	return c.Conn.Read(b)
}

func (c impatientConn) Write(b []byte) (int, error) {
	_ = c.SetWriteDeadline(time.Now().Add(silenceTimeout)) // If this fails, so does Write.
	return c.Conn.Write(b)
}
