package tablehttp

import (
	"context"
	"net/http"
	"net/url"

	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

const (
	defaultListEntries = 100
	maxListEntries     = 10_000
	// maxListBytes is the size at which a page ends early.
	maxListBytes = 4 << 20
)

func (t *Table) serveList(w http.ResponseWriter, r *http.Request, query url.Values) error {
	if err := checkParameters(query, "prefix", "after", "reverse", "limit", "cursor", "keys_only"); err != nil {
		return err
	}
	keys, err := parsePage(query, defaultListEntries, maxListEntries)
	if err != nil {
		return err
	}
	keys.KeysOnly = query.Has("keys_only")
	page := pageBuffers.take()
	defer pageBuffers.release(page)
	if *page, err = t.appendPage(r.Context(), *page, keys); err != nil {
		return err
	}
	// The request has reserved maxListBytes, and the last entry may exceed that.
	release, err := policy.ReserveBytes(r.Context(), int64(max(len(*page)-maxListBytes, 0)))
	if err != nil {
		return err
	}
	defer release()
	writeBody(w, http.StatusOK, *page)
	return nil
}

// appendPage appends the first page of a range to an empty buffer.
func (t *Table) appendPage(ctx context.Context, b []byte, keys protocol.Range) ([]byte, error) {
	limit := keys.Limit
	keys.Limit++ // One more record shows whether there is another page.
	b = append(b, `{"entries":[`...)
	count, lastKey := 0, ""
	for record, err := range t.raw.Scan(ctx, keys) {
		if err != nil {
			return b, err
		}
		if count == limit || len(b) >= maxListBytes {
			return append(appendString(append(b, `],"cursor":`...), pageCursor(&keys, lastKey)), '}'), nil
		}
		if count > 0 {
			b = append(b, ',')
		}
		b = t.appendEntry(ctx, b, record, !keys.KeysOnly)
		count++
		lastKey = record.Name
	}
	return append(b, "]}"...), nil
}
