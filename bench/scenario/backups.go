package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// restoredBackups is how many backups of a history are restored. Each needs a new cluster.
const restoredBackups = 3

// backupLoad takes one backup after another while a bank is in use.
type backupLoad struct {
	bank   *check.Bank
	client cluster.Client
	dir    string
	load   *workload.Load
	// slowest has the backups that took longest, because those have most likely met a fault.
	slowest []bankBackup
}

type bankBackup struct {
	path     string
	duration time.Duration
	// committed is the number of transfers that had committed before the backup started.
	committed int
}

// startBackupLoad starts the backups. The caller must call finish or load.Stop.
func startBackupLoad(
	ctx context.Context, t *command.Trial, bank *check.Bank, client cluster.Client,
) (*backupLoad, error) {
	if err := workload.SetAll(ctx, client, bank.Padding()); err != nil {
		return nil, err
	}
	dir, err := t.TempDir("backups")
	if err != nil {
		return nil, err
	}
	b := &backupLoad{bank: bank, client: client, dir: dir}
	config := workload.Config{Pause: 250 * time.Millisecond, Timeout: 15 * time.Second, Seed: t.Seed}
	b.load = workload.Start(ctx, config, func(ctx context.Context, op *workload.Op) error {
		nodes := t.Cluster.Running()
		if len(nodes) == 0 {
			return errors.New("no node is running")
		}
		return b.take(ctx, nodes[op.Rand.IntN(len(nodes))], fmt.Sprint("backup-", op.Sequence))
	})
	return b, nil
}

func (b *backupLoad) take(ctx context.Context, node *cluster.Node, name string) error {
	backup := bankBackup{path: filepath.Join(b.dir, name), committed: b.bank.Committed()}
	start := time.Now()
	if err := node.Backup(ctx, backup.path); err != nil {
		return errors.Join(err, os.Remove(backup.path))
	}
	backup.duration = time.Since(start)
	b.slowest = append(b.slowest, backup)
	if len(b.slowest) <= restoredBackups {
		return nil
	}
	slices.SortFunc(b.slowest, func(x, y bankBackup) int { return cmp.Compare(y.duration, x.duration) })
	fastest := b.slowest[restoredBackups]
	b.slowest = b.slowest[:restoredBackups]
	return os.Remove(fastest.path)
}

// finish stops the load, and takes a last backup from the recovered cluster. Only that one must succeed: a fault can
// hit the node that the CLI uses, and a round of blackouts may leave no gap that is long enough for a backup.
func (b *backupLoad) finish(ctx context.Context, t *command.Trial) error {
	result := b.load.Stop()
	t.AddCost("backups per history", "ops", float64(result.Succeeded().Count()))
	t.AddCost("failed backups per history", "ops", float64(result.Failed().Count()))
	for _, failed := range result.Failed().Samples {
		t.Logf("a backup failed: %v", failed.Err)
	}
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	if err := b.take(ctx, t.Cluster.Running()[0], "backup-last"); err != nil {
		return fmt.Errorf("the backup after the recovery: %w", err)
	}
	return nil
}

// verify restores the slowest backups, and audits them. It must follow finish. After an error the files stay.
func (b *backupLoad) verify(ctx context.Context, t *command.Trial) error {
	spec := cluster.Spec{Nodes: 1, Replicas: 1, Partitions: 4, Network: t.Cluster.Spec.Network}
	for _, backup := range b.slowest {
		err := t.WithClient(ctx, t.System, spec, func(ctx context.Context, empty *command.Trial) error {
			ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
			defer cancel()
			if err := empty.Nodes()[0].RunCLI(ctx, nil, "restore", backup.path); err != nil {
				return err
			}
			return b.bank.AuditRestored(ctx, empty.Client.(cluster.Scanner), backup.committed)
		})
		if err != nil {
			return fmt.Errorf("restore %s: %w", backup.path, err)
		}
	}
	return errors.Join(os.RemoveAll(b.dir), b.deletePadding(ctx))
}

// deletePadding keeps the backups of later histories small enough to finish between two faults.
func (b *backupLoad) deletePadding(ctx context.Context) error {
	const deletesInFlight = 64
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	keys := slices.Collect(maps.Keys(b.bank.Padding()))
	return workload.ForEach(ctx, deletesInFlight, len(keys), func(ctx context.Context, i int) error {
		return cluster.Poll(ctx, "a delete", func() error { return b.client.Delete(ctx, keys[i]) })
	})
}
