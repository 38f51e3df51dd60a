// Package tableerr defines the errors of tables, and derives them from responses, contexts and panics.
// Package replica exports and documents the errors that reach applications.
package tableerr

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Error is an error whose text identifies it, so that it can travel between processes.
type Error string

func (e Error) Error() string { return string(e) }

// Is makes ErrTableDropped match ErrUnknownTable, and tells which errors promise an outcome.
func (e Error) Is(target error) bool {
	switch e {
	case ErrAlreadyApplied:
		return target == outcome.ErrApplied
	case ErrTableDropped:
		return target == outcome.ErrNoEffect || target == ErrUnknownTable
	case ErrNotFound, ErrConditionFailed, ErrTooLarge, ErrUnknownTable, ErrUnknownMethod, ErrKeyReused, ErrFenced,
		ErrPanicked, ErrCrossPartition, ErrDiscarded:
		return target == outcome.ErrNoEffect
	default:
		return false
	}
}

// Errors that tables share with other packages.
var (
	ErrUnavailable  = topology.ErrUnavailable
	ErrUnknown      = topology.ErrUnknown
	ErrInvalid      = topology.ErrInvalid
	ErrDenied       = access.ErrDenied
	ErrIncompatible = version.ErrIncompatible
	ErrType         = codec.ErrType
	ErrTypeMismatch = codec.ErrTypeMismatch
)

// Errors of tables. Their texts are part of the protocol. One that promises an outcome also belongs in Error.Is.
const (
	ErrNotFound        = Error("replica: the key does not exist")
	ErrConditionFailed = Error("replica: the condition does not hold")
	ErrTooLarge        = Error("replica: the request is too large")
	ErrUnknownTable    = Error("replica: unknown table")
	ErrTableDropped    = Error("replica: the table was dropped")
	ErrUnknownMethod   = Error("replica: unknown method")
	ErrKeyReused       = Error("replica: the idempotency key belongs to a different request")
	ErrFenced          = Error("replica: another node reconciles the key now")
	ErrPanicked        = Error("replica: the function panicked")
	ErrAlreadyApplied  = Error("replica: the call has already taken effect, and its result was not kept")
	ErrTooFewReplicas  = Error("replica: too few in-sync replicas")
	ErrFull            = Error("replica: the storage is full")
	ErrDamaged         = Error("replica: the stored data is damaged")
	ErrMachineStopped  = Error("replica: the state machine has stopped")
	ErrOverloaded      = Error("replica: the primary is overloaded")
	ErrTooManyBytes    = Error("replica: too many bytes in flight")
	ErrCrossPartition  = Error("replica: the key is outside the transaction's hash tag")
	ErrDiscarded       = Error("replica: an operator has discarded the command")
	ErrNoAnswer        = Error("statemachine: the query has no answer yet")
	ErrTooManyWatches  = Error("replica: too many watches")
)

// Errors that never reach an application.
var (
	// ErrConflict means that a key has changed since it was read.
	ErrConflict = errors.New("conflict with another write")
	// ErrCompacted means that a partition's log no longer has the position of a watch.
	ErrCompacted = errors.New("the position is no longer in the log")
	// ErrSplit means that the number of partitions has changed, so the request must be routed again.
	ErrSplit = errors.New("the partitions have been split")
)

// KeyErrors maps each failed key of a call to its error.
type KeyErrors map[string]error

func (e KeyErrors) Error() string {
	if len(e) == 0 {
		return "replica: no key failed"
	}
	first := slices.Min(slices.Collect(maps.Keys(e)))
	return fmt.Sprintf("replica: %d keys failed, such as %q: %v", len(e), first, e[first])
}

// Unwrap returns the errors of all keys. If one outcome is unknown, that hides the outcomes of the other keys.
func (e KeyErrors) Unwrap() []error {
	errs := slices.Collect(maps.Values(e))
	if all := errors.Join(errs...); errors.Is(all, ErrUnknown) {
		return []error{outcome.Mark(ErrUnknown, all)}
	}
	return errs
}
