package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	// demoTable is the table of examples/tableserver.
	demoTable = "kv"
	// demoWorkers is enough to keep up the rate while some requests wait for a failover.
	demoWorkers = 128
	// One request in demoWriteEvery is a write.
	demoWriteEvery = 5
	// demoVisitKeys limits the keys that the load writes, so that it can run for days.
	demoVisitKeys = 100_000
	// demoSecondsAround is how many seconds of load the demo shows before and after a kill.
	demoSecondsAround = 2
	// demoRound is the length of one round of the load that -keep leaves running.
	demoRound = 10 * time.Second
	// demoBarWidth is the length of the bar for the intended rate.
	demoBarWidth = 24
)

func (d *demo) loadConfig() workload.Config {
	return workload.Config{Workers: demoWorkers, Rate: float64(d.rate), Seed: d.Seed}
}

// request is one operation of the load. It records a visit, or reads and checks the entry of a file.
// A few files are far more popular than the others, which makes their partitions hot.
func (d *demo) request(ctx context.Context, op *workload.Op) error {
	op.Write = op.Sequence%demoWriteEvery == 0
	if op.Write {
		visit := d.visits.Add(1) % demoVisitKeys
		key, value := fmt.Sprintf("visit/%06d", visit), d.keys[int(visit)%len(d.keys)]
		err := d.Client.Set(ctx, key, value)
		if err == nil {
			d.written.Add(key, value)
		}
		return err
	}
	key := d.keys[rand.NewZipf(op.Rand, 1.1, 4, uint64(len(d.keys)-1)).Uint64()] //#nosec G115 -- there is a key
	value, err := d.Client.Get(ctx, key)
	if err == nil && value != d.values[key] {
		return fmt.Errorf("%w: %s is %q, want %q", errWrongValue, key, value, d.values[key])
	}
	return err
}

var errWrongValue = errors.New("a read returned a wrong value")

// startLoad starts the load, and lets it run until the nodes have a rate to report.
func (d *demo) startLoad(ctx context.Context) error {
	d.step("Starting a live load on the table %q: %d requests/s, %d%% of them writes",
		demoTable, d.rate, 100/demoWriteEvery)
	d.load = workload.Start(ctx, d.loadConfig(), d.request)
	d.detail("waiting for 5 Raft voters: a new node gets its vote after a period of stability")
	return errors.Join(d.Cluster.WaitVoters(ctx, 5), cluster.Sleep(ctx, demoSecondsAround*time.Second))
}

// showLoad prints what the load saw in each second around a kill.
func (d *demo) showLoad(ctx context.Context, killed time.Time) error {
	if err := cluster.Sleep(ctx, time.Until(killed.Add((demoSecondsAround+1)*time.Second))); err != nil {
		return err
	}
	all := d.load.Result()
	d.detail("")
	d.detail("%8s  %9s %7s %10s %10s", "second", "requests", "failed", "p99", "slowest")
	for second := -demoSecondsAround; second <= demoSecondsAround; second++ {
		from := killed.Add(time.Duration(second) * time.Second)
		completed := all.CompletedBetween(from, from.Add(time.Second))
		served := completed.Succeeded().Count()
		bar := strings.Repeat("▆", min((served*demoBarWidth+d.rate/2)/d.rate, 2*demoBarWidth))
		if second == 0 {
			bar += " failover"
		}
		d.detail("%+8d  %9d %7d %7.1f ms %7.1f ms  %s", second, served, completed.Failed().Count(),
			completed.Percentile(99).Seconds()*1000, completed.Percentile(100).Seconds()*1000, bar)
	}
	return nil
}

// stopLoad stops the load, and prints its totals.
func (d *demo) stopLoad(context.Context) error {
	result := d.load.Stop()
	d.step("The load made %d requests, and %d failed. The slowest took %.0f ms.",
		result.Count(), result.Failed().Count(), result.Percentile(100).Seconds()*1000)
	if err := result.Err(); err != nil {
		d.detail("the first failure: %v", err)
	}
	return result.Where(func(s workload.Sample) bool { return errors.Is(s.Err, errWrongValue) }).Err()
}

