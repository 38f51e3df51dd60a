package scenario

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// demo stores one entry per file in a cluster of the tableserver example. Under a live load, it kills and
// restarts a primary and then the Raft leader. It then reads every entry back. Only one node is down at
// a time, because the cluster immediately copies a partition that is left with one live replica.
// Before all that, it shows OnPartitionChange on a smaller cluster; see showHook.
type demo struct {
	dir   string
	limit int
	keep  bool
	rate  int
	spec  cluster.Spec

	*command.Trial
	headline func(format string, args ...any)
	keys     []string
	values   map[string]string
	written  check.Acknowledged
	cli      string // the path of the clusterkit command
	load     *workload.Load
	visits   atomic.Int64 // the number of writes that the load has started
}

var demoCommand = command.Command{
	Name:    "demo",
	Summary: "show the hook, store real data, kill two of five nodes under load, and time the failovers",
	Setup: func(flags command.Flags) command.Run {
		d := &demo{values: make(map[string]string)}
		flags.StringVar(&d.dir, "data", "", "`directory` whose files become entries (default: GOROOT/src)")
		flags.IntVar(&d.limit, "limit", 20_000, "maximum number of files")
		flags.IntVar(&d.spec.Nodes, "nodes", 5, "number of nodes")
		flags.AtLeast("nodes", 5)
		flags.IntVar(&d.spec.Partitions, "partitions", 64, "number of partitions")
		flags.IntVar(&d.rate, "rate", 1000, "requests per second of the live load")
		flags.AtLeast("rate", 1)
		flags.BoolVar(&d.keep, "keep", false, "leave the cluster and the load running until Ctrl-C")
		return d.run
	},
}

func (d *demo) step(format string, args ...any) {
	fmt.Println()
	d.headline(format, args...)
}

func (d *demo) detail(format string, args ...any) { fmt.Printf("         "+format+"\n", args...) }

func (d *demo) run(ctx context.Context, env *command.Env) error {
	d.headline = report.Progress(os.Stdout)
	env.Logf = d.detail
	if err := d.showHook(ctx, env); err != nil {
		return err
	}
	d.step("Building and starting a new cluster of %d nodes with a table: %d partitions, 3 replicas each",
		d.spec.Nodes, d.spec.Partitions)
	return env.WithClient(ctx, system.TableServer, d.spec, d.runSteps)
}

func (d *demo) runSteps(ctx context.Context, t *command.Trial) error {
	d.Trial = t
	d.step("The cluster is balanced and in sync. Dashboard: %s", d.Nodes()[0].URL(cluster.HTTP, "/ui"))
	steps, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	defer func() {
		if d.load != nil {
			d.load.Stop()
		}
	}()
	for _, step := range []func(context.Context) error{
		d.showNodes, d.readFiles, d.write, d.buildCLI, d.startLoad, d.showTable,
		d.killPrimary, d.restart, d.killLeader, d.restart, d.showNodes, d.stopLoad, d.verify,
	} {
		if err := step(steps); err != nil {
			return err
		}
	}
	d.step("Done. Two nodes were killed and restarted, and none of the %d entries was lost.", d.written.Len())
	if d.keep {
		return d.keepRunning(ctx)
	}
	return nil
}

func (d *demo) showNodes(ctx context.Context) error {
	leader, leaderErr := d.Cluster.Leader(ctx)
	doc, err := d.Cluster.Topology(ctx)
	if err := errors.Join(leaderErr, err); err != nil {
		return err
	}
	primaries, copies := cluster.Loads(doc)
	d.detail("%-8s %-8s %9s %9s", "node", "status", "primaries", "replicas")
	for _, n := range doc.Cluster.Nodes {
		bar := strings.Repeat("▆", primaries[n.ID]) + strings.Repeat("▁", copies[n.ID]-primaries[n.ID])
		if n.ID == leader.ID {
			bar += " Raft leader"
		}
		d.detail("%-8s %-8s %9d %9d  %s", n.ID, n.Status, primaries[n.ID], copies[n.ID], bar)
	}
	return nil
}

