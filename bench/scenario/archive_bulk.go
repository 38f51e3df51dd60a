package scenario

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// A bulk job overwrites bulkRows again and again, so that neither the disks nor the full backups grow with its length.
const (
	bulkRows      = 50_000
	bulkBatchRows = 1000
	bulkCallers   = 8
	// bulkTable is that of system.Table.
	bulkTable = "bench"
)

// measureBulkWrites runs SetMany at full speed on one cluster, with and without an archiver.
func (o *archiveOptions) measureBulkWrites(ctx context.Context, t *command.Trial) error {
	if err := t.Settle(ctx); err != nil {
		return err
	}
	if err := workload.Preload(ctx, t.Client, bulkRows, o.bulkValueSize, strconv.Itoa); err != nil {
		return err
	}
	var unlisted error
	ratios, err := o.compare(func(withArchive bool) (rate float64, err error) {
		var written int64
		var started time.Time
		load := func(name string) (err error) {
			started = time.Now()
			written, err = o.writeBulk(ctx, t)
			rate = float64(written) / time.Since(started).Seconds()
			t.Logf("%s: %s rows/s", name, report.Number(rate))
			t.AddGain(name, "rows/s", rate)
			return err
		}
		if !withArchive {
			err = load("bulk writes without the archiver")
			return rate, err
		}
		archiver, _, err := whileArchiving(ctx, t, func(*cluster.Archiver) error {
			return load("bulk writes with the archiver")
		})
		if err == nil {
			unlisted = errors.Join(unlisted, checkListed(ctx, archiver, started, written))
			err = os.RemoveAll(archiver.Dir)
		}
		return rate, err
	})
	if err != nil {
		return err
	}
	t.Check("all changes of a bulk write are listed", unlisted)
	metric := report.Metric{Name: "bulk writes with the archiver, over those without"}
	t.Report.Add(t.System.Name, metric.AtLeast(minArchivedWrites), ratios...)
	return nil
}

// writeBulk returns how many rows it has written.
func (o *archiveOptions) writeBulk(ctx context.Context, t *command.Trial) (int64, error) {
	var written atomic.Int64
	config := workload.Config{Workers: bulkCallers, Duration: o.duration, Timeout: time.Minute, Seed: t.Seed}
	err := workload.Run(ctx, config, func(ctx context.Context, op *workload.Op) error {
		values := make(map[string]string, bulkBatchRows)
		for i := op.Sequence * bulkBatchRows; len(values) < bulkBatchRows; i++ {
			values[strconv.Itoa(i%bulkRows)] = workload.Value(bulkRows+i, o.bulkValueSize)
		}
		written.Add(bulkBatchRows)
		return t.Client.(cluster.BatchWriter).SetMany(ctx, values)
	}).Err()
	return written.Load(), err
}

// checkListed returns an error unless "clusterkit table changes" lists that many changes, and succeeds.
func checkListed(ctx context.Context, a *cluster.Archiver, since time.Time, want int64) error {
	var listed lineCounter
	var stderr bytes.Buffer
	changes := cluster.Command(ctx, a.Args[0], "table", "changes", a.Dir, bulkTable,
		"--since", since.Format(time.RFC3339Nano))
	changes.Stdout, changes.Stderr = &listed, &stderr
	if err := changes.Run(); err != nil || int64(listed) != want {
		return errors.Join(fmt.Errorf("%d of %d changes are listed: %s", listed, want, &stderr), err)
	}
	return nil
}

type lineCounter int64

func (c *lineCounter) Write(b []byte) (int, error) {
	*c += lineCounter(bytes.Count(b, []byte("\n")))
	return len(b), nil
}
