package rows

import (
	"context"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// site is the running cluster of a store, which several rows use in turn.
type site struct {
	Store
	trial *command.Trial
	data  map[string]dataState
}

// sampleTimeout limits the preparation and the calls of a sample, beyond its duration.
const sampleTimeout = 5 * time.Minute

// withSites starts a cluster of each store, and calls use while all of them run.
func withSites(
	ctx context.Context, env *command.Env, stores []Store, spec cluster.Spec, use func([]site) error,
) error {
	if len(stores) == 0 {
		return use(nil)
	}
	return env.WithClient(ctx, stores[0].System, spec, func(ctx context.Context, t *command.Trial) error {
		first := site{Store: stores[0], trial: t, data: make(map[string]dataState)}
		return withSites(ctx, env, stores[1:], spec, func(others []site) error {
			return use(append([]site{first}, others...))
		})
	})
}

// open returns the work of a row, which keeps its files in dir.
func (s site) open(ctx context.Context, r Row, dir string) (*work, error) {
	throughClient := r
	throughClient.Interface = Client
	loader, err := s.Open(ctx, s.trial, throughClient)
	if err != nil {
		return nil, err
	}
	calls := loader
	if r.Interface == HTTP || r.Interface == CLI {
		if calls, err = s.Open(ctx, s.trial, r); err != nil {
			return nil, err
		}
	}
	w, err := newWork(r, calls)
	w.loader, w.data, w.dir = loader, s.data, dir
	return w, err
}

// sample measures a row once, in the unit of its feature.
func (s site) sample(ctx context.Context, w *work, duration time.Duration) (_ float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, duration+sampleTimeout)
	defer cancel()
	f := w.feature()
	if f.start == nil {
		return s.measureCPU(ctx, 4*duration) // Some timers of an idle node fire only once a second.
	}
	j, err := f.start(w, ctx)
	if err != nil {
		return 0, err
	}
	defer func() {
		err = j.close(ctx, err)
		s.rest(ctx, f)
	}()
	run := j.run
	if w.isInside() && s.trial.Cluster != nil {
		run = func(ctx context.Context, duration time.Duration) (float64, error) {
			return runInside(ctx, s.trial.Nodes()[0], w.Row, duration)
		}
	}
	if f.layout == bulk {
		duration = 0
	} else if _, err := run(ctx, duration/8); err != nil { // This opens the connections.
		return 0, err
	}
	s.rest(ctx, f)
	return run(ctx, duration)
}

// rest waits up to 3 s for background work such as compactions, so that the next sample has the machine to itself.
func (s site) rest(ctx context.Context, f feature) {
	const interval, idlePercent = 30 * time.Millisecond, 20
	if f.layout == partitioned { // Nothing has been written, and thousands of partitions may never be that idle.
		return
	}
	for range 100 {
		// Without /proc there is no way to tell, and a node that has ended fails the next call.
		if percent, err := s.measureCPU(ctx, interval); err != nil || percent < idlePercent {
			return
		}
	}
}

// measureCPU returns the percent of a core that all nodes together use during a time.
func (s site) measureCPU(ctx context.Context, duration time.Duration) (percent float64, _ error) {
	costs, err := cluster.MeasureCosts(s.trial.Nodes(), func() error { return cluster.Sleep(ctx, duration) })
	for _, ofNode := range costs.CPU {
		percent += ofNode
	}
	return percent, err
}
