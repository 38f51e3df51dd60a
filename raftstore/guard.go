package raftstore

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// stallTimeout is how long a log write may take before the node stops sending Raft requests. If the node is
// the leader, the other voters then elect a new one.
const stallTimeout = 2 * time.Second

// stuckStallTimeout replaces stallTimeout while the application reports that the disk is stuck.
const stuckStallTimeout = 100 * time.Millisecond

// guard tracks the health of this node's storage and state machine. The transport, Commit and Store.Leading
// check it before they act for the node.
type guard struct {
	running      atomic.Bool               // false during Open, which returns errors to its caller
	writeStart   atomic.Pointer[time.Time] // start of the log write in progress, or nil
	writeStarted chan struct{}             // signaled when a log write starts; capacity 1
	diskStuck    atomic.Bool               // see Store.SetDiskStuck

	ctx context.Context // canceled by the first failure, which is its cause
	// fail records a failure, which permanently stops this node's participation in Raft. Only the first call
	// has an effect.
	fail func(error)
}

func newGuard(onFailure func(error)) *guard {
	g := &guard{writeStarted: make(chan struct{}, 1)}
	ctx, cancel := context.WithCancelCause(context.Background())
	var once sync.Once
	g.ctx = ctx
	g.fail = func(err error) {
		once.Do(func() {
			cancel(err)
			onFailure(err)
		})
	}
	return g
}

// failure returns the first failure, or nil.
func (g *guard) failure() error { return context.Cause(g.ctx) }

// beginWrite records the start of a log write. Writes run one at a time, so one timestamp is enough.
func (g *guard) beginWrite() {
	g.writeStart.Store(new(time.Now()))
	wakeup.Signal(g.writeStarted)
}

// endWrite records that the log write has returned.
func (g *guard) endWrite() { g.writeStart.Store(nil) }

// writeDuration returns how long the current log write has been running, or 0 if there is none.
func (g *guard) writeDuration() time.Duration {
	if began := g.writeStart.Load(); began != nil {
		return time.Since(*began)
	}
	return 0
}

var errDiskStalled = errors.New("raftstore: disk stalled: a log write has not returned in time")

// checkHealth returns an error if the storage has failed or a log write is stalled.
func (g *guard) checkHealth() error {
	if err := g.failure(); err != nil {
		return err
	}
	timeout := stallTimeout
	if g.diskStuck.Load() {
		timeout = stuckStallTimeout
	}
	if g.writeDuration() > timeout {
		return errDiskStalled
	}
	return nil
}
