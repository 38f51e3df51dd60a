package replica

import (
	"context"
	"fmt"
	"net/http"

	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/topology"
)

// nodeAPIKey is the context key that marks a request to the node's own HTTP API.
type nodeAPIKey struct{}

// isNodeAPI reports whether ctx belongs to a request to the node's own HTTP API. Such a request is authorized to
// read the stored values, including the fields that their JSON form omits.
func isNodeAPI(ctx context.Context) bool { return ctx.Value(nodeAPIKey{}) != nil }

// ServeKeys serves /tables/{table}/keys of the node's HTTP API, which has authenticated the request.
// It returns clusterkit.ErrNotFound, without a response, if this node does not declare the table.
func (s *store) ServeKeys(w http.ResponseWriter, r *http.Request, name string) error {
	if !s.running.Load() {
		writeAPIError(w, errNotStarted)
		return nil
	}
	if err := policy.Authorize(r.Context(), protocol.OpDescribe, protocol.Key{Table: name}); err != nil {
		writeAPIError(w, err)
		return nil
	}
	table := s.tables[name]
	if table == nil || table.format == nil {
		return fmt.Errorf("%w: node %s does not declare the table %.130q: GET /tables lists the tables",
			topology.ErrNotFound, s.nodeID, name)
	}
	w.Header().Set("Cache-Control", "no-store")
	if err := table.serveKeys(w, r.WithContext(context.WithValue(r.Context(), nodeAPIKey{}, true))); err != nil {
		writeAPIError(w, err)
	}
	return nil
}

// serveNodeAPI is like serve, but takes the key from the parameter "key".
func (t *Table[V]) serveNodeAPI(w http.ResponseWriter, r *http.Request) error {
	w.Header().Set("Value-Type", valueType[V]())
	query, err := parseQuery(r)
	if err != nil {
		return err
	}
	key := query.Get("key")
	if query.Has("key") && (key == "" || len(query["key"]) > 1) {
		return fmt.Errorf("%w: the parameter key is empty or repeated: give one key", ErrInvalid)
	}
	query.Del("key")
	return t.serveKeyOrPrefix(w, r, key, query)
}

// valueType tells a client that does not know V how to present its JSON form.
func valueType[V any]() string {
	switch any((*V)(nil)).(type) {
	case *string:
		return "string"
	case *[]byte:
		return "bytes"
	}
	return "json"
}

// writeAPIError is like writeError, but uses the form that all errors of the node's HTTP API have.
func writeAPIError(w http.ResponseWriter, err error) {
	status, document := describeError(err)
	setRetryAfter(w, status)
	_ = writeJSON(w, status, map[string]errorJSON{"error": document}) // Strings always have a JSON form.
}