// readFiles makes one entry for each regular file. The key is the path.
func (d *demo) readFiles(ctx context.Context) error {
	if d.dir == "" {
		goroot, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
		if err != nil {
			return fmt.Errorf("go env GOROOT: %w", err)
		}
		d.dir = filepath.Join(strings.TrimSpace(string(goroot)), "src")
	}
	files := os.DirFS(d.dir)
	err := fs.WalkDir(files, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		if len(d.keys) == d.limit {
			return fs.SkipAll
		}
		content, err := fs.ReadFile(files, path)
		d.keys = append(d.keys, path)
		d.values[path] = fmt.Sprintf("%d bytes, CRC-32 %08x", len(content), crc32.ChecksumIEEE(content))
		return errors.Join(err, ctx.Err())
	})
	if err == nil && len(d.keys) == 0 {
		return fmt.Errorf("%s has no files: choose another -data directory", d.dir)
	}
	return err
}

// set writes the entry of a file.
func (d *demo) set(ctx context.Context, key string) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return d.written.Write(ctx, d.Client.Set, key, d.values[key])
}

func (d *demo) write(ctx context.Context) error {
	d.step("Storing the size and checksum of %d files from %s. Each write is synced to 3 disks.", len(d.keys), d.dir)
	start := time.Now()
	err := workload.ForEach(ctx, 32, len(d.keys), func(ctx context.Context, i int) error {
		return d.set(ctx, d.keys[i])
	})
	if err != nil {
		return err
	}
	d.showRate("acknowledged", start)
	return nil
}

func (d *demo) showRate(verb string, start time.Time) {
	seconds := time.Since(start).Seconds()
	d.detail("%d entries %s in %.1f s (%.0f/s)", d.written.Len(), verb, seconds, float64(d.written.Len())/seconds)
}

func (d *demo) killPrimary(ctx context.Context) error {
	key := d.keys[len(d.keys)/2]
	primary, err := d.Cluster.Primary(ctx, key)
	if err != nil {
		return err
	}
	d.step("kill -9 %s, the primary of %q", primary.ID, key)
	return d.timeFailover(ctx, primary, key)
}

func (d *demo) killLeader(ctx context.Context) error {
	leader, leaderErr := d.Cluster.Leader(ctx)
	owner, err := d.Owners(ctx)
	if err := errors.Join(leaderErr, err); err != nil {
		return err
	}
	index := slices.IndexFunc(d.keys, func(key string) bool { return owner(key) == leader })
	if index < 0 {
		d.step("kill -9 %s, the Raft leader", leader.ID)
		return d.timeFailover(ctx, leader, d.keys[0])
	}
	d.step("kill -9 %s, the Raft leader and the primary of %q", leader.ID, d.keys[index])
	return d.timeFailover(ctx, leader, d.keys[index])
}

// timeFailover kills a node while a client writes the key. It prints what a survivor reports, and what the client saw.
func (d *demo) timeFailover(ctx context.Context, victim *cluster.Node, key string) error {
	killed := time.Now()
	if err := errors.Join(victim.Kill(), d.set(ctx, key)); err != nil {
		return err
	}
	acknowledged := time.Since(killed)
	witness := d.Cluster.Running()[0]
	failover, err := witness.WaitFailover(ctx, victim, killed)
	if err != nil {
		return err
	}
	d.detail("GET /failovers on %s says: %s", witness.ID, failover.Text)
	d.detail("%+8.1f ms  detected: %s", 1000*failover.Detected, failover.Evidence)
	d.detail("%+8.1f ms  committed: Raft has stored the new primaries", 1000*failover.Committed)
	d.detail("%+8.1f ms  served: every new primary accepts writes", 1000*failover.Served)
	d.detail("A client wrote the key %.1f ms after the signal, which includes the exit of the process.",
		milliseconds(acknowledged))
	return d.showLoad(ctx, killed)
}

func (d *demo) restart(ctx context.Context) error {
	d.step("Restarting the node")
	start := time.Now()
	before, err := d.Cluster.Topology(ctx)
	for _, n := range d.Nodes() {
		if !n.Running() {
			err = errors.Join(err, n.Start())
		}
	}
	if err := errors.Join(err, d.WaitSettled(ctx)); err != nil {
		return err
	}
	after, err := d.Cluster.Topology(ctx)
	if err != nil {
		return err
	}
	if !maps.EqualFunc(cluster.Holders(before), cluster.Holders(after), slices.Equal) {
		return errors.New("replicas moved to other nodes during the restart")
	}
	d.detail("it caught up in %.1f s, and no replica had to move to another node", time.Since(start).Seconds())
	return nil
}

func (d *demo) verify(ctx context.Context) error {
	d.step("Reading every acknowledged entry back")
	start := time.Now()
	if err := d.written.Verify(ctx, d.Client); err != nil {
		d.Check("no lost entries", err)
		return errors.New("the verification has failed")
	}
	d.showRate("verified", start)
	return nil
}
