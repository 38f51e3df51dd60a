package tableerr

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// statusErrors maps the statuses of the protocol to errors. A status without an entry has only a message.
var statusErrors = map[protocol.Status]error{
	protocol.StatusOverloaded:             ErrOverloaded,
	protocol.StatusTooFewReplicas:         ErrTooFewReplicas,
	protocol.StatusFull:                   ErrFull,
	protocol.StatusDamaged:                ErrDamaged,
	protocol.StatusMachineStopped:         ErrMachineStopped,
	protocol.StatusConflict:               ErrConflict,
	protocol.StatusConditionFailed:        ErrConditionFailed,
	protocol.StatusCompacted:              ErrCompacted,
	protocol.StatusInvalid:                ErrInvalid,
	protocol.StatusTooLarge:               ErrTooLarge,
	protocol.StatusUnknownTable:           ErrUnknownTable,
	protocol.StatusTableDropped:           ErrTableDropped,
	protocol.StatusUnknownMethod:          ErrUnknownMethod,
	protocol.StatusDuplicateWithoutResult: ErrAlreadyApplied,
	protocol.StatusKeyReused:              ErrKeyReused,
	protocol.StatusFenced:                 ErrFenced,
	protocol.StatusDenied:                 ErrDenied,
	protocol.StatusTooManyWatches:         ErrTooManyWatches,
	protocol.StatusTooManyBytes:           ErrTooManyBytes,
	protocol.StatusUndecodable:            ErrTypeMismatch,
	protocol.StatusDiscarded:              ErrDiscarded,
}

// FromResponse returns the error that a response reports. It is nil if the call has taken effect,
// now or earlier.
func FromResponse(response *protocol.Response) error {
	switch response.Status {
	case protocol.StatusOK, protocol.StatusDuplicate:
		return nil
	case protocol.StatusMethodFailed:
		return &MethodError{Message: response.Message, Identity: string(response.Result)}
	}
	return FromStatus(response.Status, response.Message)
}

// FromStatus returns the error for a status that reports a failure. The message may be empty.
func FromStatus(status protocol.Status, message string) error {
	sentinel := statusErrors[status]
	switch {
	case sentinel == nil:
		return errors.New(message)
	case message == "":
		return sentinel
	}
	return fmt.Errorf("%w: %s", sentinel, message)
}

// Outcome returns the error of a call that has given up. It wraps the cause in ErrUnknown or in ErrUnavailable.
func Outcome(mayHaveApplied bool, cause error) error {
	if mayHaveApplied {
		return outcome.Wrap(ErrUnknown, cause)
	}
	return outcome.Wrap(ErrUnavailable, cause)
}

// AfterChanges returns the error of a call that is not atomic, and has changed a number of keys. Once it has changed
// one, the error must not deny an effect. It returns nil if err is nil.
func AfterChanges(changed int, err error) error {
	if err == nil || changed == 0 {
		return err
	}
	return Outcome(true, fmt.Errorf("at least %d keys were changed: %w", changed, err))
}

// Cause is context.Cause for the error of a call. It keeps only the text of a cause that would claim an
// outcome, because an errgroup cancels its context with the error of another call.
func Cause(ctx context.Context) error {
	cause := context.Cause(ctx)
	if cause == nil || cause == ctx.Err() {
		return cause
	}
	if fault := guard.Run(func() { cause = withoutOutcome(ctx, cause) }); fault != nil {
		return ctx.Err()
	}
	return cause
}

// withoutOutcome implements Cause for a cause that the application may have set.
func withoutOutcome(ctx context.Context, cause error) error {
	if guard.FaultOf(guard.Result(nil, cause)) != nil {
		return ctx.Err()
	}
	_, isConstant := errors.AsType[Error](cause)
	isOutcome := func(target error) bool { return errors.Is(cause, target) }
	outcomes := []error{ErrUnavailable, ErrUnknown, ErrInvalid, ErrDenied, ErrType, ErrTypeMismatch}
	if cause == ErrFenced || (!isConstant && !slices.ContainsFunc(outcomes, isOutcome)) {
		return cause
	}
	return fmt.Errorf("%w: %s", ctx.Err(), cause.Error())
}

// maxErrorBytes limits the text of a method's error.
const maxErrorBytes = 64 << 10

// MethodError is an error that a method has returned, possibly in another process.
type MethodError struct {
	// Message has at most maxErrorBytes.
	Message string
	// Identity is the text of the error that this one matches, or "".
	Identity string
}

func (e *MethodError) Error() string { return e.Message }

// Unwrap returns the Error or the sentinel that the method's error has wrapped.
func (e *MethodError) Unwrap() error {
	switch e.Identity {
	case "":
		return nil
	case ErrType.Error():
		return ErrType
	case ErrTypeMismatch.Error():
		return ErrTypeMismatch
	case ErrInvalid.Error():
		return ErrInvalid
	}
	return Error(e.Identity)
}

// errorIdentity returns the value of MethodError.Identity for a method's error.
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

// NewMethodError converts a method's error to the form in which it travels. It calls the methods of err, so
// an error of the application needs a guard.
func NewMethodError(err error) *MethodError {
	message, identity := err.Error(), errorIdentity(err)
	if len(identity) > maxErrorBytes {
		identity = "" // A part of it would name another error.
	}
	return &MethodError{Message: message[:min(len(message), maxErrorBytes)], Identity: identity}
}

// FromFault converts a fault that package guard reports to ErrPanicked. It returns other errors unchanged.
func FromFault(err error) error {
	if fault := guard.FaultOf(err); fault != nil {
		return fmt.Errorf("%w: %s", ErrPanicked, fault.Text)
	}
	return err
}

// CheckKey returns ErrTooLarge if a key is too long. The primary would refuse a whole batch because of it.
func CheckKey(key string) error {
	if len(key) > protocol.MaxKeyBytes {
		return fmt.Errorf("%w: the key has %d bytes, and the limit is %d", ErrTooLarge, len(key), protocol.MaxKeyBytes)
	}
	return nil
}

// CheckSize returns ErrTooLarge if an encoded value or result is too large. what names it in the message.
func CheckSize(what string, encoded []byte) error {
	if len(encoded) > protocol.MaxValueBytes {
		return fmt.Errorf("%w: the %s has %d bytes, and the limit is %d",
			ErrTooLarge, what, len(encoded), protocol.MaxValueBytes)
	}
	return nil
}
