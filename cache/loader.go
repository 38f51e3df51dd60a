package cache

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/exchange"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// loaderStopTimeout is how long a stopping node waits for loaders. Hooks get the same time.
const loaderStopTimeout = 2 * time.Second

var (
	errLoadTimeout = fmt.Errorf("the loader exceeded Options.LoadTimeout: %w", context.DeadlineExceeded)
	errNoSlot      = fmt.Errorf("the load waited for Options.LoadTimeout while Options.MaxLoads others ran: %w",
		context.DeadlineExceeded)
)

// loadFunc returns the encoded value of a key. It runs application code.
type loadFunc func(ctx context.Context, key string) ([]byte, error)

// loader runs the application's function within Options.MaxLoads, and contains its panics and hangs.
type loader struct {
	load     loadFunc
	options  Options
	counters *counters
	logger   *slog.Logger
	workers  *exchange.Workers

	mu    sync.Mutex
	slots slots
}

// job describes a load.
type job struct {
	key string
	// isNested means that the first waiter is a loader.
	isNested bool
	// delegate, if set, runs instead of the application's function.
	delegate func(context.Context) response
}

// load is a job that waits for a slot or runs. It implements flight.
type load struct {
	job
	loader *loader
	parent context.Context
	done   func(response)

	// loader.mu guards these fields until the load has a slot. Afterwards only the claim changes.
	claim   claim
	started time.Time
	// ctx limits first the wait for a slot, and then the call of the loader.
	ctx          context.Context
	cancel       context.CancelFunc
	stopWatching func() bool
}

// start runs a job in the background, for one waiter. It calls done exactly once, on another goroutine: with the
// result, with the error of a timeout, or with statusNoOwner if parent is done or the load is canceled for lack of
// waiters. The caller must eventually cancel parent.
func (l *loader) start(parent context.Context, j job, done func(response)) *load {
	x := &load{job: j, loader: l, parent: parent, done: done}
	x.claim = claim{start: x.begin, cancel: func() { x.cancel() }}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.slots.join(&x.claim, j.isNested)
	if x.claim.state == claimQueued {
		x.limit(errNoSlot)
	}
	return x
}

// limit gives the load a new context, which ends it with the given error after LoadTimeout.
func (x *load) limit(timeoutErr error) {
	l := x.loader
	ctx, cancel := context.WithTimeoutCause(x.parent, l.options.LoadTimeout, timeoutErr)
	x.ctx, x.cancel = ctx, cancel
	x.stopWatching = context.AfterFunc(ctx, func() {
		l.mu.Lock()
		l.slots.withdraw(&x.claim)
		l.mu.Unlock()
		if errors.Is(context.Cause(ctx), timeoutErr) {
			x.finish(failureResponse(timeoutErr, l.options.Errors))
		} else {
			x.finish(newResponse(statusNoOwner, nil))
		}
	})
}

// begin uses the slot that the load has got. The caller holds loader.mu.
func (x *load) begin() {
	if x.ctx != nil {
		if !x.stopWatching() { // The wait has just ended the load.
			x.loader.workers.Run(x.parent, x.release)
			return
		}
		x.cancel()
	}
	x.started = time.Now()
	x.limit(errLoadTimeout)
	x.loader.workers.Run(x.parent, x.run)
}

type loadKey struct{}

func (x *load) run() {
	defer x.cancel()
	ctx := context.WithValue(x.ctx, loadKey{}, x)
	conclude := func(r response) {
		// A context reports its error before it runs its AfterFunc. Without the first condition, the
		// loader could pass the cancellation of a stopping node on to the callers.
		if ctx.Err() == nil && x.stopWatching() {
			x.finish(r)
		}
		x.release()
	}
	if x.delegate != nil {
		conclude(x.delegate(ctx))
		return
	}
	var value []byte
	guard.Report(func() (err error) {
		value, err = x.loader.load(ctx, x.key)
		return err
	}, func(err error) { conclude(x.loader.responseFor(value, err)) })
}

func (x *load) finish(r response) {
	if x.delegate == nil && !x.started.IsZero() {
		x.loader.counters.countLoad(r.status(), time.Since(x.started))
	}
	x.done(r)
}

func (x *load) release() {
	x.loader.mu.Lock()
	defer x.loader.mu.Unlock()
	x.loader.slots.release(&x.claim)
}

func (x *load) join(isNested bool) bool {
	x.loader.mu.Lock()
	defer x.loader.mu.Unlock()
	return x.loader.slots.join(&x.claim, isNested)
}

func (x *load) leave() {
	x.loader.mu.Lock()
	defer x.loader.mu.Unlock()
	x.loader.slots.leave(&x.claim)
	// A delegated load also has a slot on the other node, and this node cannot see whether loads wait for that one.
	if x.delegate != nil && x.claim.waiters == 0 {
		x.loader.slots.withdraw(&x.claim)
		x.cancel()
	}
}

// yieldSlot yields the slot of the loader to which ctx belongs, in whichever cache. It returns nil if there is no such
// loader. Otherwise the result waits until the loader has a slot again, or ctx is done.
func yieldSlot(ctx context.Context) (reclaim func()) {
	x, _ := ctx.Value(loadKey{}).(*load)
	if x == nil {
		return nil
	}
	l := x.loader
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.slots.yield(&x.claim) {
		return nil
	}
	return func() {
		l.mu.Lock()
		r := l.slots.reclaim(&x.claim)
		l.mu.Unlock()
		if !wakeup.Wait(ctx, r.granted) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.slots.grant(r)
		}
	}
}

// count returns the number of loaders that have not returned, and of the loads that wait for a slot.
func (l *loader) count() (running, waiting int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.slots.running, l.slots.waiting()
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
	if !l.workers.Wait(ctx) {
		running, _ := l.count()
		l.logger.Warn("cache loaders are still running after the node stopped", "count", running)
	}
}
