package rows

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// job is the timed part of one sample.
type job struct {
	callers int
	// units is the number of keys, rows or events for which one call counts.
	units int
	// call gets the index of its caller, and the number of calls that this caller has made.
	call func(ctx context.Context, caller, turn int) error
	// finish, if set, checks the effect of the calls, and releases the job. It is not timed.
	finish func(ctx context.Context) error
}

// run lets each caller repeat its call for a duration, and at least once. It returns the units per second, or the first
// error. Unlike workload.Run it does not time each call, which would cost more than a read inside a node.
func (j job) run(ctx context.Context, duration time.Duration) (float64, error) {
	var calls atomic.Int64
	var isOver atomic.Bool
	isOver.Store(duration == 0)
	start := time.Now()
	defer time.AfterFunc(duration, func() { isOver.Store(true) }).Stop()
	err := workload.ForEach(ctx, j.callers, j.callers, func(ctx context.Context, caller int) error {
		turn := 0
		for ; turn == 0 || !isOver.Load(); turn++ {
			if err := j.call(ctx, caller, turn); err != nil {
				return err
			}
		}
		calls.Add(int64(turn))
		return nil
	})
	return float64(calls.Load()) * float64(j.units) / time.Since(start).Seconds(), err
}

// close calls finish, if there is one, and joins its error to that of the sample.
func (j job) close(ctx context.Context, err error) error {
	if j.finish == nil {
		return err
	}
	return errors.Join(err, j.finish(ctx))
}
