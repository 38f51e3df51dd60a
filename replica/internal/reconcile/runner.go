package reconcile

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
)

// Func reconciles one existing key. A positive result requests another call after that time.
// The function must contain the faults of application code.
type Func func(ctx context.Context, key string, record *protocol.Record) (again time.Duration, err error)

// Host is what a Runner needs from its node.
type Host interface {
	tablehost.View
	tablehost.Leases
}

// Runner runs the reconcilers of one node.
type Runner struct {
	host        Host
	options     tablehost.Config
	router      *router.Router
	reconcilers []*reconciler
	// isolatedCallRunning is set while any reconciler calls its function for a suspect.
	isolatedCallRunning atomic.Bool
}

// NewRunner returns a runner for the functions, which are indexed by table. The node must serve the
// SuspectTable of each.
func NewRunner(host Host, options tablehost.Config, r *router.Router, functions map[string]Func) *Runner {
	n := &Runner{host: host, options: options, router: r}
	for table, call := range functions {
		n.reconcilers = append(n.reconcilers, &reconciler{
			runner: n, table: table, suspects: SuspectTable(table), call: call,
			tasks: make(map[string]*reconcileTask), ready: make(chan struct{}, 1),
		})
	}
	return n
}

// Run runs the reconcilers until ctx is done. If one cannot start, Run calls stop, which must make ctx end.
func (n *Runner) Run(ctx context.Context, stop func()) error {
	errs := make([]error, len(n.reconcilers))
	var running sync.WaitGroup
	for i, r := range n.reconcilers {
		running.Go(func() {
			defer stop()
			errs[i] = r.run(ctx)
		})
	}
	running.Wait()
	return errors.Join(errs...)
}

// Backlog counts the keys of one table on one node.
type Backlog struct {
	// Keys are queued, running, waiting for a timer, or parked. Parked is a part of them.
	Keys, Parked int
}

// Backlogs returns the backlog of each reconciled table. It may be called concurrently.
func (n *Runner) Backlogs() map[string]Backlog {
	backlogs := make(map[string]Backlog, len(n.reconcilers))
	for _, r := range n.reconcilers {
		r.mu.Lock()
		backlogs[r.table] = Backlog{Keys: len(r.tasks), Parked: r.parked}
		r.mu.Unlock()
	}
	return backlogs
}
