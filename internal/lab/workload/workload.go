// Package workload is internal to ClusterKit, and may change with any release. It is the load
// generator: it calls an operation from many workers and records the time and result of each call.
package workload

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// Config describes a load. The zero value is one worker in a closed loop.
type Config struct {
	// Workers is the maximum number of operations in flight. Default: 1.
	Workers int
	// Rate is the total number of operations per second; 0 means a closed loop. Latency counts
	// from the scheduled start, so it includes the time spent waiting for a free worker.
	Rate float64
	// Pause is the mean of a random pause after each operation.
	Pause time.Duration
	// Warmup precedes Duration. Operations that start during it are not recorded.
	Warmup time.Duration
	// Duration limits the load. With 0 it runs until Stop is called or the context ends.
	Duration time.Duration
	// Timeout limits each operation. Default: 10 s.
	Timeout time.Duration
	// Keys chooses Op.Key. Default: Uniform("key-", 10000).
	Keys Keys
	// Seed determines the random numbers of the workers.
	Seed uint64
}

// Op is one call of a Func. It is valid only during the call.
type Op struct {
	// Worker counts from 0. Sequence counts the operations of all workers from 0.
	Worker, Sequence int
	Key              string
	// Rand belongs to the worker.
	Rand *rand.Rand
	// Write and Label may be set by the Func, and are copied to the Sample.
	Write bool
	Label string
}

// Func performs one operation. Workers call it concurrently.
type Func func(ctx context.Context, op *Op) error

// Load is a running workload. Its methods are safe for concurrent use.
type Load struct {
	config      Config
	start       time.Time
	sequence    atomic.Int64
	stop        context.CancelFunc
	workers     sync.WaitGroup
	workerState []worker
}

type worker struct {
	mu      sync.Mutex
	samples []Sample
}

// Run runs a load to its end.
func Run(ctx context.Context, config Config, operation Func) Result {
	l := Start(ctx, config, operation)
	l.workers.Wait()
	return l.Stop()
}

// Start starts a load in the background. The caller must call Stop. Cancelling ctx also cancels
// the operations in flight.
func Start(ctx context.Context, config Config, operation Func) *Load {
	config.Workers = max(config.Workers, 1)
	config.Timeout = cmp.Or(config.Timeout, 10*time.Second)
	if config.Keys == nil {
		config.Keys = Uniform("key-", 10_000)
	}
	l := &Load{config: config, start: time.Now(), workerState: make([]worker, config.Workers)}
	var running context.Context
	if config.Duration > 0 {
		running, l.stop = context.WithTimeout(ctx, config.Warmup+config.Duration)
	} else {
		running, l.stop = context.WithCancel(ctx)
	}
	for index := range config.Workers {
		l.workers.Go(func() { l.work(ctx, running, index, operation) })
	}
	return l
}

// work starts operations until running ends. The operations themselves use ctx.
func (l *Load) work(ctx, running context.Context, index int, operation Func) {
	rng := rand.New(rand.NewPCG(l.config.Seed, uint64(index))) //#nosec G115 G404 -- reproducible load
	w := &l.workerState[index]
	var op Op
	for running.Err() == nil {
		op = Op{Worker: index, Sequence: int(l.sequence.Add(1) - 1), Rand: rng}
		op.Key = l.config.Keys(&op)
		start := time.Now()
		if l.config.Rate > 0 {
			start = l.start.Add(time.Duration(float64(op.Sequence) / l.config.Rate * float64(time.Second)))
			if cluster.Sleep(running, time.Until(start)) != nil {
				return
			}
		}
		opCtx, cancel := context.WithTimeout(ctx, l.config.Timeout)
		err := operation(opCtx, &op)
		sample := Sample{Start: start, Latency: time.Since(start), Write: op.Write, Label: op.Label, Err: err}
		cancel()
		if start.Sub(l.start) >= l.config.Warmup {
			w.mu.Lock()
			w.samples = append(w.samples, sample)
			w.mu.Unlock()
		}
		pause := time.Duration(2 * rng.Float64() * float64(l.config.Pause))
		if err != nil && l.config.Rate == 0 {
			pause = max(pause, time.Millisecond) // avoids spinning on a node that refuses connections
		}
		if pause > 0 {
			_ = cluster.Sleep(running, pause) // the loop condition handles cancellation
		}
	}
}

// Result returns the operations that have completed so far.
func (l *Load) Result() Result {
	result := Result{From: l.start.Add(l.config.Warmup), To: time.Now()}
	if end := result.From.Add(l.config.Duration); l.config.Duration > 0 && end.Before(result.To) {
		result.To = end
	}
	for i := range l.workerState {
		w := &l.workerState[i]
		w.mu.Lock()
		result.Samples = append(result.Samples, w.samples...)
		w.mu.Unlock()
	}
	slices.SortFunc(result.Samples, func(a, b Sample) int { return a.End().Compare(b.End()) })
	return result
}

// Stop waits for the operations in flight and returns the result. It may be called more than once.
func (l *Load) Stop() Result {
	l.stop()
	l.workers.Wait()
	return l.Result()
}

// ForEach calls f for 0 to count-1 from several workers, without recording samples. It stops at
// the first error and returns it.
func ForEach(ctx context.Context, workers, count int, f func(ctx context.Context, i int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var next atomic.Int64
	var wg sync.WaitGroup
	for range max(workers, 1) {
		wg.Go(func() {
			for i := int(next.Add(1) - 1); i < count && ctx.Err() == nil; i = int(next.Add(1) - 1) {
				if err := f(ctx, i); err != nil {
					cancel(err)
				}
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}
