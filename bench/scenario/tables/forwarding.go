package tables

import (
	"context"
	"errors"
	"time"

	clusterkit "github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/lab/workload"
)

// maxForwardingSlowdown is the target: a forwarded client gets at least half the throughput of a direct one.
const maxForwardingSlowdown = 2

// Forwarding alternates between two clients of one cluster, so that other load on the machine affects both.
var Forwarding = define("forwarding", "compare a client that goes through one node with a direct client",
	options{keys: 10_000, valueSize: 100, workers: 64, runs: 5, duration: 2 * time.Second}, measureForwarding)

func measureForwarding(ctx context.Context, t *trial) error {
	if t.Cluster == nil {
		return errors.New("the system is not a ClusterKit table: choose another system")
	}
	if err := t.fill(ctx); err != nil {
		return err
	}
	forwardedClient, err := clusterkit.DialForwarded(t.Cluster)
	if err != nil {
		return err
	}
	defer func() { _ = forwardedClient.Close() }()
	var failures []error
	for range t.runs {
		for _, load := range []struct {
			name string
			mix  workload.Mix
		}{
			{"reads", workload.Mix{Reads: 1, Filled: true}},
			{"writes", workload.Mix{Writes: 1, ValueSize: t.valueSize}},
		} {
			direct := workload.Run(ctx, t.load(), load.mix.Func(t.Client))
			t.AddGain("direct "+load.name, "ops/s", direct.PerSecond())
			failures = append(failures, direct.Err())
			forwarded := workload.Run(ctx, t.load(), load.mix.Func(forwardedClient))
			t.AddGain("forwarded "+load.name, "ops/s", forwarded.PerSecond())
			t.AddLimited("direct / forwarded "+load.name, "×", maxForwardingSlowdown,
				direct.PerSecond()/forwarded.PerSecond())
			failures = append(failures, forwarded.Err())
		}
	}
	t.Check("no errors", errors.Join(failures...))
	return nil
}
