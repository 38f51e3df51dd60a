package tablehttp

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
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
	release, err := policy.ReserveBytes(r.Context(), maxListBytes)
	if err != nil {
		return err
	}
	defer release()
	records, cursor, err := readCopyPage(r.Context(), openRecorded(db, from), query)
	if err != nil {
		return err
	}
	copied, err := openRecorded(db, to).AddMissing(r.Context(), records)
	if err != nil {
		return tableerr.AfterChanges(copied, err)
	}
	result := tableapi.CopyResult{Copied: copied, Skipped: len(records) - copied, Cursor: cursor}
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

// readCopyPage returns the records that a request selects, and the cursor of the next page if there is one.
func readCopyPage(
	ctx context.Context, table *rawtable.Table, query url.Values,
) (records []protocol.Record, cursor string, _ error) {
	keys, err := parsePage(query, maxListEntries, maxListEntries)
	if err != nil {
		return nil, "", err
	}
	limit := keys.Limit
	keys.Limit++ // One more record shows whether there is another page.
	size := 0
	for record, err := range table.Scan(ctx, keys) {
		if err != nil {
			return nil, "", err
		}
		size += len(record.Name) + len(record.Value)
		if len(records) == limit || size > maxListBytes { // One record is always smaller than that.
			return records, pageCursor(&keys, records[len(records)-1].Name), nil
		}
		kept := *record
		kept.Value = bytes.Clone(record.Value) // It would keep the whole response of its partition in memory.
		records = append(records, kept)
	}
	return records, "", nil
}
