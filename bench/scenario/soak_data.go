package scenario

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	soakValueBytes = 10_000
	soakWorkers    = 32
	// soakRate is in operations per second. Half of them are writes, which replace 2.25 GB in 15 minutes.
	soakRate = 500
	// soakSamples is how often the soak measures the nodes after the last restart.
	soakSamples = 90
	// soakMaxGrowth is the factor by which a resource may grow from the first half of the samples to the second.
	// With the default flags, nodes that never freed a replaced value would grow their files by about 1.13.
	soakMaxGrowth = 1.1
)

var soakDataCommand = command.Command{
	Name:    "soak-data",
	Summary: "keep 3 GB under load through rolling restarts and a join, and check that resource use levels off",
	Setup: func(flags command.Flags) command.Run {
		keys := flags.Int("keys", 300_000, "number of values of 10 kB; the nodes need five times their size on disk")
		duration := flags.Duration("duration", 15*time.Minute, "length of the load; slow restarts extend it")
		return func(ctx context.Context, env *command.Env) error {
			spec := cluster.Spec{Nodes: 3}
			return env.WithClient(ctx, system.Table, spec, func(ctx context.Context, t *command.Trial) error {
				soak := dataSoak{Trial: t, records: make([]soakRecord, *keys)}
				t.Check("no request fails, and no write is lost", soak.run(ctx, *duration))
				t.Check("resource use levels off", t.Report.MissedTargets())
				return nil
			})
		}
	},
}

// dataSoak plays an ordinary day of a cluster with much more data than memory. Its load reads and replaces values,
// so the amount of data stays the same, and so should the resources that the nodes use.
type dataSoak struct {
	*command.Trial
	records []soakRecord // by key
}

// soakRecord tells which value a key must have.
type soakRecord struct {
	mu         sync.Mutex // held during each request for the key
	overwrites int
}

// run restarts the nodes in the first half of the duration. In the second half no process exits, so leaks accumulate.
func (s *dataSoak) run(ctx context.Context, duration time.Duration) error {
	if err := workload.Preload(ctx, s.Client, len(s.records), soakValueBytes, strconv.Itoa); err != nil {
		return err
	}
	s.Logf("stored %d values", len(s.records))
	halfTime := time.Now().Add(duration / 2)
	config := workload.Config{Workers: soakWorkers, Rate: soakRate, Seed: s.Seed}
	load := workload.Start(ctx, config, func(ctx context.Context, op *workload.Op) error {
		key := op.Rand.IntN(len(s.records))
		if op.Sequence%2 == 0 {
			return s.overwrite(ctx, key)
		}
		return s.verify(ctx, key)
	})
	defer load.Stop()

	for _, step := range []func(context.Context) error{s.restartInTurn, s.addNode, s.restartInTurn} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	if err := cluster.Sleep(ctx, time.Until(halfTime)); err != nil {
		return err
	}
	if err := s.watchResources(ctx, duration/2); err != nil {
		return err
	}

	result := load.Stop()
	s.Report.Add(s.System.Name, report.Metric{Name: "requests"}, float64(result.Count()))
	s.Report.AddDuration(s.System.Name, report.Metric{Name: "p99", Unit: "ms"}, result.Percentile(99))
	s.Report.AddDuration(s.System.Name, report.Metric{Name: "slowest request", Unit: "ms"}, result.Percentile(100))
	if err := result.Err(); err != nil {
		return fmt.Errorf("%d requests failed; the first: %w", result.Failed().Count(), err)
	}
	return workload.ForEach(ctx, soakWorkers, len(s.records), s.verify)
}

// latestValue returns a value that no other key or earlier write has. The caller holds the key's mutex.
func (s *dataSoak) latestValue(key int) string {
	return workload.Value(key+s.records[key].overwrites*len(s.records), soakValueBytes)
}

func (s *dataSoak) overwrite(ctx context.Context, key int) error {
	s.records[key].mu.Lock()
	defer s.records[key].mu.Unlock()
	s.records[key].overwrites++
	return s.Client.Set(ctx, strconv.Itoa(key), s.latestValue(key))
}

func (s *dataSoak) verify(ctx context.Context, key int) error {
	s.records[key].mu.Lock()
	defer s.records[key].mu.Unlock()
	got, err := s.Client.Get(ctx, strconv.Itoa(key))
	if want := s.latestValue(key); err == nil && got != want {
		return fmt.Errorf("the value of key %d begins with %.16q, want %.16q", key, got, want)
	}
	return err
}

// restartInTurn restarts each node as soon as the previous one is ready, as Kubernetes does.
func (s *dataSoak) restartInTurn(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	start := time.Now()
	if err := s.Cluster.WaitRecovered(ctx); err != nil {
		return err
	}
	for _, n := range s.Nodes() {
		if err := errors.Join(n.Stop(), n.Start(), n.WaitReady(ctx)); err != nil {
			return fmt.Errorf("restart %s: %w", n.ID, err)
		}
	}
	s.Logf("restarted %d nodes in %v", len(s.Nodes()), time.Since(start).Round(time.Second))
	return nil
}

func (s *dataSoak) addNode(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	start := time.Now()
	n, err := s.Cluster.StartNode(ctx)
	if err != nil {
		return err
	}
	if err := s.Cluster.WaitRecovered(ctx); err != nil {
		return fmt.Errorf("add %s: %w", n.ID, err)
	}
	s.Logf("%s got its share of the data in %v", n.ID, time.Since(start).Round(time.Second))
	return nil
}

// watchResources measures all nodes together for a while, and reports how each resource has grown.
func (s *dataSoak) watchResources(ctx context.Context, duration time.Duration) error {
	var memory, disk, goroutines, descriptors [soakSamples]float64
	for i := range soakSamples {
		if err := cluster.Sleep(ctx, duration/soakSamples); err != nil {
			return err
		}
		usage, err := cluster.ReadUsage(s.Nodes())
		if err != nil {
			return err
		}
		memory[i], disk[i] = usage.Resident/1e6, usage.Stored/1e6
		for _, n := range s.Nodes() {
			count, err := n.Goroutines(ctx)
			if err != nil {
				return err
			}
			goroutines[i] += count
			descriptors[i] += float64(len(n.OpenFiles()))
		}
		s.Logf("%.0f MB of memory, %.0f MB on disk, %.0f goroutines, %.0f descriptors",
			memory[i], disk[i], goroutines[i], descriptors[i])
	}
	s.Report.AddGrowth(s.System.Name, report.Metric{Name: "memory", Unit: "MB"}, memory[:], soakMaxGrowth)
	s.Report.AddGrowth(s.System.Name, report.Metric{Name: "disk", Unit: "MB"}, disk[:], soakMaxGrowth)
	s.Report.AddGrowth(s.System.Name, report.Metric{Name: "goroutines"}, goroutines[:], soakMaxGrowth)
	s.Report.AddGrowth(s.System.Name, report.Metric{Name: "descriptors"}, descriptors[:], soakMaxGrowth)
	return nil
}
