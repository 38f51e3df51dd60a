package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/storebackup"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// TakeOptions configure Take.
type TakeOptions struct {
	// Now is the clock for Header.Created. It is required.
	Now      func() time.Time
	Progress Progress
}

// Take writes a backup to out, and returns its header. With ErrIncomplete, the file is intact. After any other error,
// it has no trailer, so it cannot be restored.
func Take(ctx context.Context, client *adminclient.Batch, out io.Writer, options TakeOptions) (Header, error) {
	x := exporter{client: client, out: out, now: options.Now, progress: options.Progress}
	return x.writeBackup(ctx)
}

// exporter writes one file.
type exporter struct {
	client   *adminclient.Batch
	out      io.Writer
	now      func() time.Time
	progress Progress
}

// writeBackup writes a full backup. A node that is cut off still serves its old metadata, but refuses an export.
// So it exports the first page first, and then accepts only nodes whose topology is at least as new as that page.
func (x *exporter) writeBackup(ctx context.Context) (header Header, err error) {
	header.Created = x.now().UTC()
	if header.ClusterID, err = x.client.PinCluster(ctx); err != nil {
		return header, err
	}
	first, err := x.export(ctx, "")
	if err != nil {
		return header, err
	}
	x.client.MinVersion = first.Version
	header.Revision, header.OmitsOwnStore = first.Revision, first.OmitsOwnStore
	if err := readMetadata(ctx, x.client, &header); err != nil {
		return header, err
	}
	var store *storebackup.Source
	if first.OmitsOwnStore {
		if store, err = findStore(ctx, x.client); err != nil {
			return header, err
		}
	}
	if store != nil {
		header.Store, header.OmitsOwnStore = &store.Layout, false
	}
	return header, x.writeFile(ctx, header, first, store)
}

// writePartitions writes the tables and state machines of some partitions, in the form of a backup.
func (x *exporter) writePartitions(ctx context.Context, selection tablebackup.Selection) error {
	header := Header{ClusterID: x.client.ClusterID, Created: x.now().UTC(), OnlyPartitions: selection.Partitions}
	first, err := x.export(ctx, selection.Cursor())
	if err != nil {
		return err
	}
	return x.writeFile(ctx, header, first, nil)
}

// writeFile writes the backup file: the header, the first page of the export, all pages that follow it, and the
// store, unless that is nil.
func (x *exporter) writeFile(ctx context.Context, header Header, page exportPage, store *storebackup.Source) error {
	file, err := NewWriter(x.out, header)
	if err != nil {
		return err
	}
	var exported int64
	add := func(chunk Chunk) error {
		exported += int64(len(chunk.Data))
		x.progress.report(Exporting, exported, 0)
		return file.Add(chunk)
	}
	last, err := x.exportTables(ctx, page, add)
	if err != nil {
		return err
	}
	if store != nil {
		if err := x.exportStore(ctx, store, add); err != nil {
			return err
		}
	}
	return cmp.Or(file.Finish(), checkLastChunk(last))
}

// ErrIncomplete means that an intact backup lacks some snapshots of state machines.
var ErrIncomplete = errors.New("the backup is incomplete")

// checkLastChunk returns ErrIncomplete if the catalog at the end of an export has gaps.
func checkLastChunk(chunk Chunk) error {
	// The command also saves chunks that only another build can parse.
	var last struct {
		Catalog struct {
			Gaps []tablebackup.Gap `json:"gaps"`
		} `json:"catalog"`
	}
	if json.Unmarshal(chunk.Data, &last) == nil && len(last.Catalog.Gaps) > 0 {
		return fmt.Errorf("%w: %v; it has everything else: repair the cause, and back up again",
			ErrIncomplete, last.Catalog.Gaps)
	}
	return nil
}
