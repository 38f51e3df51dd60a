package scenario

import (
	"context"
	"os"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

var tourCommand = command.Command{
	Name:    "tour",
	Summary: "write keys, add a node, kill a node, and read every key back (the examples' run.sh)",
	Setup: func(flags command.Flags) command.Run {
		var s cluster.System
		flags.System(&s, "table", "a ClusterKit system")
		nodes := flags.Int("nodes", 6, "initial number of nodes")
		flags.AtLeast("nodes", 2)
		keys := flags.Int("keys", 1000, "number of keys to write")
		return func(ctx context.Context, env *command.Env) error {
			say := report.Progress(os.Stdout)
			spec := cluster.Spec{Nodes: *nodes}
			return env.WithClient(ctx, s, spec, func(ctx context.Context, t *command.Trial) error {
				return runTour(ctx, t, say, *keys)
			})
		}
	},
}

func runTour(ctx context.Context, t *command.Trial, say func(string, ...any), keys int) error {
	nodes := len(t.Nodes())
	say("%d nodes of %s are serving", nodes, t.System.Name)
	var written check.Acknowledged
	writeUpTo := func(end int) error {
		first := written.Len()
		return workload.ForEach(ctx, 16, end-first, func(ctx context.Context, i int) error {
			number := strconv.Itoa(first + i)
			return setWithRetries(ctx, t.Client, &written, "run-"+number, "value-"+number)
		})
	}

	third := keys / 3
	if err := writeUpTo(third); err != nil {
		return err
	}
	say("%d keys written", third)

	if _, err := t.Inject(ctx, fault.Join, t.Nodes()[0]); err != nil {
		return err
	}
	if err := writeUpTo(2 * third); err != nil {
		return err
	}
	settling, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	if err := t.WaitSettled(settling); err != nil {
		return err
	}
	say("%s joined while %d more were written, and holds its share", t.Nodes()[nodes].ID, third)

	victim := t.Nodes()[1]
	if err := victim.Kill(); err != nil {
		return err
	}
	killed := time.Now()
	if err := writeUpTo(2*third + 1); err != nil {
		return err
	}
	say("%s killed; the next write was acknowledged after %v", victim.ID, time.Since(killed).Round(time.Millisecond))
	if err := writeUpTo(keys); err != nil {
		return err
	}
	say("%d more written without it", keys-2*third)

	if err := verifyAcknowledged(ctx, t, &written); err != nil {
		t.Check("no lost writes", err)
		return nil
	}
	say("all %d keys read back: 0 missing", keys)
	return nil
}

// setWithRetries writes a key for up to 30 s and records the acknowledgement. A retry is safe
// only if the key never gets another value.
func setWithRetries(ctx context.Context, client cluster.Client, written *check.Acknowledged, key, value string) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return written.Write(ctx, client.Set, key, value)
}
