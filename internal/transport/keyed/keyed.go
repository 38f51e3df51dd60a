// Package keyed has what a client's transport and a node's routes must agree on: how a node proves that a request has
// not run.
//
// Status 503 is no such proof. A handler may charge a card, call another route, and relay the 503 of that call. The
// client therefore gives each attempt an ID, and a node repeats that ID when it refuses the attempt. The node hides
// the ID from the application, so a handler cannot pass it on to a nested call.
package keyed

import (
	"context"
	"maps"
	"net/http"
	"sync/atomic"
)

const (
	// Service is the entry of Options.Services that Run publishes, and that a client uses by default.
	Service = "http"
	// AttemptHeader has the ID of an attempt in a request.
	AttemptHeader = "Clusterkit-Attempt"
	// RefusedHeader has that ID in a response, if the node has refused the attempt before its handler.
	RefusedHeader = "Clusterkit-Refused"
)

// AttemptKey is the context key of an *atomic.Value, which holds the ID of an attempt until a route takes it.
type AttemptKey struct{}

// HideAttempt returns a request that has the ID of the attempt in its context, and not in its header.
func HideAttempt(r *http.Request) *http.Request {
	id := r.Header.Get(AttemptHeader)
	if id == "" {
		return r
	}
	var hidden atomic.Value
	hidden.Store(id)
	r = r.WithContext(context.WithValue(r.Context(), AttemptKey{}, &hidden))
	r.Header = maps.Clone(r.Header)
	delete(r.Header, AttemptHeader)
	return r
}

// MarkRefused tells the client that its attempt has not run. It does nothing if id is "".
func MarkRefused(w http.ResponseWriter, id string) {
	if id != "" {
		w.Header().Set(RefusedHeader, id)
	}
}

// IsEventSource reports whether a request looks like that of a browser's EventSource. A client that posts, or that
// accepts other types too, as one of MCP does, reads the status, and would take 200 for a success.
func IsEventSource(r *http.Request) bool {
	accept := r.Header["Accept"]
	return r.Method == http.MethodGet && len(accept) == 1 && accept[0] == "text/event-stream"
}
