package replica

import "github.com/skshohagmiah/clusterkit/replica/internal/tableerr"

// Error is a string type for errors that keep their identity when a [Method] returns them to another process.
// The text identifies the error, so declare it as a constant with the same text in all programs:
//
//	const ErrEmpty = replica.Error("the queue is empty")
type Error = tableerr.Error

// Errors about the outcome of a call. Test for them with errors.Is. They come together with their cause,
// such as context.DeadlineExceeded, ErrTooFewReplicas or ErrDenied.
//
// An error has one outcome. If it matches ErrUnknown, it matches neither ErrAlreadyApplied nor an error that means
// that the call had no effect, such as ErrTableDropped or clusterkit.ErrStopped. Only its text names such a cause.
var (
	// ErrUnavailable means that the call had no effect, and may succeed later.
	// It is the same value as clusterkit.ErrUnavailable.
	ErrUnavailable = tableerr.ErrUnavailable
	// ErrUnknown means that the write may or may not have taken effect.
	// It is the same value as clusterkit.ErrUnknown.
	ErrUnknown = tableerr.ErrUnknown
	// ErrInvalid means that an argument or option is invalid. It is the same value as clusterkit.ErrInvalid.
	ErrInvalid = tableerr.ErrInvalid
	// ErrDenied means that the client's role does not allow the call, or that a node has rejected the client's
	// credentials. It is the same value as clusterkit.ErrDenied and client.ErrDenied.
	ErrDenied = tableerr.ErrDenied
	// ErrIncompatible means that this program and a node have no protocol version in common, or that a backup or
	// a Cursor has a format that this release cannot read. The message has both versions. A call does not retry it.
	// It is the same value as client.ErrIncompatible.
	ErrIncompatible = tableerr.ErrIncompatible
)

// Errors about values. The call had no effect.
var (
	// ErrType means that a type or a value would not come back equal from storage.
	ErrType = tableerr.ErrType
	// ErrTypeMismatch means that this program cannot read or rewrite a stored value without loss,
	// or that it declares the table with another type or codec than the cluster has recorded.
	ErrTypeMismatch = tableerr.ErrTypeMismatch
)

// Errors that mean that the call had no effect.
const (
	// ErrNotFound means that the key does not exist.
	ErrNotFound = tableerr.ErrNotFound
	// ErrConditionFailed means that the condition of IfAbsent, IfExists or IfRevision does not hold.
	ErrConditionFailed = tableerr.ErrConditionFailed
	// ErrTooLarge means that a key, value or request exceeds a limit. The message names it.
	ErrTooLarge = tableerr.ErrTooLarge
	// ErrUnknownTable means that the cluster does not have the table.
	ErrUnknownTable = tableerr.ErrUnknownTable
	// ErrTableDropped means that an operator has dropped the table. It also matches ErrUnknownTable.
	ErrTableDropped = tableerr.ErrTableDropped
	// ErrUnknownMethod means that the key's primary does not declare the method, or the query of a state machine.
	ErrUnknownMethod = tableerr.ErrUnknownMethod
	// ErrKeyReused means that a different request has used the idempotency key.
	ErrKeyReused = tableerr.ErrKeyReused
	// ErrFenced means that the call used the context of a Reconcile function whose node is no longer the primary.
	ErrFenced = tableerr.ErrFenced
	// ErrPanicked means that the function of an Update, a Method or a transaction has panicked. That includes
	// a panic in a method of its error, as with a nil pointer in an error, and runtime.Goexit in a Method.
	ErrPanicked = tableerr.ErrPanicked
)

// ErrAlreadyApplied means that the call has taken effect, and that its result is not available. Either an earlier
// call with the same idempotency key had a result that was too large to remember (see [WithIdempotencyKey]), or
// this program cannot decode the result of a [Method] or of such an earlier call.
const ErrAlreadyApplied = tableerr.ErrAlreadyApplied

// Causes of ErrUnavailable and ErrUnknown.
const (
	// ErrTooFewReplicas means that the key's partition has fewer in-sync replicas than the cluster setting
	// MinInSyncReplicas. It still serves reads, unless they need an expiry; see Options.WallClockTTL.
	ErrTooFewReplicas = tableerr.ErrTooFewReplicas
	// ErrFull means that a replica has no disk space, or has reached NodeOptions.MemoryBytes.
	// Reads and deletes still work.
	ErrFull = tableerr.ErrFull
	// ErrDamaged means that the call needs stored data of which no reachable replica has an intact copy.
	// The key may exist. Other keys still work. docs/problems.md#no_intact_replica has the next steps.
	ErrDamaged = tableerr.ErrDamaged
	// ErrOverloaded means that the primary has shed the request, because one of its queues was full.
	ErrOverloaded = tableerr.ErrOverloaded
	// ErrTooManyBytes means that the requests and responses of the client, or of all clients together, have
	// reached their limit on a node; see clusterkit.ClientLimits.
	ErrTooManyBytes = tableerr.ErrTooManyBytes
)

// KeyErrors is the error of a call that concerns many keys. It is a map[string]error with the error of each key
// that failed. The other keys have succeeded. Use errors.As to get it.
//
// errors.Is describes the whole call. A write that has changed some keys, or may have, matches ErrUnknown, and no
// error that denies an effect, such as ErrTooLarge. Look at each key's error before you repeat such a write.
// Any other call matches the errors of all its keys.
type KeyErrors = tableerr.KeyErrors
