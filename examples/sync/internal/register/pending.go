package register

import "sync"

// recordKey identifies a register.
type recordKey struct {
	partition int
	key       string
}

// pendingWrite is a write that may be visible but is not durable yet.
type pendingWrite struct {
	done chan struct{}
	err  error // valid after done is closed
}

// pendingWrites tracks the latest pending write of each key. A get must wait for that write, or
// it could return a record that a crash then loses.
type pendingWrites struct {
	mu     sync.Mutex
	latest map[recordKey]*pendingWrite
}

// begin registers a write. Call it before the record becomes visible.
func (p *pendingWrites) begin(k recordKey) *pendingWrite {
	w := &pendingWrite{done: make(chan struct{})}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.latest[k] = w
	return w
}

// end records the outcome of a write. A failed write stays registered, so that reads of the key
// keep failing.
func (p *pendingWrites) end(k recordKey, w *pendingWrite, err error) {
	w.err = err
	close(w.done)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.latest[k] == w && err == nil {
		delete(p.latest, k)
	}
}

// find returns a function that waits for the key's pending write, or nil if there is none.
func (p *pendingWrites) find(k recordKey) (waitDurable func() error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := p.latest[k]
	if w == nil {
		return nil
	}
	return func() error {
		<-w.done
		return w.err
	}
}
