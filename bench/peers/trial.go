package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/lab/procs"
)

// A trial is what one run of a system came to. Each value is named by what it measures.
type trial map[string]float64

const (
	keys = 1000
	// callers is how many calls are under way at once when many are.
	callers = 64
	warmUp  = 500 * time.Millisecond
)

var value = strings.Repeat("v", 100)

// run measures a new store.
func (t trial) run(ctx context.Context, s store) error {
	forming, cancel := context.WithTimeout(ctx, gone)
	defer cancel()
	if err := each(keys, func(i int) error {
		return until(forming, func(ctx context.Context) error { return s.set(ctx, key(i), value) })
	}); err != nil {
		return fmt.Errorf("the first writes: %w", err)
	}
	if err := s.settled(forming); err != nil {
		return err
	}
	if *hurtBy == "" {
		if err := t.costs(ctx, s); err != nil {
			return err
		}
	}
	for _, f := range faults {
		d, err := hurt(ctx, s, f)
		if err != nil {
			return err
		}
		t[f.name+"_ms"] = float64(d.outage.Microseconds()) / 1000
		if f.mend != nil {
			t[f.name+"_back_ms"] = float64(d.back.Microseconds()) / 1000
		}
		t["lost"] += float64(d.lost)
		fmt.Printf("        %-8s %8v without service, %d acknowledged writes lost\n", f.name,
			d.outage.Round(time.Millisecond/10), d.lost)
	}
	return nil
}

// costs measures a store to which nothing happens.
func (t trial) costs(ctx context.Context, s store) error {
	if err := t.rest(ctx, s.processes()); err != nil {
		return err
	}
	for _, n := range []int{1, callers} {
		if err := t.speed(ctx, s, "writes", n,
			func(ctx context.Context, key string) error { return s.set(ctx, key, value) }); err != nil {
			return err
		}
		if err := t.speed(ctx, s, "reads", n, func(ctx context.Context, key string) error {
			got, err := s.get(ctx, key)
			if err == nil && got != value {
				err = fmt.Errorf("%s is %q", key, got)
			}
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

func key(i int) string { return "key-" + strconv.Itoa(i) }

// rest measures nodes that have nothing to do.
func (t trial) rest(ctx context.Context, nodes []*procs.Process) error {
	before, _, err := use(nodes)
	if err != nil {
		return err
	}
	select {
	case <-time.After(*length):
	case <-ctx.Done():
		return ctx.Err()
	}
	after, memory, err := use(nodes)
	t["nodes"] = float64(len(nodes))
	t["idle_cpu_percent"] = 100 * (after - before).Seconds() / length.Seconds() / float64(len(nodes))
	t["idle_memory_mb"] = memory / float64(len(nodes))
	return err
}

// use returns the processors' time and the memory in MB that all nodes use together.
func use(nodes []*procs.Process) (cpu time.Duration, memory float64, err error) {
	for _, n := range nodes {
		c, errCPU := n.CPU()
		m, errMemory := n.Memory()
		cpu, memory, err = cpu+c, memory+m, errors.Join(err, errCPU, errMemory)
	}
	return cpu, memory, err
}

// speed keeps n calls under way, and counts those that end within the measured time.
func (t trial) speed(
	ctx context.Context, s store, what string, n int, call func(context.Context, string) error,
) error {
	var done atomic.Int64
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var calls sync.WaitGroup
	for range n {
		calls.Go(func() {
			for ctx.Err() == nil {
				if err := call(context.WithoutCancel(ctx), key(rand.IntN(keys))); err != nil { //#nosec G404 -- a load
					stop(err)
				}
				done.Add(1)
			}
		})
	}
	time.Sleep(warmUp)
	began, first := time.Now(), done.Load()
	before, _, err := use(s.processes())
	select {
	case <-time.After(*length):
	case <-ctx.Done():
	}
	after, memory, errAfter := use(s.processes())
	each := float64(done.Load() - first)
	perSecond := each / time.Since(began).Seconds()
	err = errors.Join(context.Cause(ctx), err, errAfter)
	stop(nil)
	calls.Wait()
	t[fmt.Sprintf("%s_per_second_%d", what, n)] = perSecond
	if n == callers {
		t[what+"_cpu_us"] = float64((after - before).Microseconds()) / each
		t[what+"_memory_mb"] = memory / float64(len(s.processes()))
	}
	fmt.Printf("        %-8s %8.0f per s, %d at once\n", what, perSecond, n)
	return err
}

// each calls f with the numbers below n, callers at once, and returns an error of theirs.
func each(n int, f func(int) error) error {
	var next atomic.Int64
	errs := make([]error, callers)
	var running sync.WaitGroup
	for c := range callers {
		running.Go(func() {
			for i := next.Add(1) - 1; i < int64(n) && errs[c] == nil; i = next.Add(1) - 1 {
				errs[c] = f(int(i))
			}
		})
	}
	running.Wait()
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}
