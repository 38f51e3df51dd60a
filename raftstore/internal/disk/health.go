package disk

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// StallTimeout is how long a log write may take before the node stops sending Raft requests. If the node is
// the leader, the other voters then elect a new one.
const StallTimeout = 2 * time.Second

// stuckStallTimeout replaces StallTimeout while the application reports that the disk is stuck.
const stuckStallTimeout = 100 * time.Millisecond

// Health tracks whether this node's storage and state machine work. A stall ends when the write returns, but a failure
// is permanent. The node must call Check before it sends a request or acts as the leader. Health is safe for
// concurrent use.
type Health struct {
	running      atomic.Bool               // see SetRunning
	writeStart   atomic.Pointer[time.Time] // start of the log write in progress, or nil
	writeStarted chan struct{}             // capacity 1
	diskStuck    atomic.Bool               // see SetStuck

	ctx       context.Context
	cancel    context.CancelCauseFunc
	failOnce  sync.Once
	onFailure func(error)
}

// NewHealth returns a Health that calls onFailure with the first failure, on the goroutine that reports it.
func NewHealth(onFailure func(error)) *Health {
	ctx, cancel := context.WithCancelCause(context.Background())
	return &Health{writeStarted: make(chan struct{}, 1), ctx: ctx, cancel: cancel, onFailure: onFailure}
}

// SetRunning records whether Raft has started. Before that, a Log returns its errors to the caller. Afterwards, it
// calls Fail and exits the calling goroutine.
func (h *Health) SetRunning(running bool) { h.running.Store(running) }

// Running returns the value of the last SetRunning.
func (h *Health) Running() bool { return h.running.Load() }

// SetStuck records whether the application has found the disk to be stuck. While it is, a write stalls after 100 ms.
func (h *Health) SetStuck(stuck bool) { h.diskStuck.Store(stuck) }

// Fail permanently stops this node's participation in Raft. Only the first call has an effect.
func (h *Health) Fail(err error) {
	h.failOnce.Do(func() {
		h.cancel(err)
		h.onFailure(err)
	})
}

// Err returns the first failure, or nil.
func (h *Health) Err() error { return context.Cause(h.ctx) }

// Context returns a context that the first failure cancels. The failure is its cause.
func (h *Health) Context() context.Context { return h.ctx }

// WriteStarted returns a channel that is signaled when a log write starts. Only one goroutine may receive from it.
func (h *Health) WriteStarted() <-chan struct{} { return h.writeStarted }

// Writing reports whether a log write is in progress.
func (h *Health) Writing() bool { return h.writeStart.Load() != nil }

// beginWrite records the start of a log write. Writes run one at a time, so one timestamp is enough.
func (h *Health) beginWrite() {
	h.writeStart.Store(new(time.Now()))
	wakeup.Signal(h.writeStarted)
}

// endWrite records that the log write has returned.
func (h *Health) endWrite() { h.writeStart.Store(nil) }

// WriteDuration returns how long the current log write has been running, or 0 if there is none.
func (h *Health) WriteDuration() time.Duration {
	if began := h.writeStart.Load(); began != nil {
		return time.Since(*began)
	}
	return 0
}

var errDiskStalled = errors.New("raftstore: disk stalled: a log write has not returned in time")

// Check returns an error if the storage has failed or a log write is stalled.
func (h *Health) Check() error {
	if err := h.Err(); err != nil {
		return err
	}
	timeout := StallTimeout
	if h.diskStuck.Load() {
		timeout = stuckStallTimeout
	}
	if h.WriteDuration() > timeout {
		return errDiskStalled
	}
	return nil
}
