package scenario

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/skshohagmiah/clusterkit/bench/command"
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
}

// suiteHeadlines are the rows of the short table.
var suiteHeadlines = []string{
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
	"outage, kill-follower",
	"outage, kill-leader",
	"outage, pause-follower",
	"slow node: impaired / healthy rate",
	"write, 64 callers: throughput",
	"write, 64 callers: p99",
	"write, 1 caller: p50",
	"read, 64 callers: throughput",
	"read, 64 callers: p99",
	"read, 1 caller: p50",
	storeInsideMetric,
	storeOverHTTPMetric,
	system.RollingRestartMetric,
}

// suiteCommand runs other subcommands. It prints their command lines, so that the user can repeat and vary each one.
func suiteCommand(peers Peers) command.Command {
	systems := func(others []string) string { return strings.Join(append([]string{"-system table"}, others...), ",") }
	lines := []string{
		"lookup",
		"form -rounds 3",
		"form -system plain -joins 1 -kill",
		"join",
		"failover " + systems(peers.Faults) + " -kinds kill-follower,kill-leader,pause-follower -trials 5",
		"run " + systems(peers.Faults) + " -workload write -rate 2000 -fault kill,pause -duration 4500ms",
		"slow -system table",
		"run " + systems(peers.Loads) + " -workload write,read -keys 100000 -callers 1,4,16,64,256 -duration 3s",
		"store -rounds 2 -duration 1s",
	}
	run := func(ctx context.Context, env *command.Env) error {
		env.Report.Headlines = suiteHeadlines
		for i, line := range lines {
			env.Logf("step %d of %d: bench %s", i+1, len(lines), line)
			if err := env.Invoke(ctx, line); err != nil {
				return fmt.Errorf("bench %s: %w", line, err)
			}
		}
		return nil
	}
	return command.Command{
		Name:    "suite",
		Summary: "report on lookups, formation, joins, the hook, failovers, a slow node, loads and own stores",
		Setup: func(flags command.Flags) command.Run {
			if html := flags.Lookup("html"); html.Value.String() == "" {
				root, _ := cluster.Root() // Outside a checkout, the path is relative to the working directory.
				html.DefValue = filepath.Join(root, "bin", "report.html")
				_ = html.Value.Set(html.DefValue) // A string flag accepts every value.
			}
			return run
		},
	}
}
