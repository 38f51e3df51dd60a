package topology

import (
	"errors"

	"github.com/skshohagmiah/clusterkit/internal/version"
)

// These errors classify failed operations. Every layer returns them, from the state machine to the HTTP API and its
// clients. Test for them with [errors.Is].
var (
	// ErrInvalid means that the request is invalid. It had no effect, and a retry will not help.
	ErrInvalid = errors.New("clusterkit: invalid operation")
	// ErrNotFound means that the request refers to something that does not exist. It also matches ErrInvalid.
	ErrNotFound error = &notFoundError{}
	// ErrIncompatibleVersion means that this release of ClusterKit does not support the version of a cluster or of its
	// data. The message has both versions and the way forward. It also matches ErrInvalid.
	ErrIncompatibleVersion error = &incompatibleVersionError{}
	// ErrConflict means that the cluster was not in the state that the request expected. The request had no effect.
	// Read the current state before retrying.
	ErrConflict = errors.New("clusterkit: the state has changed")
	// ErrNotPrimary means that the node is not, or is no longer, the partition's primary.
	ErrNotPrimary = errors.New("clusterkit: this node is not the partition's primary")
	// ErrUnavailable means that no node that can handle the request was reachable. The request had no effect.
	// Retry after a short delay.
	ErrUnavailable = errors.New("clusterkit: unavailable, and nothing was done")
	// ErrUnknown means that the request may or may not have taken effect. Retry it if it is idempotent, as all
	// cluster operations are.
	ErrUnknown = errors.New("clusterkit: the outcome of the operation is unknown")
)

// notFoundError is the type of ErrNotFound. It wraps ErrInvalid and the error of all version
// checks, without repeating their messages.
type notFoundError struct{}

func (*notFoundError) Error() string { return "clusterkit: not found" }
func (*notFoundError) Unwrap() error { return ErrInvalid }

// incompatibleVersionError is the type of ErrIncompatibleVersion. It wraps ErrInvalid and the error of all version
// checks, without repeating their messages.
type incompatibleVersionError struct{}

func (*incompatibleVersionError) Error() string { return "clusterkit: incompatible version" }
func (*incompatibleVersionError) Unwrap() []error {
	return []error{ErrInvalid, version.ErrIncompatible}
}

// NotPrimaryError reports that a request reached a node that is not the partition's primary. The request had no
// effect, so the caller can forward or retry it. It matches [ErrNotPrimary].
type NotPrimaryError struct {
	// PartitionID identifies the partition.
	PartitionID string
	// Primary is the node to which the request should be sent, or nil if the partition has no primary. It is never
	// the node that returned the error. During a transfer of the primary role it is the next primary, where Write
	// and Read block until the transfer completes.
	Primary *Node
	// Version is the topology version on which the error is based. A node that receives the forwarded request should
	// first call WaitVersion with it. Otherwise two nodes could forward the request to each other in a loop.
	Version uint64
}

// Error returns a message that names the primary, if there is one.
func (e *NotPrimaryError) Error() string {
	if e.Primary == nil {
		return "clusterkit: " + e.PartitionID + " has no primary at the moment: try again"
	}
	return "clusterkit: " + e.PartitionID + " is owned by " + e.Primary.ID + ": send the request there"
}

// Unwrap returns [ErrNotPrimary].
func (e *NotPrimaryError) Unwrap() error { return ErrNotPrimary }
