package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// copyTime is how long one partition takes to copy. It is a sleep, so concurrent copies do not slow each other down.
const copyTime = 3 * time.Second

type storeCluster = clustertest.Cluster[system.WriteFunc]

// measureRollingRestart restarts three nodes under load, each when the one before is in sync again. Their databases
// survive that, as if they were on disks.
func measureRollingRestart(t *testing.T, name string, results *report.Report) error {
	var isFormed atomic.Bool
	delayCopy := func() {
		if isFormed.Load() {
			time.Sleep(copyTime)
		}
	}
	databases := make(map[string]system.Database)
	for i := range replicas {
		databases[nodeID(i)] = system.NewDatabase(name)
	}
	attach := func(node *clusterkit.ClusterKit) system.WriteFunc {
		write, err := databases[node.GetMyNodeID()].Attach(node, delayCopy)
		if err != nil {
			t.Fatal(err)
		}
		return write
	}
	configure := func(_ int, options *clusterkit.Options) { options.Config.PartitionCount = 16 }
	c := clustertest.NewCluster(t, replicas, attach, configure)
	time.Sleep(30 * time.Second) // The nodes become voters.
	isFormed.Store(true)

	// Each write has a new key, because overwriting a key would hide a lost write.
	config := workload.Config{Workers: 16, Rate: 100, Keys: workload.Unique("key-")}
	load := workload.Start(t.Context(), config, func(ctx context.Context, op *workload.Op) error {
		op.Label = op.Key
		return writeOnPrimary(ctx, c, op.Key)
	})
	defer load.Stop()
	start := time.Now()
	for i := range replicas {
		if err := restart(t.Context(), c, i); err != nil {
			return fmt.Errorf("restart %s: %w", nodeID(i), err)
		}
	}
	results.Add(name, report.Metric{Name: system.RollingRestartMetric, Unit: "s"}, time.Since(start).Seconds())
	written := load.Stop().Succeeded()
	results.Check(name, system.RollingRestartMetric+": no lost writes", verifyWrites(c.Node(0), databases, written))
	return nil
}

func writeOnPrimary(ctx context.Context, c *storeCluster, key string) (err error) {
	for i := range replicas {
		if err = c.App(i)(ctx, key, "value"); err == nil {
			break
		}
	}
	return err
}

// restart returns when all replicas are in sync again.
func restart(ctx context.Context, c *storeCluster, i int) error {
	if err := errors.Join(c.Stop(i), c.Start(i)); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, eventTimeout)
	defer cancel()
	lacksReplica := func(p *clusterkit.Partition) bool { return p.InSync() < replicas }
	node := c.Node(i)
	for t := node.Snapshot(); slices.ContainsFunc(t.Partitions, lacksReplica); t = node.Snapshot() {
		if err := node.WaitVersion(ctx, t.Version+1); err != nil {
			return err
		}
	}
	return nil
}

// verifyWrites checks that every database has the key of every write.
func verifyWrites(node *clusterkit.ClusterKit, databases map[string]system.Database, written workload.Result) error {
	if written.Count() == 0 {
		return errors.New("no write has succeeded")
	}
	for _, write := range written.Samples {
		p, err := node.GetPartition(write.Label)
		if err != nil {
			return err
		}
		for id, database := range databases {
			if !database.Has(p.Index, write.Label) {
				return fmt.Errorf("%s lacks %s, one of %d acknowledged writes", id, write.Label, written.Count())
			}
		}
	}
	return nil
}
