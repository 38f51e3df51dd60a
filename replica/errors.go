package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/codec"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Error is an error that keeps its identity when a [Method] returns it to another process. Its text
// identifies it, so declare it as a constant with the same text in all programs:
//
//	const ErrEmpty = replica.Error("the queue is empty")
type Error string

func (e Error) Error() string { return string(e) }

// Errors about the outcome of a call. Test for them with errors.Is. They come together with their cause,
// such as context.DeadlineExceeded, ErrTooFewReplicas or ErrDenied.
var (
	// ErrUnavailable means that the call had no effect, and may succeed later.
	// It is the same value as clusterkit.ErrUnavailable.
	ErrUnavailable = topology.ErrUnavailable
	// ErrUnknown means that the write may or may not have taken effect.
	// It is the same value as clusterkit.ErrUnknown.
	ErrUnknown = topology.ErrUnknown
	// ErrInvalid means that an argument or option is invalid. It is the same value as clusterkit.ErrInvalid.
	ErrInvalid = topology.ErrInvalid
	// ErrDenied means that the client's role does not allow the call, or that a node has rejected the client's
	// credentials. It is the same value as clusterkit.ErrDenied and client.ErrDenied.
	ErrDenied = access.ErrDenied
	// ErrIncompatible means that this program and a node have no protocol version in common, or that a backup or
	// a Cursor has a format that this release cannot read. The message has both versions. A call does not retry it.
	// It is the same value as client.ErrIncompatible.
	ErrIncompatible = version.ErrIncompatible
)

// Errors about values. The call had no effect.
var (
	// ErrType means that a type or a value would not come back equal from storage.
	ErrType = codec.ErrType
	// ErrTypeMismatch means that this program cannot read or rewrite a stored value without loss,
	// or that it declares the table with another type or codec than the nodes do.
	ErrTypeMismatch = codec.ErrTypeMismatch
)

// Errors that mean that the call had no effect.
const (
	// ErrNotFound means that the key does not exist.
	ErrNotFound = Error("replica: the key does not exist")
	// ErrConditionFailed means that the condition of IfAbsent or IfRevision does not hold.
	ErrConditionFailed = Error("replica: the condition does not hold")
	// ErrTooLarge means that a key, value or request exceeds a limit. The message names it.
	ErrTooLarge = Error("replica: the request is too large")
	// ErrUnknownTable means that a node does not declare the table.
	ErrUnknownTable = Error("replica: unknown table")
	// ErrUnknownMethod means that the key's primary does not declare the method.
	ErrUnknownMethod = Error("replica: unknown method")
	// ErrKeyReused means that a different request has used the idempotency key.
	ErrKeyReused = Error("replica: the idempotency key belongs to a different request")
	// ErrFenced means that the call used the context of a Reconcile function whose node is no longer the primary.
	ErrFenced = Error("replica: another node reconciles the key now")
	// ErrPanicked means that the function of an Update, a Method or a transaction has panicked. That includes
	// a panic in a method of its error, as with a nil pointer in an error, and runtime.Goexit in a Method.
	ErrPanicked = Error("replica: the function panicked")
)

// ErrAlreadyApplied means that the call has taken effect, and that its result is not available. Either an earlier
// call with the same idempotency key had a result that was too large to remember (see [WithIdempotencyKey]), or
// this program cannot decode the result of a [Method] or of such an earlier call.
const ErrAlreadyApplied = Error("replica: the call has already taken effect, and its result was not kept")

// Causes of ErrUnavailable and ErrUnknown.
const (
	// ErrTooFewReplicas means that the key's partition has fewer in-sync replicas than the cluster setting
	// MinInSyncReplicas. It still serves reads.
	ErrTooFewReplicas = Error("replica: too few in-sync replicas")
	// ErrFull means that a replica has no disk space, or has reached NodeOptions.MemoryBytes.
	// Reads and deletes still work.
	ErrFull = Error("replica: the storage is full")
	// ErrOverloaded means that the primary has shed the request, because one of its queues was full.
	ErrOverloaded = Error("replica: the primary is overloaded")
	// ErrTooManyBytes means that the requests and responses of the client, or of all clients together, have
	// reached their limit on a node; see clusterkit.ClientLimits.
	ErrTooManyBytes = Error("replica: too many bytes in flight")
)

// Errors that never leave the package.
var (
	// errConflict means that a key has changed since it was read.
	errConflict = errors.New("conflict with another write")
	// errCompacted means that a partition's log no longer has the position of a watch.
	errCompacted = errors.New("the position is no longer in the log")
	// errSplit means that the number of partitions has changed, so the request must be routed again.
	errSplit = errors.New("the partitions have been split")
)

