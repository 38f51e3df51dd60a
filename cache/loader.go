package cache

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
)

// loaderStopTimeout is how long a stopping node waits for loaders. Hooks get the same time.
const loaderStopTimeout = 2 * time.Second

var errLoadTimeout = fmt.Errorf("the loader exceeded Options.LoadTimeout: %w", context.DeadlineExceeded)

// loadFunc returns the encoded value of a key. It runs application code.
type loadFunc func(ctx context.Context, key string) ([]byte, error)

// loader runs the application's function, and contains its panics and hangs.
type loader struct {
	load     loadFunc
	options  Options
	counters *counters
	logger   *slog.Logger
	workers  *workers
	running  atomic.Int64
}

// start loads a key in the background. It calls done exactly once, on another goroutine: when the function returns,
// when the load times out, or with statusNoOwner when parent is done. The caller must eventually cancel parent.
func (l *loader) start(parent context.Context, key string, done func(response)) {
	started := time.Now()
	ctx, cancel := context.WithTimeoutCause(parent, l.options.LoadTimeout, errLoadTimeout)
	finish := func(r response) {
		l.counters.countLoad(r.status(), time.Since(started))
		done(r)
	}
	stopWatching := context.AfterFunc(ctx, func() {
		if errors.Is(context.Cause(ctx), errLoadTimeout) {
			finish(failureResponse(errLoadTimeout, l.options.Errors))
		} else {
			finish(newResponse(statusNoOwner, nil))
		}
	})
	l.running.Add(1)
	l.workers.run(parent, func() {
		defer l.running.Add(-1)
		defer cancel()
		var value []byte
		guard.Report(func() (err error) {
			value, err = l.load(ctx, key)
			return err
		}, func(err error) {
			r := l.responseFor(value, err)
			// A context reports its error before it runs its AfterFunc. Without the first condition, the
			// loader could pass the cancellation of a stopping node on to the callers.
			if ctx.Err() == nil && stopWatching() {
				finish(r)
			}
		})
	})
}

func (l *loader) responseFor(value []byte, err error) response {
	if err == nil {
		return newResponse(statusOK, value)
	}
	if fault := guard.FaultOf(err); fault != nil {
		l.logger.Error("a cache loader panicked", "error", guard.WithStack(err))
		err = fmt.Errorf("%w: %s", ErrPanic, fault.Text)
	}
	return failureResponse(err, l.options.Errors)
}

// wait blocks until no loader runs, for at most loaderStopTimeout.
func (l *loader) wait() {
	ctx, cancel := context.WithTimeout(context.Background(), loaderStopTimeout)
	defer cancel()
	if !l.workers.wait(ctx) {
		l.logger.Warn("cache loaders are still running after the node stopped", "count", l.running.Load())
	}
}
