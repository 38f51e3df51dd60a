package tablehttp

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// nodeAPIKey is the context key that marks a request to the node's own HTTP API.
type nodeAPIKey struct{}

// isNodeAPI reports whether ctx belongs to a request to the node's own HTTP API. Such a request is authorized to
// read the stored values, including the fields that their JSON form omits.
func isNodeAPI(ctx context.Context) bool { return ctx.Value(nodeAPIKey{}) != nil }

// ServeNodeAPI serves an authorized request to the node's own HTTP API. The parameter "key" names a key.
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
	if slices.Contains(query["key"], "") {
		return errEmptyKey
	}
	if isForMany(r.Method, query) {
		return t.serveMany(w, r, query)
	}
	if len(query["key"]) > 1 {
		return fmt.Errorf("%w: the parameter key is repeated: give one key", tableerr.ErrInvalid)
	}
	key := query.Get("key")
	query.Del("key")
	return t.serveKeyOrPrefix(w, r, key, query)
}

// isForMany reports whether a request to the node's own HTTP API is a call for many keys.
func isForMany(method string, query url.Values) bool {
	switch method {
	case http.MethodGet, http.MethodHead:
		return query.Has("many") || len(query["key"]) > 1
	case http.MethodPut:
		return query.Has("many") || !query.Has("key")
	}
	return method == http.MethodPost
}
