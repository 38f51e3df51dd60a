// Command scale runs clusters of ten, thirty and a hundred nodes, each a process on this
// machine, and measures what a node costs in each: it must not cost more because there
// are many. The nodes are the library alone, with empty partitions and no store.
package main

import (
	"context"
	_ "embed" // the page's template
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit/lab/figures"
)

var (
	sizes = flag.String("nodes", "10,30,100", "sizes of the clusters, by commas")
	// Where a hundred start at once on two cores, leases end for want of a processor.
	together = flag.Int("together", 2*runtime.NumCPU(), "how many nodes start at once")
	rounds   = flag.Int("rounds", 1, "clusters of each size, in turn")
	kills    = flag.Int("kills", 10, "owners that are killed in each cluster")
	idle     = flag.Duration("idle", 15*time.Second, "how long idle nodes are watched")
	save     = flag.String("save", "", "checkout of the repository that gets the results; otherwise they are printed")
	check    = flag.String("check", "", "earlier results: fail if more nodes cost more beside ten than they did")
	command  = flag.String("command", "bin/scale", "what the results say that one runs to repeat them")
)

//go:embed scale.md.tmpl
var page string

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	run := measure
	if os.Getenv("NODE_ID") != "" {
		run = serve
	}
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "scale:", err)
		stop()
		os.Exit(1)
	}
}

func measure(ctx context.Context) error {
	var before *figures.Report
	if *check != "" {
		var err error
		if before, err = figures.Load(*check); err != nil {
			return fmt.Errorf("-check: %w", err)
		}
	}
	r := newReport(*command)
	all := strings.Split(*sizes, ",")
	for i := range *rounds * len(all) {
		size := all[i%len(all)]
		n, err := strconv.Atoi(size)
		if err != nil || n < 1 {
			return fmt.Errorf("-nodes %q: use whole numbers above 0", *sizes)
		}
		fmt.Printf("%d nodes, round %d of %d\n", n, i/len(all)+1, *rounds)
		t := make(trial)
		err = t.run(ctx, n)
		if ctx.Err() != nil {
			break // what was measured until then is reported too
		}
		if err != nil {
			fmt.Println("  did not end:", err)
		}
		r.Add(figures.Entry{Name: figures.Ours, Setting: size + " nodes"}, t, err)
	}
	switch {
	case ctx.Err() == nil && *check != "":
		return r.Check(os.Stdout, before, figures.Ours+", 10 nodes", costs, nil)
	case *save != "":
		return errors.Join(ctx.Err(), r.Save(*save, "scale", page))
	}
	return errors.Join(ctx.Err(), r.Page(os.Stdout, page))
}

func newReport(command string) *figures.Report {
	r := figures.New(command)
	r.Title = "What a node costs in clusters of all sizes"
	r.Charts = []figures.Chart{
		{Title: "Failover after kill -9, p99, ms", Figure: "failover_p99_ms"},
		{Title: "Idle, % of a core per node", Figure: "idle_cpu_percent"},
		{Title: "Idle, MB per node", Figure: "idle_memory_mb"},
		{Title: "Idle, bytes per second and node", Figure: "idle_sent_bytes"},
	}
	return r
}

// costs are what a run is compared by with an earlier one.
var costs = []string{"form_cpu_s", "failover_p50_ms", "idle_cpu_percent", "idle_memory_mb", "idle_sent_bytes"}
