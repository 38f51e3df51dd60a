package hooks

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// StopTimeout is how long Dispatcher.Run and Lifecycle.Run wait for running hooks after their context
// is canceled.
const StopTimeout = 2 * time.Second

var errGoexit = errors.New("hooks: the hook called runtime.Goexit")

// callGuarded runs application code and returns its error. A panic becomes an error with a stack
// trace. It runs f on a new goroutine and waits for it, so that runtime.Goexit (which
// testing.T.FailNow calls) also becomes an error and does not terminate the caller.
func callGuarded(f func() error) (panicked bool, err error) {
	err = errGoexit // kept only if f neither returns nor panics
	var running sync.WaitGroup
	running.Go(func() {
		defer func() {
			if p := recover(); p != nil {
				panicked = true
				err = fmt.Errorf("hooks: panic: %v\n%s", p, debug.Stack())
			}
		}()
		err = f()
	})
	running.Wait()
	return panicked, err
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