// statusErrors maps the statuses of the protocol to errors. A status without an entry has only a message.
var statusErrors = map[protocol.Status]error{
	protocol.StatusOverloaded:             ErrOverloaded,
	protocol.StatusTooFewReplicas:         ErrTooFewReplicas,
	protocol.StatusFull:                   ErrFull,
	protocol.StatusConflict:               errConflict,
	protocol.StatusConditionFailed:        ErrConditionFailed,
	protocol.StatusCompacted:              errCompacted,
	protocol.StatusInvalid:                ErrInvalid,
	protocol.StatusTooLarge:               ErrTooLarge,
	protocol.StatusUnknownTable:           ErrUnknownTable,
	protocol.StatusUnknownMethod:          ErrUnknownMethod,
	protocol.StatusDuplicateWithoutResult: ErrAlreadyApplied,
	protocol.StatusKeyReused:              ErrKeyReused,
	protocol.StatusFenced:                 ErrFenced,
	protocol.StatusDenied:                 ErrDenied,
	protocol.StatusTooManyWatches:         ErrTooManyWatches,
	protocol.StatusTooManyBytes:           ErrTooManyBytes,
}

// responseError returns the error that a response reports. It is nil if the call has taken effect,
// now or earlier.
func responseError(response *protocol.Response) error {
	switch response.Status {
	case protocol.StatusOK, protocol.StatusDuplicate:
		return nil
	case protocol.StatusMethodFailed:
		return &methodError{message: response.Message, identity: string(response.Result)}
	}
	return statusError(response.Status, response.Message)
}

func statusError(status protocol.Status, message string) error {
	sentinel := statusErrors[status]
	switch {
	case sentinel == nil:
		return errors.New(message)
	case message == "":
		return sentinel
	}
	return fmt.Errorf("%w: %s", sentinel, message)
}

// outcomeError returns the error of a call that has given up.
func outcomeError(mayHaveApplied bool, cause error) error {
	if mayHaveApplied {
		return fmt.Errorf("%w: %w", ErrUnknown, cause)
	}
	return fmt.Errorf("%w: %w", ErrUnavailable, cause)
}

// causeOf is context.Cause for the error of a call. It keeps only the text of a cause that would claim an
// outcome, because an errgroup cancels its context with the error of another call.
func causeOf(ctx context.Context) error {
	cause := context.Cause(ctx)
	if cause == nil || cause == ctx.Err() {
		return cause
	}
	if fault := guard.Run(func() { cause = withoutOutcome(ctx, cause) }); fault != nil {
		return ctx.Err()
	}
	return cause
}

// withoutOutcome implements causeOf for a cause that the application may have set.
func withoutOutcome(ctx context.Context, cause error) error {
	if guard.FaultOf(guard.Result(nil, cause)) != nil {
		return ctx.Err()
	}
	_, isConstant := errors.AsType[Error](cause)
	isOutcome := func(outcome error) bool { return errors.Is(cause, outcome) }
	outcomes := []error{ErrUnavailable, ErrUnknown, ErrInvalid, ErrDenied, ErrType, ErrTypeMismatch}
	if cause == ErrFenced || (!isConstant && !slices.ContainsFunc(outcomes, isOutcome)) {
		return cause
	}
	return fmt.Errorf("%w: %s", ctx.Err(), cause.Error())
}

// methodError is an error that a method has returned, possibly in another process.
type methodError struct {
	message string
	// identity is the text of the error that this one matches, or "".
	identity string
}

func (e *methodError) Error() string { return e.message }

// Unwrap returns the Error or the sentinel that the method's error has wrapped.
func (e *methodError) Unwrap() error {
	switch e.identity {
	case "":
		return nil
	case ErrType.Error():
		return ErrType
	case ErrTypeMismatch.Error():
		return ErrTypeMismatch
	case ErrInvalid.Error():
		return ErrInvalid
	}
	return Error(e.identity)
}

// errorIdentity returns the value of methodError.identity for a method's error.
func errorIdentity(err error) string {
	if constant, ok := errors.AsType[Error](err); ok {
		return string(constant)
	}
	for _, sentinel := range []error{ErrType, ErrTypeMismatch, ErrInvalid} {
		if errors.Is(err, sentinel) {
			return sentinel.Error()
		}
	}
	return ""
}

// newMethodError converts a method's error to the form in which it travels. It calls the methods of err, so
// an error of the application needs a guard.
func newMethodError(err error) *methodError {
	message, identity := err.Error(), errorIdentity(err)
	if len(identity) > maxErrorBytes {
		identity = "" // A part of it would name another error.
	}
	return &methodError{message: message[:min(len(message), maxErrorBytes)], identity: identity}
}

// faultAsPanicked converts a fault that package guard reports to ErrPanicked. It returns other errors unchanged.
func faultAsPanicked(err error) error {
	if fault := guard.FaultOf(err); fault != nil {
		return fmt.Errorf("%w: %s", ErrPanicked, fault.Text)
	}
	return err
}
