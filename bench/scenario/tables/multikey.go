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
	"github.com/skshohagmiah/clusterkit/lab/cluster"
	"github.com/skshohagmiah/clusterkit/lab/report"
	"github.com/skshohagmiah/clusterkit/lab/workload"
)

// Scan times full scans, and then the first page of 1,000 keys that share a hash tag.
var Scan = define("scan", "measure a full scan, and the first page of 100 keys within a hash tag",
	options{keys: 1_000_000, valueSize: 100, runs: 3, duration: 3 * time.Second}, measureScan)

func measureScan(ctx context.Context, t *trial) error {
	const prefix, taggedKeys, pageSize = "{tag}/", 1000, 100
	scanner, err := feature[cluster.Scanner](t)
	if err != nil {
		return err
	}
	scan := func(ctx context.Context, prefix string, limit, want int) error {
		count := 0
		err := scanner.Scan(ctx, prefix, limit, func(string, string) { count++ })
		if err == nil && count != want {
			return fmt.Errorf("the scan returned %d keys, want %d", count, want)
		}
		return err
	}
	if err := t.fill(ctx); err != nil {
		return err
	}
	for range t.runs {
		start := time.Now()
		if err := scan(ctx, "", 0, t.keys); err != nil {
			return err
		}
		t.AddGain("full scan", "entries/s", float64(t.keys)/time.Since(start).Seconds())
	}

	if err := workload.Fill(ctx, t.Client, prefix, taggedKeys, t.valueSize); err != nil {
		return err
	}
	config := workload.Config{Duration: t.duration, Keys: workload.Uniform(prefix, taggedKeys), Seed: t.Seed}
	gets := workload.Run(ctx, config, workload.Mix{Reads: 1, Filled: true}.Func(t.Client))
	pages := workload.Run(ctx, config, func(ctx context.Context, _ *workload.Op) error {
		return scan(ctx, prefix, pageSize, pageSize)
	})
	t.AddDuration("Get p50", gets.Percentile(50))
	t.AddDuration("first page p50", pages.Percentile(50))
	t.AddCost("first page / Get", "×", pages.Percentile(50).Seconds()/gets.Percentile(50).Seconds())
	t.Check("no errors", errors.Join(gets.Err(), pages.Err()))
	return nil
}

// PrefixWatchers makes every write match one watch. It measures prefixes within one hash tag, and
// prefixes that span all partitions. Event latency counts from the start of the write, at 1,000 writes/s.
var PrefixWatchers = define("prefix-watchers", "measure the write rate and event latency with 1,000 prefix watches",
	options{valueSize: 100, workers: 64, watchers: 1000, duration: 5 * time.Second},
	func(ctx context.Context, t *trial) error {
		if err := t.Settle(ctx); err != nil {
			return err
		}
		if err := measurePrefixWatchers(ctx, t, "tagged", "{%d}/"); err != nil {
			return err
		}
		return measurePrefixWatchers(ctx, t, "untagged", "%d/")
	})

func measurePrefixWatchers(ctx context.Context, t *trial, name, prefixFormat string) error {
	const keysPerPrefix = 10
	watcher, err := feature[cluster.PrefixWatcher](t)
	if err != nil {
		return err
	}
	events := &eventRecorder{start: time.Now()}
	config := workload.Config{Workers: t.workers, Duration: t.duration, Seed: t.Seed}
	config.Keys = func(op *workload.Op) string {
		return fmt.Sprintf(prefixFormat, op.Rand.IntN(t.watchers)) + strconv.Itoa(op.Rand.IntN(keysPerPrefix))
	}
	write := func(ctx context.Context, op *workload.Op) error {
		return t.Client.Set(ctx, op.Key, workload.Value(events.microseconds(), t.valueSize))
	}
	unwatched := workload.Run(ctx, config, write)

	t.Logf("starting %d watches on %s prefixes", t.watchers, name)
	var watches sync.WaitGroup
	defer watches.Wait()
	watching, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	for i := range t.watchers {
		watches.Go(func() { stop(watcher.WatchPrefix(watching, fmt.Sprintf(prefixFormat, i), events.handle)) })
	}
	if err := waitForCount(watching, "the watches to start", &events.synced, t.watchers); err != nil {
		return err
	}
	events.puts.Store(0)
	watched := workload.Run(ctx, config, write)
	if err := waitForCount(watching, "the events", &events.puts, watched.Succeeded().Count()); err != nil {
		return err
	}

	events.puts.Store(0)
	events.timing.Store(true)
	config.Rate = 1000
	paced := workload.Run(ctx, config, write)
	if err := waitForCount(watching, "the events", &events.puts, paced.Succeeded().Count()); err != nil {
		return err
	}
	stop(nil)
	watches.Wait()
	t.AddGain(name+": writes without watches", "ops/s", unwatched.PerSecond())
	t.AddGain(name+": writes with watches", "ops/s", watched.PerSecond())
	t.AddGain(name+": with / without", "×", watched.PerSecond()/unwatched.PerSecond())
	t.AddCost(name+": event latency p99", "ms", events.latencies.Percentile(99))
	t.Check(name+": no errors", errors.Join(unwatched.Err(), watched.Err(), paced.Err()))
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
