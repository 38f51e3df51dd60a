package tables

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/lab/cluster"
	"github.com/skshohagmiah/clusterkit/lab/fault"
)

// Drop deletes the same keys in two clusters, one after the other.
var Drop = define("drop", "compare dropping a table with DeletePrefix",
	options{keys: 1_000_000, valueSize: 100}, measureDeletePrefixAndDrop)

// droppableTable is the client of a table system.
type droppableTable interface {
	cluster.PrefixDeleter
	// Undeclare makes the nodes omit the table from their next start on, and returns its name.
	Undeclare(nodes []*cluster.Node) string
}

func measureDeletePrefixAndDrop(ctx context.Context, t *trial) error {
	table, err := feature[droppableTable](t)
	if err != nil {
		return err
	}
	if err := errors.Join(t.prepareCLI(ctx), t.fill(ctx)); err != nil {
		return err
	}
	start := time.Now()
	deleted, err := table.DeletePrefix(ctx, "")
	deletion := time.Since(start)
	if err != nil {
		return err
	}
	if deleted != t.keys {
		return fmt.Errorf("DeletePrefix has deleted %d keys, want %d", deleted, t.keys)
	}
	t.AddDuration("DeletePrefix", deletion)
	t.Close()
	return t.withTrial(ctx, t.Env, t.System, func(ctx context.Context, second *trial) error {
		if err := second.fill(ctx); err != nil {
			return err
		}
		return measureDrop(ctx, second, table.Undeclare(second.Nodes()), deletion)
	})
}

func measureDrop(ctx context.Context, t *trial, name string, deletion time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	t.Logf("restarting all nodes without the table")
	startNodes, err := t.Inject(ctx, fault.Kill, t.Nodes()...)
	if err != nil {
		return err
	}
	if err := errors.Join(startNodes(ctx), t.Settle(ctx)); err != nil {
		return err
	}
	before := dataFileBytes(t.Nodes())
	if before < float64(t.keys*t.valueSize) {
		return errors.New("most keys are not in data files: use more -keys, and a durable system")
	}
	start := time.Now()
	if err := t.Nodes()[0].RunCLI(ctx, nil, "table", "drop", name, "--yes"); err != nil {
		return err
	}
	dropped := time.Since(start)
	t.AddDuration("drop command", dropped)
	t.AddLimited("drop command against DeletePrefix", "×", 0.1, dropped.Seconds()/deletion.Seconds())
	err = cluster.Poll(ctx, "free disk space", func() error {
		if left := dataFileBytes(t.Nodes()); left > before/10 {
			return fmt.Errorf("%.0f of %.0f bytes remain", left, before)
		}
		return nil
	})
	if err != nil {
		return err
	}
	freed := time.Since(start)
	t.AddDuration("drop until the disk is freed", freed)
	t.AddCost("freeing the disk against DeletePrefix", "×", freed.Seconds()/deletion.Seconds())
	t.AddCost("data files before the drop, all replicas", "MB", before/1e6)
	return nil
}

// dataFileBytes returns the size of pebble's data files. A file and its links in checkpoints count once.
// It ignores errors, because a running node removes files during the walk.
func dataFileBytes(nodes []*cluster.Node) (total float64) {
	for _, n := range nodes {
		seen := make(map[string]bool)
		_ = filepath.Walk(n.DataPath(), func(path string, info fs.FileInfo, err error) error {
			isData := filepath.Ext(path) == ".sst" || filepath.Ext(path) == ".blob"
			if err == nil && isData && !seen[info.Name()] {
				seen[info.Name()] = true
				total += float64(info.Size())
			}
			return nil
		})
	}
	return total
}
