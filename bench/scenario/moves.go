package scenario

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

var movesCommand = controlCommand("moves", "longest write during a planned move of a primary",
	func(flags command.Flags) *int {
		return flags.Int("moves", 40, "moves of each kind: without and with data")
	},
	measureMoves)

func measureMoves(ctx context.Context, t *command.Trial, moves int) error {
	c := t.Cluster
	// Otherwise the planner would undo the moves.
	if err := c.Post(ctx, "/rebalance/pause", map[string]string{"reason": "measurement"}); err != nil {
		return err
	}
	background := workload.Start(ctx, workload.Config{}, workload.Mix{Writes: 1}.Func(system.HTTPClient(c.Nodes()[:1])))
	defer background.Stop()
	metrics := []string{"longest write, handover", "longest write, move with data"}
	for i := range 2 * moves {
		t.Logf("move %d of %d", i+1, 2*moves)
		writes, err := movePrimary(ctx, c, "moved-"+strconv.Itoa(i), c.Nodes()[i%c.Spec.Nodes], i%2 == 1)
		if err := errors.Join(err, writes.Err()); err != nil {
			return err
		}
		t.AddDuration(metrics[i%2], writes.Percentile(100))
	}
	for _, metric := range metrics {
		t.Report.AddPercentile(t.System.Name, metric, 99, 50)
	}
	t.Check("no failed writes", background.Stop().Err())
	return nil
}

// movePrimary moves the primary of a key while one client writes the key through the given node.
// It returns the writes that failed or overlapped the move.
func movePrimary(
	ctx context.Context, c *cluster.Cluster, key string, through *cluster.Node, withData bool,
) (workload.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, controlTimeout)
	defer cancel()
	p, err := c.Locate(ctx, key)
	if err != nil {
		return workload.Result{}, err
	}
	move := make(map[string]string)
	for _, n := range c.Running(c.Node(p.PrimaryNode)) {
		if slices.Contains(p.ReplicaNodes, n.ID) != withData {
			move["to"] = n.ID
		}
	}
	if withData {
		move["from"] = p.PrimaryNode
	}
	load := workload.Start(ctx, workload.Config{}, func(ctx context.Context, op *workload.Op) error {
		var response struct{ Node string }
		pair := map[string]string{"key": key, "value": "v"}
		err := through.Do(ctx, http.MethodPost, cluster.KV, "/kv/set", pair, &response)
		op.Label = response.Node
		return err
	})
	waitWrites := func(node string, count int) error {
		return cluster.Poll(ctx, "writes on "+node, func() error {
			got := load.Result().Where(func(s workload.Sample) bool { return s.Label == node }).Count()
			if got < count {
				return fmt.Errorf("it has acknowledged %d of %d", got, count)
			}
			return nil
		})
	}
	err = waitWrites(p.PrimaryNode, 30)
	start := time.Now()
	err = errors.Join(err, c.Post(ctx, "/partitions/"+p.ID+"/move", move))
	if err == nil {
		err = waitWrites(move["to"], 10)
	}
	writes := load.Stop().Where(func(s workload.Sample) bool { return s.Err != nil || s.End().After(start) })
	// Watching the topologies any earlier would compete with the writes for CPU time.
	ended := c.Wait(ctx, "the move to end", func(v cluster.Views) bool { return v.Agree() && v.NoMoves() })
	return writes, errors.Join(err, ended)
}
