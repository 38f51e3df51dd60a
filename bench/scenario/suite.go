package scenario

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/scenario/rows"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// Peers holds what package peers adds to the subcommands.
type Peers struct {
	// Kinds are further workloads of run.
	Kinds []workload.Kind
	// Loads names the systems whose throughput and latency the suite also measures.
	Loads []string
	// Faults is the same for failovers. The clients of these systems must survive the loss of a node.
	Faults []string
	// Rows are the peers of the subcommand rows. The suite runs that only if there are some.
	Rows []rows.Store
}

// suiteHeadlines are the rows of the short table.
var suiteHeadlines = []string{
	"outage, kill-leader",
	"outage, kill-follower",
	"outage, pause-follower",
	lookupMetric,
	cachedGetMetric,
	"formation",
	"join",
	"join: OnPartitionChange on every node",
	"join: replicas moved",
	"join: replicas that must move",
	"scale-out: first primary",
	"scale-out: share of the primaries",
	"scale-out: balanced and in sync",
	"scale-out: changes of primary",
	"scale-out: suspensions",
	"scale-out: median write before",
	"scale-out: median write during",
	"kill: OnPartitionChange on every node",
	"kill: replicas moved",
	"kill: replicas that must move",
	"slow node: impaired / healthy rate",
	"write, 64 callers: throughput",
	"write, 64 callers: p99",
	"write, 1 caller: p50",
	"read, 64 callers: throughput",
	"read, 64 callers: p99",
	"read, 1 caller: p50",
	scanInNode + scanSpeedupMetric,
	scanInNode + scanPagesMetric,
	scanInNode + scanWrittenPageMetric,
	scanInClient + scanSpeedupMetric,
	scanInClient + scanPagesMetric,
	scanInClient + scanWrittenPageMetric,
	storeInsideMetric,
	storeOverHTTPMetric,
	system.RollingRestartMetric,
	shardsBatchMetric,
	shardsBatchMetric + ", advantage over " + withRoutes,
	shardsCallMetric,
	shardsCallMetric + ", advantage over " + withRoutes,
	"shards: 1 kB" + shardsBeyondMetric,
}

// suiteSteps returns the command lines of the suite. The failover comes first, because most users look for that figure,
// and the whole suite takes many minutes on a busy machine.
func suiteSteps(peers Peers) []string {
	systems := func(others []string) string { return strings.Join(append([]string{"-system table"}, others...), ",") }
	steps := []string{
		"failover " + systems(peers.Faults) + " -kinds kill-follower,kill-leader,pause-follower -trials 5",
		"lookup",
		"form -rounds 3",
		"form -system plain -joins 1 -kill",
		"join",
		"run " + systems(peers.Faults) + " -workload write -rate 2000 -fault kill,pause -duration 4500ms",
		"slow -system table",
		"run " + systems(peers.Loads) + " -workload write,read -keys 100000 -callers 1,4,16,64,256 -duration 3s",
		"scan -runs 3",
		"store -rounds 2 -duration 1s",
	}
	if len(peers.Rows) > 0 {
		steps = append(steps, "rows")
	}
	// Release 0.1.0 cannot run the shards, so with -baseline they must come last.
	return append(steps, "shards -rounds 1 -kilobytes 1")
}

// runSuite passes each step to invoke. It prints the step's command line, so that the user can repeat and vary it, and
// then its headlines, so that the user need not wait for the final table.
func runSuite(ctx context.Context, env *command.Env, steps []string, invoke func(context.Context, string) error) error {
	env.Report.Headlines = suiteHeadlines
	for i, step := range steps {
		env.Logf("step %d of %d: bench %s", i+1, len(steps), step)
		known := len(env.Report.Series)
		if err := invoke(ctx, step); err != nil {
			return fmt.Errorf("bench %s: %w", step, err)
		}
		for _, s := range env.Report.Series[known:] {
			if slices.Contains(suiteHeadlines, s.Name) {
				env.Logf("result for %s: %s: %s %s", s.System, s.Name, s.Summary(), s.Unit)
			}
		}
	}
	return nil
}

// suiteCommand runs other subcommands.
func suiteCommand(peers Peers) command.Command {
	return command.Command{
		Name:    "suite",
		Summary: "report on failovers, lookups, joins, the hook, a slow node, loads, scans, own stores and shards",
		Setup: func(flags command.Flags) command.Run {
			if html := flags.Lookup("html"); html.Value.String() == "" {
				root, _ := cluster.Root() // Outside a checkout, the path is relative to the working directory.
				html.DefValue = filepath.Join(root, "bin", "report.html")
				_ = html.Value.Set(html.DefValue) // A string flag accepts every value.
			}
			return func(ctx context.Context, env *command.Env) error {
				return runSuite(ctx, env, suiteSteps(peers), env.Invoke)
			}
		},
	}
}
