// Package reconcile calls an application's function for each key of a table, on the key's primary.
//
// Suppose that node-2 is the primary of a partition with 1,000 orders, and that a new order is stored. Node-2 sees the
// change in the partition's log, and queues the key. A goroutine reads its committed value, and calls the function. Now
// node-2 crashes. No node has stored which calls were due, so the new primary lists the partition, and calls the
// function for all 1,001 keys. The function thus sees the latest value of each key at least once.
//
// In each term, a primary follows the log and lists the older keys concurrently. Changed keys get most of the workers
// while the listing lasts; see fairQueue. If the primary falls too far behind the log, it skips ahead and concurrently
// scans for the skipped changes.
//
// A hash tag is often a tenant, so none may take what the others need. tagQueue shares the workers between the tags,
// and overflow.go the memory of the queue.
//
// A key has at most one task on a node, so its calls there never overlap. A change during a call queues the key again.
//
// A failover ends the term, which cancels the running calls and drops the other tasks. The new primary's scan
// repeats all of them. An old call may still run, so its context carries the term's epoch as a fence for its writes.
// suspects.go handles values that crash the process.
package reconcile

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
)

// Func reconciles one existing key. A positive result requests another call after that time.
// It must not panic or call runtime.Goexit, so it must guard the code of the application.
type Func func(ctx context.Context, key string, record *protocol.Record) (again time.Duration, err error)

// Host is what a Runner needs from its node.
type Host interface {
	attach.View
	attach.Leases
}

// Runner runs the reconcilers of one node.
type Runner struct {
	host        Host
	options     attach.TablesConfig
	router      *router.Router
	reconcilers []*reconciler
	// isolatedCallRunning is set while any reconciler calls its function for a suspect.
	isolatedCallRunning atomic.Bool
}

// NewRunner returns a runner for the functions, which are indexed by table. The node must serve the
// protocol.SuspectTable of each. queueLimit is MaxQueuedKeys, except in tests.
func NewRunner(
	host Host, options attach.TablesConfig, r *router.Router, functions map[string]Func, queueLimit int,
) *Runner {
	runner := &Runner{host: host, options: options, router: r}
	for table, call := range functions {
		runner.reconcilers = append(runner.reconcilers, &reconciler{
			runner: runner, table: table, suspects: protocol.SuspectTable(table), call: call,
			logger: options.Logger.With("table", table), queueLimit: queueLimit, createdAt: time.Now(),
			tasks: make(map[string]*keyTask), ready: make(chan struct{}, 1),
			overflows: make(map[overflowID]*overflow), refills: make(map[*keyTask]*overflow),
		})
	}
	return runner
}

// Run runs the reconcilers until ctx is done. If one cannot start, Run calls stop, which must make ctx end.
func (runner *Runner) Run(ctx context.Context, stop func()) error {
	errs := make([]error, len(runner.reconcilers))
	var running sync.WaitGroup
	for i, r := range runner.reconcilers {
		running.Go(func() {
			defer stop()
			errs[i] = r.run(ctx)
		})
	}
	running.Wait()
	return errors.Join(errs...)
}
