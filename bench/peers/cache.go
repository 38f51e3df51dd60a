package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	ourCache       = "cache"
	peerCache      = "groupcache"
	cacheNodeCount = 3

	minCacheSpeedup = 2
	maxCacheHeap    = 1.3 // times MaxBytes
)

// cacheWorkload is a size of values, and the memory of each node. The cluster can hold about a sixth of the keys.
type cacheWorkload struct {
	Name       string
	ValueBytes int
	MaxBytes   int64
}

var cacheWorkloads = []cacheWorkload{{"1kB", 1000, 20 << 20}, {"8B", 8, 3 << 20}}

type cacheOptions struct {
	workloads                 []cacheWorkload
	requests, callers, rounds int
	loadTime                  time.Duration
}

var cacheCommand = command.Command{
	Name:    "cache",
	Summary: "replay a Zipfian trace on package cache and on golang/groupcache",
	Setup: func(flags command.Flags) command.Run {
		var o cacheOptions
		command.List(flags, &o.workloads, "values", "1kB,8B", "sizes of the values",
			cacheWorkloads, func(w cacheWorkload) string { return w.Name })
		flags.IntVar(&o.requests, "requests", 80_000, "requests of each node in the warm-up and in each round")
		flags.IntVar(&o.callers, "callers", 21, "requests in flight on each of the three nodes")
		flags.IntVar(&o.rounds, "rounds", 3, "number of rounds, in which the systems alternate")
		flags.DurationVar(&o.loadTime, "load-time", 0, "duration of a load")
		return o.run
	},
}

func (o *cacheOptions) run(ctx context.Context, env *command.Env) error {
	for _, w := range o.workloads {
		if err := o.compare(ctx, env, w); err != nil {
			return err
		}
		env.Report.AddAdvantage(ourCache, peerCache, w.Name+": throughput", minCacheSpeedup)
		env.Report.AddAdvantage(ourCache, peerCache, w.Name+": loads", 1)
	}
	return nil
}

func (o *cacheOptions) compare(ctx context.Context, env *command.Env, w cacheWorkload) error {
	systems := []string{ourCache, peerCache}
	deployments := make(map[string]nodeSet)
	for _, system := range systems {
		env.Logf("starting %s with values of %s", system, w.Name)
		nodes, err := o.start(ctx, env, system, w)
		if err != nil {
			nodes.Close()
			return fmt.Errorf("start %s: %w", system, err)
		}
		defer nodes.Close()
		deployments[system] = nodes
	}
	for round := 0; round <= o.rounds; round++ {
		for _, system := range systems {
			results := env.Report
			if round == 0 {
				results = &report.Report{} // This round fills the caches.
			}
			if err := o.measureRound(ctx, results, system, w, deployments[system]); err != nil {
				return fmt.Errorf("%s: %w", system, err)
			}
		}
	}
	return nil
}

// start returns the nodes even after an error. The caller must close them.
func (o *cacheOptions) start(ctx context.Context, env *command.Env, system string, w cacheWorkload) (nodeSet, error) {
	program, programErr := os.Executable()
	dir, err := env.TempDir(system)
	if err := errors.Join(programErr, err); err != nil {
		return nil, err
	}
	var nodes nodeSet
	for i := range cacheNodeCount {
		n, err := cluster.NewNode(cluster.Spec{Dir: dir}, i+1)
		if err != nil {
			return nodes, err
		}
		nodes = append(nodes, n)
	}
	for i, n := range nodes {
		config, err := json.Marshal(cacheNodeConfig{
			System: system, Workload: w, Index: i, Dir: n.DataPath(),
			Requests: o.requests, Rounds: o.rounds + 1, Callers: o.callers, LoadTime: o.loadTime,
			HTTP: cluster.Addrs(nodes, cluster.HTTP), Raft: n.Addr(cluster.Raft), Gossip: n.Addr(cluster.Gossip),
			Control: n.Addr(cluster.KV),
		})
		if err != nil {
			return nodes, err
		}
		n.Args = []string{program}
		n.Setenv(cacheNodeVariable, string(config))
		if err := n.Start(); err != nil {
			return nodes, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return nodes, retry(ctx, "the nodes to serve", func(ctx context.Context) error {
		_, err := readCacheUsage(ctx, nodes)
		return err
	})
}

// readCacheUsage returns the sum of the loads, and the largest heap.
func readCacheUsage(ctx context.Context, nodes nodeSet) (total cacheUsage, err error) {
	for _, n := range nodes {
		var usage cacheUsage
		if err := n.Do(ctx, http.MethodPost, cluster.KV, "/usage", nil, &usage); err != nil {
			return total, err
		}
		total.Loads += usage.Loads
		total.HeapBytes = max(total.HeapBytes, usage.HeapBytes)
	}
	return total, nil
}

func (o *cacheOptions) measureRound(
	ctx context.Context, results *report.Report, system string, w cacheWorkload, nodes nodeSet,
) error {
	started := time.Now()
	replayErr := workload.ForEach(ctx, len(nodes), len(nodes), func(ctx context.Context, i int) error {
		return nodes[i].Do(ctx, http.MethodPost, cluster.KV, "/replay", nil, nil)
	})
	elapsed := time.Since(started)
	usage, err := readCacheUsage(ctx, nodes)
	if err := errors.Join(replayErr, err); err != nil {
		return err
	}
	requests := float64(o.requests * len(nodes))
	throughput := report.Metric{Name: w.Name + ": throughput", Unit: "ops/s", HigherIsBetter: true}
	results.Add(system, throughput, requests/elapsed.Seconds())
	results.Add(system, report.Metric{Name: w.Name + ": loads", Unit: "%"}, 100*float64(usage.Loads)/requests)
	heap := report.Metric{Name: w.Name + ": live heap / MaxBytes", Unit: "×"}
	if system == ourCache {
		heap = heap.AtMost(maxCacheHeap)
	}
	results.Add(system, heap, usage.HeapBytes/float64(w.MaxBytes))
	return nil
}
