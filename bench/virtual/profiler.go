package main

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"strings"
	"time"

	"github.com/google/pprof/profile"
)

// nodeLabel is the profiler label that holds the ID of a goroutine's node.
const nodeLabel = "node"

// profiler divides the CPU time of the process among the nodes. It samples every 10 ms of CPU time.
type profiler struct {
	dir string
	// The profiler of the runtime needs real time, so a goroutine outside the bubble calls it.
	calls   chan func() error
	results chan error
}

// newProfiler returns a profiler that keeps its profiles in dir. Call it outside the bubble.
func newProfiler(dir string) *profiler {
	p := &profiler{dir: dir, calls: make(chan func() error), results: make(chan error)}
	go func() {
		for call := range p.calls {
			p.results <- call()
		}
	}()
	return p
}

// chargeTo calls f, and charges its CPU time to a node. That includes all goroutines that descend from it.
func chargeTo(ctx context.Context, nodeID string, f func()) {
	pprof.Do(ctx, pprof.Labels(nodeLabel, nodeID), func(context.Context) { f() })
}

// measure calls f, and returns the CPU time that each node has used during the call, by ID.
func (p *profiler) measure(event string, f func() error) (map[string]time.Duration, error) {
	var data bytes.Buffer
	p.calls <- func() error { return pprof.StartCPUProfile(&data) }
	if err := <-p.results; err != nil {
		return nil, err
	}
	err := f()
	p.calls <- func() error {
		pprof.StopCPUProfile()
		return os.WriteFile(filepath.Join(p.dir, strings.ReplaceAll(event, " ", "-")+".pprof"), data.Bytes(), 0o600)
	}
	if err := errors.Join(err, <-p.results); err != nil {
		return nil, err
	}
	parsed, err := profile.Parse(&data)
	if err != nil {
		return nil, err
	}
	used := make(map[string]time.Duration)
	for _, sample := range parsed.Sample {
		// All nodes share one heap, so a node that helps the garbage collector does the work of the others.
		if ids := sample.Label[nodeLabel]; len(ids) > 0 && !slices.ContainsFunc(sample.Location, assistsCollector) {
			used[ids[0]] += time.Duration(sample.Value[0] * parsed.Period)
		}
	}
	return used, nil
}

func assistsCollector(location *profile.Location) bool {
	return slices.ContainsFunc(location.Line, func(line profile.Line) bool {
		return line.Function.Name == "runtime.gcAssistAlloc"
	})
}
