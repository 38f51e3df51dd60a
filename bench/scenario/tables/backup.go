package tables

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// Backup times the commands of the CLI. It restores into a new cluster, after it has stopped the first one.
var Backup = define("backup", "measure a backup, a restore, and the write rate during a backup",
	options{keys: 1_000_000, valueSize: 100, workers: 64, runs: 3, duration: 3 * time.Second}, measureBackup)

func measureBackup(ctx context.Context, t *trial) error {
	if err := t.prepareCLI(ctx); err != nil {
		return err
	}
	dir, err := t.TempDir("backup")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // The file is too large to keep with the logs.
	path := filepath.Join(dir, "backup")
	if err := t.fill(ctx); err != nil {
		return err
	}
	for range t.runs {
		start := time.Now()
		if err := t.Nodes()[0].Backup(ctx, path); err != nil {
			return err
		}
		t.AddDuration("backup", time.Since(start))
	}
	for range t.runs {
		if err := measureWritesDuringBackup(ctx, t, path); err != nil {
			return err
		}
	}
	t.Close()
	spec := cluster.Spec{Nodes: t.Cluster.Spec.Nodes, Partitions: t.Cluster.Spec.Partitions}
	return t.WithClient(ctx, t.System, spec, func(ctx context.Context, empty *command.Trial) error {
		return measureRestore(ctx, &trial{t.options, empty}, path)
	})
}

// prepareCLI builds the CLI, so that no measurement includes the build.
func (t *trial) prepareCLI(ctx context.Context) error {
	if t.Cluster == nil {
		return errors.New("the system is not ClusterKit: choose a table system")
	}
	_, err := cluster.Build(ctx, cluster.CLIProgram)
	return err
}

// measureWritesDuringBackup compares the write rate during a backup with the mean of the rates before and after it.
func measureWritesDuringBackup(ctx context.Context, t *trial, path string) error {
	keys := func(op *workload.Op) string { return key(op.Rand.IntN(t.keys)) }
	config := workload.Config{Workers: t.workers, Keys: keys, Seed: t.Seed}
	load := workload.Start(ctx, config, workload.Mix{Writes: 1, ValueSize: t.valueSize}.Func(t.Client))
	_ = cluster.Sleep(ctx, t.duration) // The backup reports cancellation.
	start := time.Now()
	err := t.Nodes()[0].Backup(ctx, path)
	end := time.Now()
	err = errors.Join(err, cluster.Sleep(ctx, t.duration))
	writes := load.Stop()
	if err := errors.Join(err, writes.Err()); err != nil {
		return err
	}
	during := writes.Between(start, end).PerSecond()
	without := (writes.Between(writes.From, start).PerSecond() + writes.Between(end, writes.To).PerSecond()) / 2
	t.AddDuration("backup under writes", end.Sub(start))
	t.AddGain("writes without a backup", "ops/s", without)
	t.AddGain("writes during a backup", "ops/s", during)
	t.Report.Add(t.System.Name, report.Metric{Name: "write rate ratio", Unit: "×"}.AtLeast(0.7), during/without)
	return nil
}

func measureRestore(ctx context.Context, t *trial, path string) error {
	scanner, err := feature[cluster.Scanner](t)
	if err := errors.Join(err, t.Settle(ctx)); err != nil {
		return err
	}
	start := time.Now()
	if err := t.Nodes()[0].RunCLI(ctx, nil, "restore", path); err != nil {
		return err
	}
	t.AddDuration("restore", time.Since(start))
	restored := 0
	err = scanner.Scan(ctx, "", 0, func(_, _ string) { restored++ })
	if err == nil && restored != t.keys {
		err = fmt.Errorf("the table has %d keys, want %d", restored, t.keys)
	}
	t.Check("every key is restored", err)
	return nil
}
