package hooks

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// StopTimeout is how long Dispatcher.Run and Lifecycle.Run wait for running hooks after their context
// is canceled.
const StopTimeout = 2 * time.Second

// callGuarded runs application code and returns its error. A fault becomes an error with a stack trace.
func callGuarded(f func() error) (panicked bool, err error) {
	err = guard.Isolate(f)
	if fault := guard.FaultOf(err); fault != nil {
		return fault.Value != nil, fmt.Errorf("hooks: %w", guard.WithStack(err))
	}
	return false, err
}

// runWithGracePeriod runs f on a new goroutine and reports whether f returned. Once ctx is canceled,
// it waits at most StopTimeout longer. It then returns false and leaves f running.
func runWithGracePeriod(ctx context.Context, f func()) bool {
	returned := make(chan struct{})
	var running sync.WaitGroup // never waited for, because f may outlive this call
	running.Go(func() {
		f()
		close(returned)
	})
	if wakeup.Wait(ctx, returned) {
		return true
	}
	graceCtx, cancel := context.WithTimeout(context.Background(), StopTimeout)
	defer cancel()
	return wakeup.Wait(graceCtx, returned)
}
