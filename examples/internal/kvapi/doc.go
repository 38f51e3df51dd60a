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

// Errors of a Store that a client can act on. The API treats clusterkit.ErrUnknown and
// clusterkit.ErrUnavailable like their namesakes, and reports other errors with status 500.
var (
	// ErrUnknown means that the write may or may not have been applied. A retry is a new
	// write, which is safe only if no other client writes the key.
	ErrUnknown = errors.New("the outcome is unknown, the write may have been applied: " +
		"read the key, or retry if no other client writes it")
	// ErrUnavailable means that too few nodes responded in time. Nothing was changed.
	ErrUnavailable = errors.New("the partition is unavailable: try again")
	// ErrBusy means that the node rejected the request to apply backpressure. Nothing was changed.
	ErrBusy = errors.New("too many requests in flight: try again later")
)

// CodeUnknown is the error code of ErrUnknown in a response.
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
