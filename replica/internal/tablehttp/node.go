package tablehttp

import (
	"context"
	"fmt"
	"net/http"

	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// nodeAPIKey is the context key that marks a request to the node's own HTTP API.
type nodeAPIKey struct{}

// isNodeAPI reports whether ctx belongs to a request to the node's own HTTP API. Such a request is authorized to
// read the stored values, including the fields that their JSON form omits.
func isNodeAPI(ctx context.Context) bool { return ctx.Value(nodeAPIKey{}) != nil }

// ServeNodeAPI serves an authorized request to the node's own HTTP API. The parameter "key" names the key.
func (t *Table) ServeNodeAPI(w http.ResponseWriter, r *http.Request) {
	if err := t.serveNodeAPI(w, t.beginNodeAPI(w, r)); err != nil {
		WriteAPIError(w, err)
	}
}

// beginNodeAPI sets the headers of a response of the node's own HTTP API, and returns the marked request.
func (t *Table) beginNodeAPI(w http.ResponseWriter, r *http.Request) *http.Request {
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Value-Type", t.valueType)
	return r.WithContext(context.WithValue(r.Context(), nodeAPIKey{}, true))
}

func (t *Table) serveNodeAPI(w http.ResponseWriter, r *http.Request) error {
	query, err := parseQuery(r)
	if err != nil {
		return err
	}
	key := query.Get("key")
	if query.Has("key") && (key == "" || len(query["key"]) > 1) {
		return fmt.Errorf("%w: the parameter key is empty or repeated: give one key", tableerr.ErrInvalid)
	}
	query.Del("key")
	return t.serveKeyOrPrefix(w, r, key, query)
}
