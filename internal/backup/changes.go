package backup

import (
	"context"

	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
)

// RowChanges is archive.Index.RowChanges with the reader of the archive's backup files.
func RowChanges(
	ctx context.Context, index *archive.Index, tables []string, period archive.Period,
	visit func(archive.RowChange) error,
) (gaps []archive.Gap, _ error) {
	ignoreHeader, ignoreStore := func(Header) error { return nil }, func(Chunk) error { return nil }
	return index.RowChanges(ctx, tables, period, sourceReader(ctx, index, ignoreHeader, ignoreStore), visit)
}