// buildCLI builds the CLI before the load starts, because the compiler would disturb it.
func (d *demo) buildCLI(ctx context.Context) (err error) {
	d.cli, err = cluster.Build(ctx, cluster.CLIProgram)
	return err
}

// showTable shows the table as an operator sees it.
func (d *demo) showTable(ctx context.Context) error {
	d.step("Looking at the table with the CLI")
	for _, args := range []string{"table list", "table scan " + demoTable + " --limit 3"} {
		d.detail("$ clusterkit %s", args)
		cmd := cluster.Command(ctx, d.cli, strings.Fields(args)...)
		cmd.Env = append(cmd.Env, "CLUSTERKIT_ADDR="+d.Nodes()[0].Addr(cluster.HTTP))
		output, err := cmd.CombinedOutput()
		if err != nil {
			return fmt.Errorf("clusterkit %s: %w: %s", args, err, output)
		}
		for line := range strings.Lines(string(output)) {
			d.detail("%s", strings.TrimRight(line, "\r\n"))
		}
	}
	return nil
}

// keepRunning runs the load until ctx ends. It restarts a member that has been down for a whole round.
func (d *demo) keepRunning(ctx context.Context) error {
	d.showInstructions()
	wasDown := make(map[*cluster.Node]bool)
	for {
		config := d.loadConfig()
		config.Duration = demoRound
		workload.Run(ctx, config, d.request) // The user may change the data, so errors are expected.
		doc, err := d.Cluster.Topology(ctx)
		if ctx.Err() != nil {
			return nil
		}
		for _, n := range d.Nodes() {
			hasLeft := err == nil && cluster.Status(doc, n.ID) == ""
			if wasDown[n] && !n.Running() && !hasLeft {
				if err := n.Start(); err != nil {
					return err
				}
				d.detail("restarted %s as process %d", n.ID, n.PID())
			}
			wasDown[n] = !n.Running()
		}
	}
}

func (d *demo) showInstructions() {
	first, last := d.Nodes()[0], d.Nodes()[len(d.Nodes())-1]
	d.step("The cluster and the load run until you press Ctrl-C. Logs and data: %s", d.Cluster.Spec.Dir)
	for _, n := range d.Nodes() {
		d.detail("%s  pid %-7d dashboard %s   store %s", n.ID, n.PID(), n.URL(cluster.HTTP, "/ui"),
			n.URL(cluster.KV, "/kv/get?key="+url.QueryEscape(d.keys[0])))
	}
	d.detail("")
	d.detail("To browse the keys, open %s, click the table %q, and enter this token:",
		first.URL(cluster.HTTP, "/ui"), demoTable)
	d.detail("  %s", first.Token())

	setup := fmt.Sprintf(`export PATH="%s:$PATH" CLUSTERKIT_ADDR=%s`, filepath.Dir(d.cli), first.Addr(cluster.HTTP))
	unset := "unset " + strings.Join(d.Ignored, " ")
	kill := "kill -9"
	if runtime.GOOS == "windows" {
		setup = fmt.Sprintf(`$env:PATH = "%s;$env:PATH"; $env:CLUSTERKIT_ADDR = "%s"`,
			filepath.Dir(d.cli), first.Addr(cluster.HTTP))
		unset = "Remove-Item -ErrorAction Ignore env:" + strings.Join(d.Ignored, ", env:")
		kill = "taskkill /F /PID"
	}
	d.detail("")
	d.detail("To use the CLI, run this in another terminal:")
	if len(d.Ignored) > 0 { // That terminal probably has them too.
		d.detail("  %s", unset)
	}
	d.detail("  %s", setup)
	d.detail("  clusterkit table list")
	d.detail("  clusterkit table get %s %q", demoTable, d.keys[0])
	d.detail("  clusterkit table put %s greeting hello --ttl 1m", demoTable)
	d.detail("  clusterkit table watch %s --prefix visit/ --changes-only", demoTable)
	d.detail("")
	d.detail("To time another failover, run this. The demo restarts the node within %.0f s.", 2*demoRound.Seconds())
	d.detail("  %s %d", kill, last.PID())
	d.detail("  curl '%s'", first.URL(cluster.HTTP, "/failovers?limit=1"))
}
