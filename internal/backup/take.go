package backup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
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
	// bodies has the last two responses, the newer one first. Their pages point into them.
	bodies [2]bytes.Buffer
}

// exportTimeout limits one attempt to get a page.
const exportTimeout = 15 * time.Second

// exportPage is the response of POST /backup/export.
type exportPage struct {
	Chunk
	Next          string `json:"next"` // empty in the last page
	Version       uint64 `json:"version"`
	Revision      uint64 `json:"revision"`
	OmitsOwnStore bool   `json:"omits_own_store"`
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

// export returns the page at a cursor. Its data is valid until the next call but one.
func (x *exporter) export(ctx context.Context, cursor string) (page exportPage, err error) {
	x.bodies[0], x.bodies[1] = x.bodies[1], x.bodies[0]
	request, _ := json.Marshal(map[string]string{"from": cursor}) // A string always has a JSON form.
	err = x.client.Retry(ctx, func(ctx context.Context) (err error) {
		page, err = x.fetchPage(ctx, request, &x.bodies[0])
		return err
	})
	// A node waits for a partition for longer than the command waits for the node, so no response gives that cause.
	if _, isUnreachable := errors.AsType[*adminclient.UnreachableError](err); isUnreachable && ctx.Err() == nil {
		err = fmt.Errorf("no node has completed the export: "+
			`check "clusterkit status" for an offline partition or a lost quorum; the last attempt: %w`, err)
	}
	return page, err
}

// fetchPage makes one attempt of export.
func (x *exporter) fetchPage(ctx context.Context, request []byte, body *bytes.Buffer) (page exportPage, _ error) {
	ctx, cancel := context.WithTimeout(ctx, max(exportTimeout, x.client.HeaderTimeout))
	defer cancel()
	u := x.client.Addr.Base.JoinPath("backup/export")
	resp, err := x.client.Send(ctx, http.MethodPost, u, bytes.NewReader(request),
		http.Header{"Content-Type": {"application/json"}})
	if err != nil {
		return page, err
	}
	body.Reset()
	_, err = body.ReadFrom(io.LimitReader(resp.Body, adminclient.MaxResponseBytes))
	_ = resp.Body.Close() // It was only read.
	if err != nil {
		return page, fmt.Errorf("read response from %s: %w", u.Host, err)
	}
	// The data goes into the file unread. It is the only object in a page, so no other member can follow it here.
	envelope, data, ok := tablebackup.CutData(body.Bytes())
	if ok && resp.ContentLength == int64(body.Len()) && json.Unmarshal(envelope, &page) == nil {
		page.Data = data
		return page, nil
	}
	resp.Body = io.NopCloser(body)
	err = adminclient.DecodeResponse(resp, &page)
	return page, err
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

// exportTables calls add for a page and all that follow it, each while it fetches the next. It returns the last chunk.
func (x *exporter) exportTables(ctx context.Context, page exportPage, add func(Chunk) error) (last Chunk, err error) {
	var fetching sync.WaitGroup
	defer fetching.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for {
		current := page
		var fetchErr error
		if current.Next != "" {
			fetching.Go(func() { page, fetchErr = x.export(ctx, current.Next) })
		}
		if len(current.Data) > 0 { // A node without tables returns one empty page.
			if err := add(current.Chunk); err != nil {
				return last, err
			}
		}
		if fetching.Wait(); fetchErr != nil || current.Next == "" {
			return current.Chunk, fetchErr
		}
	}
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
