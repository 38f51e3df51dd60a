package replica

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

// rawReconcileFunc reconciles one existing key. A positive result requests another call after that time.
// The function must contain the faults of application code.
type rawReconcileFunc func(ctx context.Context, key string, record *protocol.Record) (again time.Duration, err error)

// runnerHost is what a Runner needs from its node.
type runnerHost interface {
	tablehost.View
	tablehost.Leases
}

// runner runs the reconcilers of one node.
type runner struct {
	host        runnerHost
	options     tablehost.Config
	router      *router.Router
	reconcilers []*reconciler
	// isolatedCallRunning is set while any reconciler calls its function for a suspect.
	isolatedCallRunning atomic.Bool
}

// newRunner returns a runner for the functions, which are indexed by table. The node must serve the
// suspectTable of each.
func newRunner(host runnerHost, options tablehost.Config, r *router.Router, functions map[string]rawReconcileFunc) *runner {
	n := &runner{host: host, options: options, router: r}
	for table, call := range functions {
		n.reconcilers = append(n.reconcilers, &reconciler{
			runner: n, table: table, suspects: suspectTable(table), call: call,
			tasks: make(map[string]*reconcileTask), ready: make(chan struct{}, 1),
		})
	}
	return n
}

// Run runs the reconcilers until ctx is done. If one cannot start, Run calls stop, which must make ctx end.
func (n *runner) Run(ctx context.Context, stop func()) error {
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
func (n *runner) Backlogs() map[string]Backlog {
	backlogs := make(map[string]Backlog, len(n.reconcilers))
	for _, r := range n.reconcilers {
		r.mu.Lock()
		backlogs[r.table] = Backlog{Keys: len(r.tasks), Parked: r.parked}
		r.mu.Unlock()
	}
	return backlogs
}
