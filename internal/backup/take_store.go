package backup

// This file backs up a store of package store. store/export.go has the side of the nodes.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/storebackup"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

const storeExportPath = "backup/store/export"

// findStore returns what the backup of a store must agree with, or nil if the node does not use package store.
func findStore(ctx context.Context, c *adminclient.Batch) (source *storebackup.Source, err error) {
	err = c.Post(ctx, storeExportPath, storebackup.ExportRequest{}, &source)
	if adminclient.HasCode(err, "not_found") {
		return nil, nil
	}
	return source, err
}

// exportStore calls add for each chunk of a store. It starts a partition again if its export fails.
func (x *exporter) exportStore(ctx context.Context, source *storebackup.Source, add func(Chunk) error) error {
	for partition := range source.Partitions {
		var addErr error
		attempt := -1
		err := x.client.Retry(ctx, func(ctx context.Context) error {
			attempt++
			request := storebackup.ExportRequest{Source: source, Partition: partition}
			return x.exportPartition(ctx, request, func(piece storebackup.Piece) bool {
				piece.Attempt = attempt
				data, _ := json.Marshal(piece) // It has only numbers and bytes.
				addErr = add(Chunk{Store: storebackup.Name, Data: data})
				return addErr == nil
			})
		})
		if err = cmp.Or(addErr, err); err != nil {
			return fmt.Errorf("back up partition-%d of the store: %w", partition, err)
		}
	}
	return nil
}

// exportPartition yields the pieces of one call of Save, until the last one or until yield returns false.
func (x *exporter) exportPartition(
	ctx context.Context, request storebackup.ExportRequest, yield func(storebackup.Piece) bool,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	body, _ := json.Marshal(request) // It has only numbers and strings.
	resp, err := x.client.Send(ctx, http.MethodPost, x.client.Addr.Base.JoinPath(storeExportPath),
		bytes.NewReader(body), http.Header{"Content-Type": {"application/json"}})
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	lines := json.NewDecoder(idleReader{from: resp.Body, onIdle: func() { cancel(adminclient.ErrStreamIdle) }})
	for {
		var line storebackup.ExportLine
		if err := lines.Decode(&line); err != nil {
			return fmt.Errorf("the export has ended early: %w", cmp.Or(context.Cause(ctx), err))
		}
		if line.Error != "" {
			return errors.New(textcheck.Escape(line.Error))
		}
		if !yield(line.Piece) || line.IsLast {
			return nil
		}
	}
}

// idleReader calls onIdle when one read takes adminclient.StreamIdleTimeout.
type idleReader struct {
	from   io.Reader
	onIdle func()
}

func (r idleReader) Read(b []byte) (int, error) {
	defer time.AfterFunc(adminclient.StreamIdleTimeout, r.onIdle).Stop()
	return r.from.Read(b)
}

// parsePiece decodes a chunk of the store.
func parsePiece(chunk Chunk) (piece storebackup.Piece, err error) {
	if err := json.Unmarshal(chunk.Data, &piece); err != nil {
		return piece, fmt.Errorf("a piece of its store is unreadable: %w", err)
	}
	return piece, nil
}
