package wakeup

import (
	"context"
	"sync"
)

// TaskGroup is a set of goroutines that end together. Its methods may be called concurrently.
type TaskGroup struct {
	ctx       context.Context
	cancel    context.CancelFunc
	closedErr error

	// mu orders Go and Close, so that no goroutine starts after Close has begun to wait.
	mu      sync.Mutex
	running sync.WaitGroup
}

// NewTaskGroup returns an empty group. After Close, Err returns closedErr, which must not be nil.
func NewTaskGroup(closedErr error) *TaskGroup {
	g := &TaskGroup{closedErr: closedErr}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g
}

// Context returns a context that Close cancels.
func (g *TaskGroup) Context() context.Context { return g.ctx }

// Err returns nil until Close, and then the error that was passed to NewTaskGroup.
func (g *TaskGroup) Err() error {
	if g.ctx.Err() != nil {
		return g.closedErr
	}
	return nil
}

// Go runs a task on a new goroutine. It reports false, and runs nothing, if the group is closed.
// The task must return promptly once Context is canceled.
func (g *TaskGroup) Go(task func()) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ctx.Err() != nil {
		return false
	}
	g.running.Go(task)
	return true
}

// Close cancels the context and waits for all tasks. It may be called more than once, but not by a task.
func (g *TaskGroup) Close() {
	g.mu.Lock()
	g.cancel()
	g.mu.Unlock()
	g.running.Wait()
}
