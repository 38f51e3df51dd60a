package client

import (
	"errors"

	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Errors of a Client. Test for them with errors.Is.
var (
	// ErrUnavailable means that a request has not run. The message includes the
	// last failure. It is the same value as clusterkit.ErrUnavailable.
	ErrUnavailable = topology.ErrUnavailable
	// ErrUnknown means that a request may or may not have run. It is the same value as
	// clusterkit.ErrUnknown.
	ErrUnknown = topology.ErrUnknown
	// ErrClosed means that Close was called.
	ErrClosed = errors.New("client: closed")
	// ErrNoRoutes means that the client could not fetch the topology from any node.
	ErrNoRoutes = errors.New("client: cannot fetch the topology from any node")
	// ErrIncompatible means that this release of the client does not support the cluster's key hash, its topology
	// format or its stream protocol. The message says what to upgrade. For the first two, the error is returned
	// together with ErrNoRoutes.
	ErrIncompatible = version.ErrIncompatible
)

// permanentError is a failure to fetch the topology or to connect that a retry cannot fix.
type permanentError struct{ err error }

func (e *permanentError) Error() string { return e.err.Error() }
func (e *permanentError) Unwrap() error { return e.err }

// isPermanent reports whether err is or wraps a permanentError.
func isPermanent(err error) bool {
	_, ok := errors.AsType[*permanentError](err)
	return ok
}
