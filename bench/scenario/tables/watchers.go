package tables

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// Watchers makes the client that holds the watches write too. Every write matches one watch. Event latency counts from
// the start of the write, at 1,000 writes/s.
var Watchers = define("watchers", "measure the write rate and event latency with 1,000 watches of keys or prefixes",
	options{valueSize: 100, workers: 64, watchers: 1000, duration: 5 * time.Second}, measureWatchers)

// watchKind is a way to watch. format turns the number of a watch into its key or prefix.
type watchKind struct {
	name, format string
	watch        func(ctx context.Context, keyOrPrefix string, handle func(cluster.Event)) error
	// isPrefix is false for a watch of one key, which may skip values.
	isPrefix bool
}

func measureWatchers(ctx context.Context, t *trial) error {
	prefixes, err := feature[cluster.PrefixWatcher](t)
	if err != nil {
		return err
	}
	kinds := []watchKind{
		{"tagged", "{%d}/", prefixes.WatchPrefix, true},
		{"untagged", "%d/", prefixes.WatchPrefix, true},
	}
	if keys, ok := t.Client.(cluster.KeyWatcher); ok {
		kinds = append(kinds, watchKind{"keys", "key-%d", keys.WatchKey, false})
	}
	err = t.Settle(ctx)
	for i := 0; i < len(kinds) && err == nil; i++ {
		err = kinds[i].measure(ctx, t)
	}
	return err
}

func (k watchKind) measure(ctx context.Context, t *trial) error {
	const keysPerPrefix = 10
	events := &eventRecorder{start: time.Now()}
	config := workload.Config{Workers: t.workers, Duration: t.duration, Seed: t.Seed}
	config.Keys = func(op *workload.Op) string {
		key := fmt.Sprintf(k.format, op.Rand.IntN(t.watchers))
		if k.isPrefix {
			key += strconv.Itoa(op.Rand.IntN(keysPerPrefix))
		}
		return key
	}
	write := func(ctx context.Context, op *workload.Op) error {
		return t.Client.Set(ctx, op.Key, workload.Value(events.microseconds(), t.valueSize))
	}
	unwatched := workload.Run(ctx, config, write)

	t.Logf("starting %d watches: %s", t.watchers, k.name)
	start := time.Now()
	var watches sync.WaitGroup
	defer watches.Wait()
	watching, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	for i := range t.watchers {
		watches.Go(func() { stop(k.watch(watching, fmt.Sprintf(k.format, i), events.handle)) })
	}
	if err := waitForCount(watching, "the watches to start", &events.synced, t.watchers); err != nil {
		return err
	}
	t.AddDuration(k.name+": start of all watches", time.Since(start))
	writeAndWait := func() (workload.Result, error) {
		events.puts.Store(0)
		writes := workload.Run(ctx, config, write)
		want := 1
		if k.isPrefix {
			want = writes.Succeeded().Count()
		}
		return writes, waitForCount(watching, "the events", &events.puts, want)
	}
	watched, watchedErr := writeAndWait()
	events.timing.Store(true)
	config.Rate = 1000
	paced, pacedErr := writeAndWait()
	if err := errors.Join(watchedErr, pacedErr); err != nil {
		return err
	}
	stop(nil)
	watches.Wait()
	t.AddGain(k.name+": writes without watches", "ops/s", unwatched.PerSecond())
	t.AddGain(k.name+": writes with watches", "ops/s", watched.PerSecond())
	t.AddGain(k.name+": with / without", "×", watched.PerSecond()/unwatched.PerSecond())
	t.AddCost(k.name+": event latency p99", "ms", events.latencies.Percentile(99))
	t.Check(k.name+": no errors", errors.Join(unwatched.Err(), watched.Err(), paced.Err()))
	return nil
}

// eventRecorder counts the events of all watches. Each value starts with the time of its write.
type eventRecorder struct {
	start        time.Time
	synced, puts atomic.Int64
	// timing enables the recording of latencies.
	timing atomic.Bool

	mu        sync.Mutex
	latencies report.Series // in milliseconds
}

func (r *eventRecorder) microseconds() int { return int(time.Since(r.start).Microseconds()) }

func (r *eventRecorder) handle(event cluster.Event) {
	if event.Kind == cluster.EventSynced {
		r.synced.Add(1)
	}
	if event.Kind != cluster.EventPut {
		return
	}
	if r.timing.Load() {
		now := r.microseconds()
		var written int
		_, _ = fmt.Sscanf(event.Value, "%d", &written) // another value counts as a long delay
		r.mu.Lock()
		r.latencies.Samples = append(r.latencies.Samples, float64(now-written)/1000)
		r.mu.Unlock()
	}
	r.puts.Add(1)
}

// waitForCount waits until a counter reaches want. Its error includes the cause of a canceled ctx.
func waitForCount(ctx context.Context, condition string, counter *atomic.Int64, want int) error {
	waiting, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	err := cluster.Poll(waiting, condition, func() error {
		if got := counter.Load(); got < int64(want) {
			return fmt.Errorf("got %d of %d", got, want)
		}
		return nil
	})
	return errors.Join(err, context.Cause(ctx))
}
