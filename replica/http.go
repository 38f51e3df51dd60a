package replica

import (
	"net/http"

	"github.com/skshohagmiah/clusterkit/replica/internal/tablehttp"
)

// ServeHTTP serves the table with values in JSON, for programs in other languages. The path is the key:
//
//	mux.Handle("/carts/", http.StripPrefix("/carts/", carts))
//
// GET returns the value, with its revision as the ETag. PUT and DELETE honor If-Match, If-None-Match and
// Idempotency-Key. "If-Match: *" is [IfExists], and "If-None-Match: *" is [IfAbsent].
// A PUT works like Update: it keeps the key's TTL setting and the fields that V lacks, and it
// refuses to erase data that GET does not show. A field of V that the body omits becomes zero. The empty path lists,
// watches or deletes the keys with a prefix. Status 504 means that the outcome is unknown, and any other error means
// that the request had no effect, except for the code partly_written.
//
// With the parameter many=true, the empty path reads or writes up to 10,000 keys, which the query or the body names.
// Middleware that authorizes by the path must therefore treat the empty one as access to all keys.
//
// testdata/curl.txt shows each request. The parameters and error codes are those of /tables/{table}/keys in
// http/openapi.yaml, except that the key is the path, and that an error is a plain {"code", "message"}. Percent-encode
// the key, including its slashes if http.ServeMux would clean them. For watches, middleware that wraps the
// ResponseWriter must provide Unwrap.
//
// The handler does not authenticate, so any client that reaches it can access every key. Wrap it with
// ClusterKit.Authenticate to require credentials and apply their roles. In a server of ClusterKit.Run or Serve,
// plain HTTP for a name such as shop.example.com gets status 421 unless Security.HTTPNames lists it. That keeps
// a web page from reaching the table by DNS rebinding.
func (t *Table[V]) ServeHTTP(w http.ResponseWriter, r *http.Request) { t.handler.ServeHTTP(w, r) }

// AnyTable is a [*Table] with any type of values.
type AnyTable interface {
	// Name returns the name of the table.
	Name() string

	httpHandler() *tablehttp.Table
}

func (t *Table[V]) httpHandler() *tablehttp.Table { return t.handler }

// TransactionHandler returns a handler that runs transactions on the given tables, for programs in other
// languages. Like [Table.ServeHTTP], it needs ClusterKit.Authenticate to check credentials and roles. A request is
// a POST with the Content-Type application/json, and may have an Idempotency-Key:
//
//	{"tag": "acme",
//	 "conditions": [{"table": "orders", "key": "{acme}/1042", "exists": false}],
//	 "writes": [{"table": "orders", "key": "{acme}/1042", "value": "placed", "ttl": "720h"},
//	            {"table": "carts", "key": "{acme}/bob", "delete": true}]}
//
// If all conditions hold, it applies all writes and responds with their revision. Otherwise it fails with 412. Instead
// of "exists", a condition may have a "revision" as a string, where "0" means absent. A request has at most 4,096
// conditions and writes, and the limits of [Transact] apply.
//
// The error is [ErrInvalid] unless there is at least one table, and all have distinct names and belong to the same
// node or client.
func TransactionHandler(tables ...AnyTable) (http.Handler, error) {
	handlers := make([]*tablehttp.Table, len(tables))
	for i, table := range tables {
		handlers[i] = table.httpHandler()
	}
	return tablehttp.NewTransactionHandler(handlers)
}
