package tablehttp

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

const (
	// A page of a copy ends after copyPageKeys, or with the first batch after copyPageTime.
	copyPageKeys = 1 << 15
	copyPageTime = time.Second
	// A batch is complete with copyBatchKeys or copyBatchBytes.
	copyBatchKeys  = 1 << 13
	copyBatchBytes = 2 << 20
	// copyBatchesInFlight is how many batches a copy writes while it reads the next one.
	copyBatchesInFlight = 2
)

// ServeCopy serves a request to the node's own HTTP API that copies one page of keys to a table, unless it has them.
// It converts no value, so the node need not declare either table. db must be a result of rawtable.NewRemoteDB.
func ServeCopy(w http.ResponseWriter, r *http.Request, db *rawtable.DB, from, to *topology.Table) error {
	if err := checkCopy(from, to); err != nil {
		return err
	}
	query, err := parseQuery(r)
	if err != nil {
		return err
	}
	if err := checkParameters(query, "from", "prefix", "cursor"); err != nil {
		return err
	}
	keys, err := parsePage(query, copyPageKeys, copyPageKeys)
	if err != nil {
		return err
	}
	release, err := policy.ReserveBytes(r.Context(), (copyBatchesInFlight+1)*copyBatchBytes)
	if err != nil {
		return err
	}
	defer release()
	result, err := copyPage(r.Context(), openRecorded(db, from), openRecorded(db, to), keys)
	if err != nil {
		return tableerr.AfterChanges(result.Copied, err)
	}
	return writeJSON(w, http.StatusOK, result)
}

// checkCopy returns ErrInvalid unless the programs of one table can read the values of the other. A restore has the
// same rule, so a table from an older backup may lack the newer fields.
func checkCopy(from, to *topology.Table) error {
	for _, table := range []*topology.Table{from, to} {
		if table.Options.StateMachine {
			return fmt.Errorf(`%w: %q is a state machine, and has no keys to copy: use "clusterkit restore"`,
				tableerr.ErrInvalid, table.Name)
		}
	}
	if from.Name == to.Name {
		return fmt.Errorf("%w: a table cannot be copied to itself: name two tables", tableerr.ErrInvalid)
	}
	if err := cmp.Or(from.Format.CheckReader(to.Format), from.Format.CheckRenames(to.Format, nil)); err != nil {
		return fmt.Errorf("%w: %q has another codec or type than the program of %q (%w): "+
			"convert the values with a program of your own", tableerr.ErrInvalid, from.Name, to.Name, err)
	}
	return nil
}

// copyPage copies the first keys of a range. After an error, only the number of copied keys is valid.
func copyPage(ctx context.Context, from, to *rawtable.Table, keys protocol.Range) (tableapi.CopyResult, error) {
	var copied atomic.Int64
	read := 0
	writes, ctx := errgroup.WithContext(ctx)
	writes.SetLimit(copyBatchesInFlight)
	cursor, err := readCopyPage(ctx, from, keys, func(batch []protocol.Record) {
		read += len(batch)
		writes.Go(func() error {
			added, err := to.AddMissing(ctx, batch)
			copied.Add(int64(added))
			return err
		})
	})
	err = cmp.Or(writes.Wait(), err) // A failed write also ends the scan.
	count := int(copied.Load())
	return tableapi.CopyResult{Copied: count, Skipped: read - count, Cursor: cursor}, err
}

// readCopyPage passes the records of a page to write in batches. It returns the cursor of the next page, if any.
func readCopyPage(
	ctx context.Context, table *rawtable.Table, keys protocol.Range, write func([]protocol.Record),
) (cursor string, _ error) {
	started, remaining := time.Now(), keys.Limit
	keys.Limit++ // One more record shows whether there is another page.
	var batch []protocol.Record
	size := 0
	for record, err := range table.Scan(ctx, keys) {
		if err != nil {
			return "", err
		}
		if remaining == 0 || len(batch) == copyBatchKeys || size >= copyBatchBytes {
			lastKey := batch[len(batch)-1].Name
			write(batch)
			if remaining == 0 || time.Since(started) >= copyPageTime {
				return pageCursor(&keys, lastKey), nil
			}
			batch, size = make([]protocol.Record, 0, len(batch)), 0
		}
		kept := *record
		kept.Value = bytes.Clone(record.Value) // It would keep the whole response of its partition in memory.
		batch = append(batch, kept)
		size += len(record.Name) + len(record.Value)
		remaining--
	}
	write(batch)
	return "", nil
}
