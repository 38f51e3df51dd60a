package rows

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// eventTimeout limits the wait for the events of one batch of writes.
const eventTimeout = 20 * time.Second

// watch lets each caller of the row watch a new prefix. A call writes the row's number of keys through the Go client,
// and waits until every watcher has seen them all.
func (w *work) watch(ctx context.Context) (job, error) {
	prefix := fmt.Sprint("w", randomBelow(math.MaxInt32), "/")
	keys, events := numbered(prefix, w.Count), w.Count*w.Callers
	var missing atomic.Int64
	delivered := make(chan struct{}, 1)
	changed := func() {
		if missing.Add(-1) == 0 {
			delivered <- struct{}{}
		}
	}

	watching, stop := context.WithCancelCause(ctx)
	var watchers, starting sync.WaitGroup
	starting.Add(w.Callers)
	for range w.Callers {
		watchers.Go(func() {
			ready := sync.OnceFunc(starting.Done)
			defer ready()
			stop(errors.Join(errors.New("a watch has ended"), w.calls.Watch(watching, prefix, ready, changed)))
		})
	}
	starting.Wait()

	call := func(ctx context.Context, _, _ int) error {
		missing.Add(int64(events))
		if err := w.loader.SetMany(ctx, keys, w.next); err != nil {
			return err
		}
		select {
		case <-delivered:
			return nil
		case <-watching.Done():
			return context.Cause(watching)
		case <-time.After(eventTimeout):
			return fmt.Errorf("%d of %d events are missing after %v", missing.Load(), events, eventTimeout)
		}
	}
	finish := func(context.Context) error {
		stop(nil)
		watchers.Wait()
		return nil
	}
	return job{callers: 1, units: events, call: call, finish: finish}, nil
}
