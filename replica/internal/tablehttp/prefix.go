package tablehttp

import (
	"fmt"
	"net/http"
	"net/url"

	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// maxDeleteKeys is the highest limit of a request that deletes a prefix in pages.
const maxDeleteKeys = 100_000

// servePrefix serves the empty path.
func (t *Table) servePrefix(w http.ResponseWriter, r *http.Request, query url.Values) error {
	switch {
	case r.Method == http.MethodDelete:
		return t.serveDeletePrefix(w, r, query)
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		return methodNotAllowed(w, "GET, HEAD, DELETE")
	case query.Has("watch"):
		return t.serveWatchPrefix(w, r, query)
	}
	return t.serveList(w, r, query)
}

func (t *Table) serveDeletePrefix(w http.ResponseWriter, r *http.Request, query url.Values) error {
	if err := checkParameters(query, "prefix", "all", "limit", "cursor"); err != nil {
		return err
	}
	if (query.Get("prefix") == "") != query.Has("all") {
		return fmt.Errorf("%w: the request needs either a non-empty prefix, or all=true for every key",
			tableerr.ErrInvalid)
	}
	if preconditionsOf(r) != (preconditions{}) || r.Header.Get("Idempotency-Key") != "" {
		return fmt.Errorf("%w: deleting a prefix is not atomic: remove If-Match, If-None-Match and Idempotency-Key",
			tableerr.ErrInvalid)
	}
	page, err := parsePage(query, 0, maxDeleteKeys)
	if err != nil {
		return err
	}
	deleted, lastKey, err := t.raw.DeleteRange(r.Context(), page)
	if err != nil {
		return err
	}
	result := map[string]any{"deleted": deleted}
	if page.Limit > 0 && deleted == page.Limit {
		result["cursor"] = pageCursor(&page, lastKey)
	}
	return writeJSON(w, http.StatusOK, result)
}
