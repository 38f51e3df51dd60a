package rows

import (
	"context"
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// work makes the jobs of one row on one system. This file has those that repeat a call.
type work struct {
	Row
	// calls are timed. loader is the Go client, which prepares and checks the data.
	calls, loader Calls
	prefix        string
	keys          []string
	next          func() Value
	// data belongs to the cluster, so that the next row knows what is there.
	data map[string]dataState
	// dir is for the files of the row.
	dir string
	// round is the number of earlier samples.
	round int
}

// dataState describes the keys with one prefix.
type dataState int

const (
	absent dataState = iota
	written
	// read keys have each been read before, so a cache may have them.
	read
)

// preparers is the number of concurrent calls with which single keys are prepared.
const preparers = 32

func newWork(r Row, calls Calls) (w *work, err error) {
	w = &work{Row: r, calls: calls}
	w.prefix, w.keys = r.keys()
	w.next, err = r.values()
	return w, err
}

func (w *work) anyKey() string { return w.keys[randomBelow(len(w.keys))] }

// write writes all keys, in batches if the system has those.
func (w *work) write(ctx context.Context, calls Calls) error {
	if calls.SetMany == nil {
		return w.forEachKey(ctx, func(ctx context.Context, key string) error { return calls.Set(ctx, key, w.next()) })
	}
	for batch := range slices.Chunk(w.keys, w.BatchSize()) {
		if err := calls.SetMany(ctx, batch, w.next); err != nil {
			return err
		}
	}
	return nil
}

func (w *work) forEachKey(ctx context.Context, call func(ctx context.Context, key string) error) error {
	return workload.ForEach(ctx, preparers, len(w.keys), func(ctx context.Context, i int) error {
		return call(ctx, w.keys[i])
	})
}

// prepare brings the keys into a state, unless they have reached it before.
func (w *work) prepare(ctx context.Context, want dataState) error {
	if w.data[w.prefix] == absent {
		if err := w.write(ctx, w.loader); err != nil {
			return fmt.Errorf("write the keys: %w", err)
		}
		w.data[w.prefix] = written
	}
	if w.data[w.prefix] < want {
		if err := w.forEachKey(ctx, w.loader.Get); err != nil {
			return fmt.Errorf("read the keys: %w", err)
		}
		w.data[w.prefix] = read
	}
	return nil
}

// repeat returns a job in which each caller of the row makes the same call.
func (w *work) repeat(units int, call func(context.Context) error) job {
	return job{callers: w.Callers, units: units, call: func(ctx context.Context, _, _ int) error { return call(ctx) }}
}

// get reads keys that were read before, unless the row gives their number.
func (w *work) get(ctx context.Context) (job, error) {
	state := read
	if w.Count > 0 {
		state = written
	}
	return w.repeat(1, func(ctx context.Context) error { return w.calls.Get(ctx, w.anyKey()) }), w.prepare(ctx, state)
}

func (w *work) set(ctx context.Context) (job, error) {
	set := func(ctx context.Context) error { return w.calls.Set(ctx, w.anyKey(), w.next()) }
	return w.repeat(1, set), w.prepare(ctx, written)
}

func (w *work) getMany(ctx context.Context) (job, error) {
	if len(w.keys) < w.Count {
		return job{}, fmt.Errorf("the node has only %d keys for this interface: read fewer at a time", len(w.keys))
	}
	return w.repeat(w.Count, func(ctx context.Context) error {
		found, err := w.calls.GetMany(ctx, w.keys[randomBelow(len(w.keys)-w.Count+1):][:w.Count])
		if err != nil {
			return err
		}
		return expect("keys", found, w.Count)
	}), w.prepare(ctx, read)
}

func (w *work) scan(ctx context.Context) (job, error) {
	scan := func(ctx context.Context) error { return w.expectRows(ctx, w.calls, w.Count) }
	return w.repeat(w.Count, scan), w.prepare(ctx, written)
}

// expectRows scans the keys, and returns an error unless it finds the given number.
func (w *work) expectRows(ctx context.Context, calls Calls, want int) error {
	found, err := calls.Scan(ctx, w.prefix)
	if err != nil {
		return err
	}
	return expect("rows", found, want)
}

// transact gives each caller its own hash tags, so that no transactions conflict.
func (w *work) transact(context.Context) (job, error) {
	const tagsPerCaller = 4
	tags := numbered(fmt.Sprintf("t%d-%d-", w.Count, w.Bytes), tagsPerCaller*w.Callers)
	keys := make([][]string, len(tags))
	for i, tag := range tags {
		keys[i] = numbered("{"+tag+"}/", w.Count)
	}
	return job{callers: w.Callers, units: 1, call: func(ctx context.Context, caller, turn int) error {
		i := tagsPerCaller*caller + turn%tagsPerCaller
		return w.calls.Transact(ctx, tags[i], keys[i], w.next())
	}}, nil
}

func (w *work) lockOwn(context.Context) (job, error) { return w.lock(numbered("lock", w.Callers)), nil }

func (w *work) lockShared(context.Context) (job, error) { return w.lock(numbered("lock", 1)), nil }

// lock spreads the callers over the names. A call locks and unlocks.
func (w *work) lock(names []string) job {
	return job{callers: w.Callers, units: 1, call: func(ctx context.Context, caller, _ int) error {
		unlock, err := w.calls.Lock(ctx, names[caller%len(names)])
		if err != nil {
			return err
		}
		return unlock(ctx)
	}}
}

func (w *work) status(context.Context) (job, error) { return w.repeat(1, w.calls.Status), nil }

func (w *work) metrics(context.Context) (job, error) { return w.repeat(1, w.calls.Metrics), nil }
