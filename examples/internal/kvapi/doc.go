// Package kvapi implements the JSON HTTP API that the example stores share.
// Each request reads or writes one key.
//
//	POST /kv/set     {"key":"user:1","value":"Ada"}
//	GET  /kv/get?key=user:1
//	POST /kv/delete  {"key":"user:1"}
//	GET  /kv/stats
//
// Each store defines its own consistency and durability guarantees.
package kvapi

import (
	"context"
	"errors"
)

// ErrBusy means that the node rejected the request to apply backpressure. Nothing was changed. The API reports it,
// clusterkit.ErrUnknown and clusterkit.ErrUnavailable with status 503, and unexpected errors with status 500.
var ErrBusy = errors.New("too many requests in flight: try again later")

// CodeUnknown is the error code of clusterkit.ErrUnknown in a response.
const CodeUnknown = "outcome_unknown"

// WriteResponse is the response to a successful set or delete.
type WriteResponse struct {
	Status    string `json:"status"`
	Role      string `json:"role"` // role of the node that accepted the write
	Node      string `json:"node"`
	Partition string `json:"partition"`
}

// Store is the backend of the API. Its methods must be safe for concurrent use. They block until
// the operation meets the store's guarantees or ctx is done.
type Store interface {
	Set(ctx context.Context, key string, value []byte) (WriteResponse, error)
	// Get returns false if the key does not exist. A size-limited read may return ErrLargeValue.
	Get(ctx context.Context, key string) ([]byte, bool, error)
	Delete(ctx context.Context, key string) (WriteResponse, error)
	// Stats returns the value that GET /kv/stats encodes as JSON.
	Stats() (any, error)
}
