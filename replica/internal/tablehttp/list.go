package tablehttp

import (
	"context"
	"net/http"
	"net/url"

	"github.com/skshohagmiah/clusterkit/internal/codec"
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
//
// A scan reads ahead in every partition, up to its limit. If maxListBytes ends the page long before that, most of what
// it has read is wasted. The limit of a scan is therefore the number of entries that are expected to fit, and another
// scan continues the page if more do.
func (t *Table) appendPage(ctx context.Context, b []byte, keys protocol.Range) ([]byte, error) {
	b = append(b, `{"entries":[`...)
	limit, count, lastKey := keys.Limit, 0, ""
	entryBytes := 1
	if !keys.KeysOnly {
		entryBytes = max(int(t.listedEntryBytes.Load()), 1)
		defer func() {
			if count > 0 {
				t.listedEntryBytes.Store(int64(len(b) / count))
			}
		}()
	}
	for {
		// The last entry may exceed maxListBytes, and one more record shows whether there is another page.
		keys.Limit = min(limit-count, max(maxListBytes-len(b), 0)/entryBytes+1) + 1
		end := count + keys.Limit
		for record, err := range t.raw.Scan(ctx, keys) {
			if err != nil {
				return b, err
			}
			if count == limit || len(b) >= maxListBytes {
				return append(codec.AppendString(append(b, `],"cursor":`...), pageCursor(&keys, lastKey)), '}'), nil
			}
			if count > 0 {
				b = append(b, ',')
			}
			b, _ = t.appendEntry(ctx, b, record, !keys.KeysOnly) // One bad value must not end the listing.
			count++
			lastKey = record.Name
		}
		if count < end || (keys.Reverse && lastKey == "") { // No key precedes the empty one.
			return append(b, "]}"...), nil
		}
		// The estimate at least halves, so that a page needs few scans however its entries shrink.
		keys.Start, entryBytes = keys.StartAfter(lastKey), max(min(entryBytes/2, len(b)/count), 1)
	}
}
