package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/skshohagmiah/clusterkit/internal/storebackup"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// Contents describes an intact backup file.
type Contents struct {
	Header Header
	// Checksum is the SHA-256 in the file's trailer, in hexadecimal.
	Checksum string
	Tables   *tablebackup.Summary
	Store    storebackup.Summary
	// bytes is the size of all chunks.
	bytes int64
}

// Verify reads a whole file. It checks the checksum, decodes every entry of the tables, and checks that the state
// machines have all their snapshots, and the store all its partitions.
func Verify(ctx context.Context, file io.Reader, progress Progress) (*Contents, error) {
	c := &Contents{Tables: tablebackup.NewSummary()}
	var parser tablebackup.Parser
	var err, chunkErr error
	c.Header, c.Checksum, err = Read(file, func(chunk Chunk) error {
		progress.report(Verifying, c.bytes, 0)
		chunkErr = cmp.Or(chunkErr, c.add(chunk, &parser)) // A wrong checksum would explain that error better.
		return ctx.Err()
	})
	if err == nil && c.Header.OnlyPartitions != nil {
		return c, errors.New("the file has only some partitions, and belongs to an archive: give its directory")
	}
	chunkErr = cmp.Or(chunkErr, c.Tables.CheckComplete(), c.Store.CheckComplete(c.Header.Store))
	if err == nil && chunkErr != nil {
		err = fmt.Errorf("%w: %w", ErrUnsupported, chunkErr)
	}
	return c, err
}

func (c *Contents) add(chunk Chunk, parser *tablebackup.Parser) error {
	c.bytes += int64(len(chunk.Data))
	if chunk.Store == storebackup.Name {
		piece, err := parsePiece(chunk)
		if err != nil {
			return err
		}
		return c.Store.Add(piece)
	}
	if chunk.Store != topology.TableStore {
		return fmt.Errorf("it has data of the unknown store %q", chunk.Store)
	}
	tables, err := parser.Parse(chunk.Data)
	if err != nil {
		return err
	}
	return c.Tables.Add(tables)
}

// DescribeRestoring warns of a backup that was made during an unfinished restore. It returns "" for any other.
func (c *Contents) DescribeRestoring() string {
	if len(c.Tables.Restoring) == 0 {
		return ""
	}
	return fmt.Sprintf("The cluster had an unfinished restore of the tables %q. The backup has them as they were "+
		"before that restore.", c.Tables.Restoring)
}
