package raftstore

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

// hangLimit is how long one log write may take before a leader falls silent
// so that the others elect another.
const hangLimit = 2 * time.Second

// guard is the verdict over this node's storage and state machine. Everything
// that can act for the node (transport, commits, Leading) asks it first.
type guard struct {
	running atomic.Bool               // false while Open still reports errors to its caller
	writing atomic.Pointer[time.Time] // when the log write under way began, nil for none
	began   chan struct{}             // cap 1: a log write has begun

	sound context.Context // ends with the first failure, which is its cause
	// fail ends this node's part in the cluster. Only the first error counts.
	fail func(error)
}

func newGuard(onFail func(error)) *guard {
	g := &guard{began: make(chan struct{}, 1)}
	sound, end := context.WithCancelCause(context.Background())
	var once sync.Once
	g.sound, g.fail = sound, func(err error) {
		once.Do(func() {
			end(err)
			onFail(err)
		})
	}
	return g
}

func (g *guard) failure() error { return context.Cause(g.sound) }

// beginWrite and endWrite enclose a write of entries. There is one at a time, so that one
// field is enough.
func (g *guard) beginWrite() {
	g.writing.Store(new(time.Now()))
	wakeup.Signal(g.began)
}
func (g *guard) endWrite() { g.writing.Store(nil) }

// hung returns how long the log write under way has taken, 0 for none.
func (g *guard) hung() time.Duration {
	if began := g.writing.Load(); began != nil {
		return time.Since(*began)
	}
	return 0
}

var errHung = errors.New("raftstore: the disk hangs: a log write has not returned for 2s")

// silent returns why this node must not speak for itself, or nil.
func (g *guard) silent() error {
	if err := g.failure(); err != nil {
		return err
	}
	if g.hung() > hangLimit {
		return errHung
	}
	return nil
}
